//! A deployment that the previous release has made is upgraded node by node, while the clients of that release go on.

mod servers;
mod zones;

use crate::hosts::{HOSTS, buckets, json, readme, wait_back, wait_complete};
use farshore_live::hosts::Hosts;
use farshore_live::load::Load;
use farshore_live::world::SOON;
use farshore_live::{LineSpec, binary, fuse, sample, wait_for};
use farshore_types::{MACHINE_VERSION, PREVIOUS_VERSION};
use serde_json::Value;
use servers::Servers;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const PRIMARY_NODES: [&str; 3] = ["va1", "va2", "va3"];
const MIRROR_NODES: [&str; 3] = ["eu1", "eu2", "eu3"];
/// A large file has a slice in each of these chunks. Dropping them is more work than one entry may do, so it takes a job.
const LARGE_CHUNKS: u64 = 600;
const CHUNK: u64 = 64 << 20;

/// The deployment, with the old mount at `office` and its load.
struct Deployment {
    hosts: Hosts,
    old_program: PathBuf,
    old_mount: PathBuf,
    load: Load,
}

#[test]
#[ignore = "needs the program of 2bf94daa: run `./verify --all upgrade`"]
fn law_26_a_deployment_of_2bf94daa_is_upgraded_under_load_with_packs_and_while_a_tree_moves_between_zones() {
    fuse::require_fuse();
    let deployment = Deployment::found();
    let watchdog = watch(&deployment.old_mount);
    deployment.gets_zones_and_packs();
    let (servers, before) = deployment.fill();
    deployment.replace_nodes(&servers);
    let assert_served = servers.meet_new_clients(&deployment.hosts);
    let trees = sample::describe(&deployment.old_mount.join("trees"));
    assert_eq!(before.lines().find(|line| !trees.contains(line)), None, "the first tree has changed");
    deployment.replace_clients();
    deployment.begin_moves();
    deployment.raise();
    deployment.old_program_is_refused();
    deployment.the_moves_end();

    let Deployment { hosts, load, .. } = deployment;
    let written = load.finish();
    assert_in_both_regions(&hosts, |new_mount| {
        written.assert_in(new_mount);
        assert_served(new_mount);
        assert_eq!(fs::read_to_string(new_mount.join("placed/file")).unwrap(), "placed\n");
        assert_shortened(&new_mount.join("large-before"));
        assert!(!new_mount.join("large-after").exists());
        assert_eq!(sample::differences(&trees, &sample::describe(&new_mount.join("trees")), &[]), [""; 0]);
    });
    hosts.run("office", "farshore fsck files");
    assert!(!watchdog.has_fired());
}

fn start_workers(hosts: &Hosts) {
    for (host, region) in [("office", "virginia"), ("branch", "europe")] {
        hosts.run(host, &format!("farshore worker files --region {region} --token app.token >log 2>&1 & echo $! >pid"));
    }
}

/// Waits until both regions have everything, and checks a mount of today's program in each.
fn assert_in_both_regions(hosts: &Hosts, check: impl Fn(&Path)) {
    ["virginia", "europe"].iter().for_each(|region| wait_complete(hosts, region));
    let compared = json(hosts, "office", "heal files --dry-run");
    assert!((0..2).all(|region| compared["regions"][region]["missing"] == 0), "{compared}");
    for region in ["virginia", "europe"] {
        hosts.run(
            "office",
            &format!("mkdir {region} && farshore mount files {region} --region {region} --read-only --background"),
        );
        let new_mount = hosts.dir("office").join(region);
        let _watchdog = watch(&new_mount);
        check(&new_mount);
        hosts.run("office", &format!("farshore umount {region}"));
    }
    wait_one_digest(hosts);
}

impl Deployment {
    /// Follows the first steps with the old program. Only workers copy blocks, so that the old ones must.
    fn found() -> Deployment {
        let old_program = std::env::var_os("FARSHORE_BEFORE").and_then(|path| fs::canonicalize(path).ok());
        let old_program = old_program.expect("$FARSHORE_BEFORE must name the program of 2bf94daa: run `./verify --all upgrade`");
        let specs: Vec<_> = HOSTS.into_iter().filter(|(name, ..)| !["va4", "ap1"].contains(name)).collect();
        let hosts = Hosts::start(&specs, LineSpec::default());
        specs.iter().for_each(|(name, ..)| hosts.install(name, &old_program));
        let first_steps = readme().replace("--background", "--background --no-bgjob");
        hosts.run("office", &(buckets(&hosts) + &first_steps));
        hosts.run("office", "cp app.token ../branch");
        start_workers(&hosts);
        let old_mount = hosts.dir("office").join("near");
        Deployment { load: Load::durable(&old_mount), hosts, old_program, old_mount }
    }

    /// Starts the old servers, writes with the old program, and gives the operator today's. Returns the description of `trees` too.
    fn fill(&self) -> (Servers, String) {
        let Deployment { hosts, old_mount, .. } = self;
        let servers = Servers::start(hosts);
        sample::write_tree_of_version_2(&old_mount.join("trees/before"));
        hosts.run("office", "farshore quota set files --path /trees --inodes 100000; farshore snapshot create files before");
        let before = sample::describe(&old_mount.join("trees"));
        write_large(&old_mount.join("large-before"));
        hosts.install("office", binary::farshore());
        (servers, before)
    }

    /// Exchanges the nodes' programs while a tree moves, and lets the old clients work with the new nodes.
    fn replace_nodes(&self, servers: &Servers) {
        let Deployment { hosts, old_program, old_mount, .. } = self;
        let restart = |node: &&str, program: &Path| {
            self.begin_moves();
            self.restart(node, program);
            servers.go_on(hosts);
        };
        PRIMARY_NODES.iter().for_each(|node| restart(node, binary::farshore()));
        // The way back is open. The old program must read all that the new one has stored meanwhile.
        sample::write_tree_of_version_2(&old_mount.join("trees/meanwhile"));
        hosts.run("office", "farshore clone -p files:/trees/before files:/trees/clone; farshore snapshot create files meanwhile");
        restart(&"va1", old_program);
        self.assert_not_raised(&["va1", "eu1", "eu2", "eu3"]);
        ["va1"].iter().chain(&MIRROR_NODES).for_each(|node| restart(node, binary::farshore()));
        self.old_clients_go_on();
        servers.go_on(hosts);
        self.the_old_mount_reads_and_changes_packed_files();
    }

    /// The raise waits for the old mount and the old workers, and names them. It also waits for the gateway, which was killed.
    fn replace_clients(&self) {
        let Deployment { hosts, old_mount, .. } = self;
        let waited = hosts.try_run("office", "farshore upgrade --yes --timeout 5s");
        let is_named = |client: &str| waited.stderr.contains(client);
        assert!(!waited.status.success() && is_named(old_mount.to_str().unwrap()) && is_named("a worker"), "{}", waited.stderr);
        let (_, killed) = waited.stderr.split_once(":9100 (disconnected, session ").expect(&waited.stderr);
        hosts.run("office", &format!("farshore session evict files {}", killed.split(')').next().unwrap()));
        hosts.run("office", &format!("{} --takeover", readme().lines().last().unwrap()));
        hosts.install("branch", binary::farshore());
        ["office", "branch"].iter().for_each(|host| drop(hosts.run(host, "kill $(cat pid)")));
        start_workers(hosts);
        self.load.wait_for_more(3, SOON);
    }

    fn systemctl(&self, verb: &str, node: &str) {
        self.hosts.run("office", &format!("ssh root@{node} 'systemctl {verb} farshore-node@{node}'"));
    }

    /// Waits until a node is back, the load has gone on, and all nodes agree.
    fn wait_well(&self, node: &str) {
        wait_back(&self.hosts, node);
        self.load.wait_for_more(3, SOON);
        self.load.rest_during(|| wait_one_digest(&self.hosts));
    }

    fn restart(&self, node: &str, program: &Path) {
        self.hosts.install(node, program);
        self.systemctl("restart", node);
        self.wait_well(node);
        let pid = fs::read_to_string(self.hosts.dir(node).join("pid")).unwrap();
        assert_eq!(fs::read_link(format!("/proc/{}/exe", pid.trim())).unwrap(), fs::canonicalize(program).unwrap());
    }

    fn version(&self) -> Value {
        json(&self.hosts, "office", "status")["volumes"][0]["machine"].take()
    }

    /// `farshore upgrade` refuses, and names exactly these nodes.
    fn assert_not_raised(&self, nodes: &[&str]) {
        let refused = self.hosts.try_run("office", "farshore upgrade --yes");
        let said = String::from_utf8_lossy(&refused.stdout).into_owned() + &refused.stderr;
        assert!(!refused.status.success() && nodes.iter().all(|node| said.contains(node)), "{said}");
        let report = json(&self.hosts, "office", "upgrade --yes");
        assert!(report["raised"] == false && report["old_nodes"].as_array().unwrap().len() == nodes.len(), "{report}");
        assert_eq!(self.version(), PREVIOUS_VERSION);
    }

    /// A new mount keeps reading them, so it has a promise when the old one writes.
    fn the_old_mount_reads_and_changes_packed_files(&self) {
        let run = |script: &str| drop(self.hosts.run("office", script));
        run("farshore config files --packing on; mkdir small; for n in $(seq 50); do seq $n >small/$n; done");
        run("farshore cp -r small files:/small; diff -r small near/small");
        assert!(json(&self.hosts, "office", "gc files")["packs"]["packs"].as_u64() > Some(0));
        run("farshore mount files warm --read-only --background");
        let _watchdog = watch(&self.hosts.dir("office").join("warm"));
        run(
            "for n in 1 2 3; do diff -r small warm/small; done; echo more | tee -a small/7 near/small/7; cat warm/small/7 | cmp - small/7",
        );
        run("farshore umount warm");
    }

    fn raise(&self) {
        // A silent node might run the old program.
        self.systemctl("stop", "eu3");
        self.assert_not_raised(&["eu3"]);
        self.systemctl("enable --now", "eu3");
        self.wait_well("eu3");
        self.hosts.run("office", "farshore upgrade --dry-run");
        assert_eq!(self.version(), PREVIOUS_VERSION);
        let report = json(&self.hosts, "office", "upgrade --yes");
        assert!(report["from"] == PREVIOUS_VERSION && report["to"] == MACHINE_VERSION && report["raised"] == true, "{report}");
        self.wait_well("eu3");
        assert_eq!(self.version(), MACHINE_VERSION);
    }

    fn old_clients_go_on(&self) {
        let Deployment { hosts, old_mount, .. } = self;
        write_large(&old_mount.join("large-after"));
        shorten(&old_mount.join("large-before"));

        let status = json(hosts, "office", "status");
        let leader = status["nodes"].as_array().unwrap().iter().find(|node| node["role"] == "leader").unwrap();
        let leader = leader["name"].as_str().unwrap();
        hosts.kill(leader);
        self.load.wait_for_more(3, SOON);
        self.systemctl("enable --now", leader);
        self.wait_well(leader);

        hosts.run("office", "farshore switchover files --to europe");
        assert_eq!(json(hosts, "office", "status")["volumes"][0]["primary"], "europe");
        self.wait_well(leader);
        fs::remove_file(old_mount.join("large-after")).unwrap();
        sample::write_tree(&old_mount.join("trees/after"));
        // A client that has cached nothing reads what the new nodes have stored.
        assert_eq!(hosts.run("branch", "farshore cat files:/trees/after/many/7 --token app.token"), "7\n");
    }

    fn old_program_is_refused(&self) {
        let refused = self.hosts.try_run("branch", &format!("{} ls files:/ --token app.token", self.old_program.display()));
        assert!(!refused.status.success() && refused.stderr.contains("too old"), "{}", refused.stderr);
        for node in ["va2", "eu2"] {
            self.systemctl("stop", node);
            self.load.wait_for_more(3, SOON);
            self.hosts.install(node, &self.old_program);
            let run =
                format!("timeout 60 farshore node run {node} --topology etc/farshore/topology.toml --dir $PWD/var/lib/farshore");
            let refused = self.hosts.try_run(node, &run);
            eprintln!("{}", refused.stderr);
            assert!(refused.status.code() == Some(1) && refused.stderr.contains("version"), "{}", refused.status);
            // It has spoilt nothing.
            self.hosts.install(node, binary::farshore());
            self.systemctl("enable --now", node);
            self.wait_well(node);
        }
    }
}

fn watch(mount: &Path) -> fuse::Watchdog {
    fuse::Watchdog::over(fuse::mounted_on(mount).unwrap().connection, 40 * SOON)
}

/// Waits until each node has shown the digest that another has shown at the same entry, and these agreements connect all. The nodes of a
/// volume with zones are seldom all at one entry, and under load its mirror is never at the primary's.
fn wait_one_digest(hosts: &Hosts) {
    let mut shown: BTreeSet<(String, u64, String)> = BTreeSet::new();
    let mut agreed = BTreeSet::from([PRIMARY_NODES[0].to_owned()]);
    wait_for("all nodes to have one digest", 2 * SOON, || {
        let status = json(hosts, "office", "status");
        let stand = |node: &Value| -> Option<(String, u64, String)> {
            Some((node["name"].as_str()?.to_owned(), node["applied"].as_u64()?, node["digest"].as_str()?.to_owned()))
        };
        shown.extend(status["nodes"].as_array()?.iter().filter_map(stand));
        for (name, applied, digest) in &shown {
            if shown.iter().any(|other| agreed.contains(&other.0) && other.1 == *applied && other.2 == *digest) {
                agreed.insert(name.clone());
            }
        }
        (agreed.len() == PRIMARY_NODES.len() + MIRROR_NODES.len()).then_some(())
    });
}

fn write_large(path: &Path) {
    let file = File::create_new(path).unwrap();
    (0..LARGE_CHUNKS).for_each(|chunk| file.write_all_at(b"data", chunk * CHUNK).unwrap());
    file.sync_all().unwrap();
}

/// What was cut off must not come back when the file grows again.
fn shorten(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    file.set_len(CHUNK + 2).and_then(|()| file.set_len(LARGE_CHUNKS * CHUNK)).and_then(|()| file.sync_all()).unwrap();
    assert_shortened(path);
}

fn assert_shortened(path: &Path) {
    let file = File::open(path).unwrap();
    for (chunk, expected) in [(0, b"data"), (1, b"da\0\0"), (2, &[0; 4]), (LARGE_CHUNKS - 1, &[0; 4])] {
        let mut found = [1; 4];
        file.read_exact_at(&mut found, chunk * CHUNK).unwrap();
        assert_eq!(&found, expected, "chunk {chunk}");
    }
}
