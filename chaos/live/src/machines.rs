//! [`Hosts`] that also have their own `/etc`, `/var`, `/mnt` and mounts, so that the program can install itself there, and that can lose power.
//!
//! The script `machine.sh` imitates `ssh`, `scp`, `systemctl` and `journalctl`. With `FARSHORE_SYSTEMD=1`, `systemd.sh` takes its place, and
//! each machine is a container that boots the real systemd.

use crate::hosts::{HostSpec, Hosts};
use crate::process::{self, Ended};
use crate::world::SOON;
use crate::{LineSpec, binary, fuse, wait_for};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

/// Dropping it kills all processes of the machines.
pub struct Machines {
    pub hosts: Hosts,
    names: Vec<&'static str>,
}

impl Machines {
    /// `far` is the line between any two machines of different regions.
    pub fn start(specs: &[HostSpec], far: LineSpec) -> Machines {
        fuse::require_fuse();
        let machines = Machines { hosts: Hosts::start(specs, far), names: specs.iter().map(|(name, ..)| *name).collect() };
        let is_real = crate::from_env("FARSHORE_SYSTEMD", 0) != 0;
        let script = if is_real { include_str!("systemd.sh") } else { include_str!("machine.sh") };
        for (name, _, address) in specs {
            let dir = machines.hosts.dir(name);
            fs::write(dir.join("machine.sh"), script).unwrap();
            symlink(&dir, dir.with_file_name(address.split(':').next().unwrap())).unwrap();
            machines.boot(name);
        }
        machines
    }

    /// Starts a machine, with the units that are enabled on it.
    pub fn boot(&self, name: &str) {
        self.hosts.run(name, &format!("unshare --mount sh -e machine.sh boot '{}'", binary::farshore().display()));
    }

    /// Kills all processes of a machine. Its mounts go with them.
    pub fn power_off(&self, name: &str) {
        let file = self.hosts.dir(name).join("holder");
        let space = |pid: &str| fs::read_link(format!("/proc/{}/ns/mnt", pid.trim())).ok();
        // While this file is open, no other namespace gets the same number.
        let Ok(holder) = fs::read_to_string(&file) else { return };
        let (Ok(_kept), Some(own)) = (fs::File::open(format!("/proc/{}/ns/mnt", holder.trim())), space(&holder)) else { return };
        wait_for(&format!("the processes of {name} to be gone"), SOON, || {
            let all =
                fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
            let inside = Vec::from_iter(all.filter(|pid| space(&pid.to_string()).as_ref() == Some(&own)));
            (inside.into_iter().filter(|pid| process::signal(*pid, libc::SIGKILL)).count() == 0).then_some(())
        });
        fs::remove_file(file).unwrap();
    }

    /// Gives a machine that is off an empty disk.
    pub fn wipe(&self, name: &str) {
        self.hosts.run(name, "rm -rf etc var upper; mkdir -p etc/farshore");
    }

    /// A path below a running machine's root, by which the test sees that machine's mounts.
    pub fn path(&self, name: &str, below_root: &str) -> PathBuf {
        let holder = fs::read_to_string(self.hosts.dir(name).join("holder")).unwrap();
        format!("/proc/{}/root/{below_root}", holder.trim()).into()
    }

    /// Runs a script as root in the machine's home, until its first command that fails.
    pub fn try_run(&self, name: &str, script: &str) -> Ended {
        self.hosts.try_run(name, &Machines::entering(name, script))
    }

    /// The same for a script that must succeed. Returns what it has printed.
    #[track_caller]
    pub fn run(&self, name: &str, script: &str) -> String {
        self.hosts.run(name, &Machines::entering(name, script))
    }

    /// The same for one that must fail with these words.
    #[track_caller]
    pub fn refused(&self, name: &str, script: &str, words: &str) {
        let ended = self.try_run(name, script);
        assert!(
            !ended.status.success() && ended.stderr.contains(words),
            "{}{}",
            String::from_utf8_lossy(&ended.stdout),
            ended.stderr
        );
    }

    /// The command with which [`Machines::try_run`] runs a script.
    pub fn command(&self, name: &str, script: &str) -> Command {
        self.hosts.command(name, &Machines::entering(name, script))
    }

    fn entering(name: &str, script: &str) -> String {
        format!("sh -e machine.sh ssh {name} '{}'", script.replace('\'', r"'\''"))
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.names.iter().for_each(|name| self.power_off(name));
    }
}
