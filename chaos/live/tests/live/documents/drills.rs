//! Carries out the drills and the lines of a runbook in the README's deployment.

use crate::first_hour::soon;
use crate::hosts::serve;
use crate::invited::{Invited, client_in, hosts_in};
use farshore_live::document::{MountLine, WorldEvent};
use farshore_live::load::Load;
use farshore_live::play::Environment;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{blocks, process};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub struct OnHosts {
    // Declared before the deployment, so that it ends first.
    pub load: Option<Load>,
    pub deployment: Invited,
    /// The host on which the lines run.
    operator: String,
    /// Lines of the shell that set the variables of the runbooks.
    pub variables: String,
}

impl OnHosts {
    pub fn found() -> OnHosts {
        let deployment = Invited::found();
        let (new, _) =
            serve(&deployment.machines.hosts, ("office", "new"), ("NEW_BUCKET", "10.1.0.20:9001"), std::future::pending());
        OnHosts { load: None, deployment, operator: "use-a".to_owned(), variables: new + "MOUNT=/mnt/runbook\n" }
    }

    /// Runs a command of the operator that must succeed, and returns what it has printed.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.deployment.machines.run(&self.operator, &format!("{}{line}", self.variables))
    }

    /// Runs a script on each node's directory in a region, while its hosts are off.
    fn with_disks(&self, region: &str, script: &str) {
        let machines = &self.deployment.machines;
        hosts_in(region).for_each(|host| machines.power_off(host));
        for host in hosts_in(region) {
            process::succeed(Command::new("sh").args(["-ec", script]).current_dir(machines.hosts.dir(host)), SOON);
        }
        hosts_in(region).for_each(|host| machines.boot(host));
    }

    /// A client's host gets what HOSTS asks of an operator's machine.
    fn move_operator(&mut self, host: &str) {
        if host == client_in(PRIMARY) {
            self.run(&format!("ssh {host} 'cat >topology.toml' </etc/farshore/topology.toml"));
            self.run(&format!("ssh {host} 'cat >operator.token' </var/lib/farshore/tls/operator.token"));
            self.variables += "export FARSHORE_TOKEN=operator.token\n";
        }
        host.clone_into(&mut self.operator);
    }
}

impl Environment for OnHosts {
    /// The mount is ready when the clusters know how the buckets answer. Until then `farshore lag --check` fails.
    fn mount(&mut self, line: &MountLine) -> PathBuf {
        let path = self.deployment.mount(client_in(&line.region), &line.flags.join(" "));
        soon(&self.deployment.machines, &self.operator, "farshore lag demo --check");
        path
    }

    fn event(&mut self, event: &WorldEvent) {
        let (deployment, operator) = (&self.deployment, self.operator.as_str());
        match event {
            WorldEvent::CaughtUp => {
                let goal = deployment.committed(operator);
                deployment.wait_regions(operator, "the mirror to have applied everything", |region| {
                    region["region"] == PRIMARY || region["mirror_applied"].as_u64() >= Some(goal)
                });
            }
            WorldEvent::Copied => deployment.wait_recoverable(operator),
            WorldEvent::Pause => drop(self.run("farshore replication pause demo")),
            WorldEvent::Resume => drop(self.run("farshore replication resume demo")),
            WorldEvent::LoseNode(host) => deployment.machines.power_off(host),
            WorldEvent::KillBucket(region) => deployment.stop_bucket(region),
            WorldEvent::StartBucket(region) => drop(deployment.start_bucket(region)),
            WorldEvent::LoseBucket(region) => {
                deployment.stop_bucket(region);
                fs::remove_dir_all(deployment.bucket_dir(region)).unwrap();
            }
            WorldEvent::LoseBlocks(region) => {
                blocks::blocks(&deployment.bucket_dir(region)).values().for_each(|block| fs::remove_file(block).unwrap());
                self.run("farshore replication resume demo");
                deployment.wait_regions(operator, "a copy to fail", |line| {
                    line["region"] == **region || line["failing_blocks"].as_u64() > Some(0)
                });
            }
            WorldEvent::Load => self.load = Some(Load::slow(&deployment.mounted(client_in(PRIMARY)))),
            WorldEvent::KillRegion(region) => deployment.kill_region(region),
            WorldEvent::StartRegion(region) => deployment.start_region(region),
            WorldEvent::Cut => {
                deployment.machines.hosts.set_cut_among(true, |host| ![PRIMARY, MIRROR].map(client_in).contains(&host))
            }
            WorldEvent::Mend => deployment.machines.hosts.set_cut(false),
            WorldEvent::CopyDisks(region) => self.with_disks(region, "cp -a var copy"),
            WorldEvent::RestoreDisks(region) => self.with_disks(region, "rm -r var; mv copy var"),
            WorldEvent::Operator(host) => self.move_operator(host),
            WorldEvent::Run(line) => drop(self.run(line)),
            WorldEvent::KillLeader(_) => panic!("a drill names the node that it loses"),
        }
    }

    fn shell(&self, line: &str) -> Command {
        self.deployment.machines.command(&self.operator, &format!("{}{line}", self.variables))
    }
}
