//! A run in the README's deployment. Its tenants have only tokens: `a` and `c` mount in the first region, `c` only its own directory, and `b`
//! in the second. The events happen to whole hosts, and the operator works on any that is left.

use super::EVENTS;
use super::client::{Door, through_mount};
use super::region::explain;
use super::report::Report;
use super::run::{CHANGES_MAX, PAUSE_GROWS_BY, TENANTS, Tenant, read_tenants};
use super::tree::Tree;
use crate::first_hour::{json, soon};
use crate::invited::{HOSTS, Invited, client_in, hosts_in};
use farshore_live::Random;
use farshore_live::world::{MIRROR, PRIMARY};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

type Event = (&'static str, fn(&mut Run));

const ALL: [Event; 8] = [
    ("host off", |run| run.losing_nothing(Site::switch_host_off)),
    ("host replaced", |run| run.losing_nothing(Site::replace_host)),
    ("nodes restarted", |run| run.losing_nothing(|site| drop(site.operate("node restart --all")))),
    ("link cut", |run| run.losing_nothing(Site::cut_link)),
    ("bucket down", |run| run.losing_nothing(Site::stop_bucket)),
    ("switchover", |run| run.losing_nothing(Site::switch_over)),
    ("clients rebooted", Run::reboot_clients),
    ("region lost", Run::lose_region),
];

struct Site {
    deployment: Invited,
    random: Random,
    report: Report,
    /// By host: the name of its node.
    nodes: BTreeMap<&'static str, String>,
    /// The primary's region, and the mirror's.
    regions: [&'static str; 2],
}

impl Site {
    fn host_in(&mut self, region: &str) -> &'static str {
        self.random.pick::<&str>(&Vec::from_iter(hosts_in(region).filter(|host| self.nodes.contains_key(host))))
    }

    fn any_region(&mut self) -> &'static str {
        self.random.pick::<&str>(&self.regions)
    }

    fn any_host(&mut self) -> &'static str {
        let region = self.any_region();
        self.host_in(region)
    }

    fn operate(&mut self, line: &str) -> String {
        let host = self.any_host();
        self.operate_on(host, line)
    }

    fn operate_on(&self, host: &str, line: &str) -> String {
        super::coverage::assert_drawn(line);
        self.deployment.machines.run(host, &format!("farshore {line}"))
    }

    fn let_pass(&mut self, least: u64, most: u64) {
        sleep(Duration::from_millis(least + self.random.below(most - least)));
    }

    fn switch_host_off(&mut self) {
        let host = self.any_host();
        self.deployment.machines.power_off(host);
        self.let_pass(1000, 6000);
        self.deployment.machines.boot(host);
    }

    /// The lost host gets an empty disk, and may join later under another name.
    fn replace_host(&mut self) {
        let lost = self.host_in(PRIMARY);
        self.deployment.machines.power_off(lost);
        let (new, _, address) = *HOSTS[2..].iter().find(|(host, ..)| !self.nodes.contains_key(host)).unwrap();
        let (old, name, host) = (self.nodes.remove(lost).unwrap(), format!("n{}", self.random.below(1 << 30)), self.any_host());
        let join = format!("ssh {new} farshore node join --listen {address} --systemd");
        let said = self.operate_on(host, &format!("node invite {name} --region {PRIMARY} | {join}"));
        if !said.contains(&format!("farshore node remove {old}")) {
            self.report.find(format_args!("the join does not name the lost voter {old}: {said}"));
        }
        self.operate_on(host, &format!("node remove {old}"));
        self.nodes.insert(new, name);
        self.deployment.machines.wipe(lost);
        self.deployment.machines.boot(lost);
    }

    fn cut_link(&mut self) {
        self.deployment.machines.hosts.set_cut(true);
        self.let_pass(1000, 9000);
        self.deployment.machines.hosts.set_cut(false);
    }

    fn stop_bucket(&mut self) {
        let region = self.any_region();
        self.deployment.stop_bucket(region);
        self.let_pass(1000, 4000);
        self.deployment.start_bucket(region);
    }

    fn switch_over(&mut self) {
        self.regions.reverse();
        self.operate(&format!("switchover demo --to {}", self.regions[0]));
    }

    /// The trees as a new mount with an empty cache shows them.
    fn read(&mut self) -> Vec<Tree> {
        let (host, machines) = (self.host_in(self.regions[0]), &self.deployment.machines);
        machines.run(host, "farshore mount demo /mnt/inspector --no-bgjob --cache-size 0 --background");
        let trees = read_tenants(&machines.path(host, "mnt/inspector/tenants"));
        machines.run(host, "farshore umount /mnt/inspector");
        trees
    }

    /// Waits until both regions have everything, and `status` finds nothing wrong.
    fn settle(&mut self) {
        let host = self.any_host();
        soon(&self.deployment.machines, host, "farshore status --check >&2");
        self.deployment.wait_recoverable(host);
    }
}

struct Run {
    tenants: Vec<Tenant>,
    site: Site,
}

impl Run {
    fn start(seed: u64) -> Run {
        let (mut random, deployment) = (Random::new(seed), Invited::found());
        let (near, machines) = (client_in(PRIMARY), &deployment.machines);
        for region in [PRIMARY, MIRROR] {
            deployment.mount(client_in(region), "");
        }
        machines.run(near, &format!("umask 022; mkdir /mnt/demo/tenants; cd /mnt/demo/tenants; mkdir {}", TENANTS.join(" ")));
        machines.run("euw-a", &format!("farshore token create demo --read-write --subdir /tenants/c --out ../{near}/c.token"));
        machines.run(near, "farshore mount demo /mnt/c --token c.token --update-fstab --background");
        // A volume whose primary is the first one's mirror.
        machines.run("use-b", &format!("farshore format other --primary {MIRROR} --mirror {PRIMARY}"));
        let tenants = TENANTS.map(|name| Tenant::new(name, &mut random)).into();
        let nodes = ["use-a", "use-b", "use-c", "euw-a"].map(|host| (host, host.to_owned())).into();
        Run { tenants, site: Site { deployment, random, report: Report::begin(), nodes, regions: [PRIMARY, MIRROR] } }
    }

    /// Lets each tenant make changes until `act` sets its flag or has ended, or until one of its changes fails.
    fn under_load(&mut self, act: impl FnOnce(&mut Site, &AtomicBool)) {
        let (machines, is_over) = (&self.site.deployment.machines, &AtomicBool::new(false));
        let homes = [(PRIMARY, "mnt/demo/tenants/a"), (MIRROR, "mnt/demo/tenants/b"), (PRIMARY, "mnt/c")];
        let homes = homes.map(|(region, home)| machines.path(client_in(region), home));
        std::thread::scope(|scope| {
            for (Tenant { journal, author, .. }, home) in self.tenants.iter_mut().zip(&homes) {
                scope.spawn(move || {
                    for made in (0..CHANGES_MAX).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                        let kind = *author.random.pick(Door::Mount.kinds());
                        author.change(journal, (kind, false), |change, sync| through_mount(home, change, sync));
                        if journal.error().is_some() {
                            break;
                        }
                        sleep(made * PAUSE_GROWS_BY);
                    }
                });
            }
            self.site.let_pass(500, 1500);
            act(&mut self.site, is_over);
            is_over.store(true, Ordering::SeqCst);
        });
    }

    /// No change may fail, and each one is kept.
    fn losing_nothing(&mut self, act: impl FnOnce(&mut Site)) {
        self.under_load(|site, _| act(site));
        for (tenant, found) in self.tenants.iter_mut().zip(self.site.read()) {
            if let Some(error) = tenant.journal.error() {
                self.site.report.find(format_args!("a change of {} has failed: {error}", tenant.name));
            }
            tenant.compare(found, tenant.journal.acknowledged(), &self.site.report);
        }
    }

    /// The clients mount by their `/etc/fstab` while a host is off.
    fn reboot_clients(&mut self) {
        let (host, machines) = (self.site.host_in(PRIMARY), &self.site.deployment.machines);
        machines.power_off(host);
        for client in [PRIMARY, MIRROR].map(client_in) {
            machines.power_off(client);
            machines.boot(client);
            machines.run(client, "mount -a");
        }
        self.losing_nothing(|site| site.deployment.machines.boot(host));
    }

    /// The manifest names all that is lost, and nothing else.
    fn lose_region(&mut self) {
        let [old, new] = self.site.regions;
        let host = self.site.host_in(new);
        self.under_load(|site, is_over| {
            if site.random.below(2) == 0 {
                site.operate("replication pause demo");
            }
            site.let_pass(200, 4000);
            site.deployment.kill_region(old);
            site.let_pass(1000, 3000);
            is_over.store(true, Ordering::SeqCst);
            site.operate_on(host, &format!("failover --all --to {new} --confirm-dead {old}"));
        });
        self.site.regions.reverse();
        let losses = explain(&mut self.tenants, self.site.read());
        let staged = self.site.operate_on(host, "staged list demo");
        self.losing_nothing(|site| {
            site.let_pass(1000, 3000);
            site.deployment.start_region(old);
            soon(&site.deployment.machines, host, "farshore replication resume demo");
            soon(&site.deployment.machines, host, &format!("farshore failback --all --to {old} --timeout 2m"));
        });
        self.site.regions.reverse();
        let machines = &self.site.deployment.machines;
        let manifest = json(machines, host, "manifest show demo");
        assert_eq!(manifest["complete"], true, "{manifest}");
        losses.iter().for_each(|loss| loss.check_names(&self.site.report, &manifest, &staged));
        for (volume, home) in [("demo", old), ("other", MIRROR)] {
            assert_eq!(json(machines, host, &format!("lag {volume}"))["primary"], home, "{volume}");
            self.site.operate_on(host, &format!("manifest dismiss {volume} --yes"));
        }
    }
}

/// As [`super::findings_of`].
pub fn findings_of(seed: u64, named: &[&str]) -> Vec<String> {
    let mut run = Run::start(seed);
    let mut drawn = Vec::from_iter((0..EVENTS).map(|_| *run.site.random.pick(&ALL)));
    for (event, name) in drawn.iter_mut().zip(named) {
        *event = *ALL.iter().find(|(known, _)| known == name).unwrap();
    }
    let ended = catch_unwind(AssertUnwindSafe(|| {
        for (name, play) in drawn {
            run.site.settle();
            run.site.report.tell(format_args!("EVENT on invited hosts: {name}"));
            play(&mut run);
        }
    }));
    let findings = run.site.report.findings(seed, ended);
    run.site.report.tell(format_args!("FARSHORE_SEED={seed} ends with {} findings", findings.len()));
    findings
}
