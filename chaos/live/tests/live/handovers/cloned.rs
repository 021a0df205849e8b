//! A host is cloned while it runs. The clone has its own network, so the two share only the bucket.

use super::wait_until;
use farshore_live::hosts::Hosts;
use farshore_live::{LineSpec, blocks};
use std::collections::BTreeSet;

const TOPOLOGY: &str = r#"format = 1
name = "live"
[clients]
session_lease = "2s"
[defaults]
trash_days = 0
[region.main]
worker = true
nodes = [{ name = "main-1", listen = "127.0.0.1:7411" }]
bucket = { url = "file://ROOT/bucket" }
[volume.demo]
initial_primary = "main"
"#;
const COPIED: &str = "a copy of its cluster";
const HALTED: &str = "it runs on an older copy of its disks: its bucket";

/// Dropping it stops the processes of both.
struct Twins(Hosts);

impl Twins {
    /// Only the original runs. Both have the file `both`.
    fn start() -> Twins {
        let specs = [("original", "main", "10.1.0.11:7411"), ("clone", "main", "10.1.0.12:7411")];
        let twins = Twins(Hosts::start(&specs, LineSpec::default()));
        let root = twins.0.dir("");
        std::fs::write(root.join("topology.toml"), TOPOLOGY.replace("ROOT/", root.to_str().unwrap())).unwrap();
        twins.run("original", "farshore up; echo both | farshore cp - demo:/both");
        twins.run(
            "original",
            r#"pids=$(sed -n 's/.*"pid": *\([0-9]*\).*/\1/p' dir/pids/*.json); kill -STOP $pids
            cp -a dir ../clone/ || failed=1; kill -CONT $pids; [ -z "$failed" ]; rm ../clone/dir/pids/*"#,
        );
        twins
    }

    fn script(script: &str) -> String {
        format!("export FARSHORE_TOPOLOGY=$ROOT/topology.toml FARSHORE_DIR=$PWD/dir; {script}")
    }

    #[track_caller]
    fn run(&self, host: &str, script: &str) -> String {
        self.0.run(host, &Twins::script(script))
    }

    /// Waits until a command fails with these words.
    fn wait_fails(&self, host: &str, line: &str, words: &str) {
        let said = || self.run(host, &format!("farshore {line} 2>&1 || echo it fails"));
        wait_until(&format!("{line} to say {words:?}"), said, |said| said.contains(words) && said.ends_with("it fails\n"));
    }

    fn wait_well(&self, host: &str) {
        let said = || self.run(host, "farshore status --check 2>&1 || echo it fails");
        wait_until("the status to be well", said, |said| !said.ends_with("it fails\n"));
    }

    fn blocks(&self) -> BTreeSet<String> {
        blocks::blocks(&self.0.dir("bucket")).into_keys().collect()
    }

    /// Removes a file, and waits until the bucket has only so many blocks.
    fn remove(&self, host: &str, name: &str, left: usize) {
        self.run(host, &format!("farshore rm demo:/{name}"));
        wait_until("the block to be deleted", || self.blocks(), |blocks| blocks.len() == left);
    }
}

impl Drop for Twins {
    fn drop(&mut self) {
        for host in ["original", "clone"] {
            self.0.try_run(host, &Twins::script("farshore down"));
        }
    }
}

#[test]
fn law_19_a_clone_deletes_nothing_and_both_say_so_until_it_stops() {
    let twins = Twins::start();
    twins.run("original", "mkdir new; for n in $(seq 20); do echo $n >new/$n; done; farshore cp -r new demo:/new");
    let blocks = twins.blocks();
    twins.run(
        "clone",
        "farshore up || true; farshore rm demo:/both --timeout 2s || true
        echo 'of another length' | farshore cp - demo:/own --timeout 2s || true
        farshore heal demo || true; farshore gc demo --delete || true",
    );
    twins.wait_fails("clone", "status --check", HALTED);
    for host in ["original", "clone"] {
        twins.wait_fails(host, "status --check", COPIED);
        twins.wait_fails(host, "doctor", COPIED);
    }
    twins.wait_fails("clone", "destroy demo --confirm demo --force", "was not destroyed");
    assert_eq!(twins.blocks(), blocks);
    assert_eq!(twins.run("original", "farshore cp -r demo:/new back >&2; diff -r new back; farshore cat demo:/both"), "both\n");

    twins.run("clone", "farshore down");
    twins.wait_well("original");
    twins.remove("original", "both", twins.blocks().len() - 1);
}

#[test]
fn law_19_a_clone_of_an_idle_host_halts_and_can_take_its_place_once_that_is_gone() {
    let twins = Twins::start();
    twins.run("clone", "farshore up || true");
    twins.wait_fails("clone", "status --check", HALTED);
    twins.run("original", "farshore down");
    twins.run("clone", "farshore failover demo --to main --accept-divergence --force; farshore manifest dismiss demo --force");
    twins.run("clone", "farshore up; echo own | farshore cp - demo:/own");
    twins.remove("clone", "own", 1);
    twins.wait_well("clone");
    twins.run("original", "farshore up || true");
    twins.wait_fails("original", "status --check", HALTED);
}

#[test]
fn law_19_a_host_that_is_restarted_or_moved_is_no_clone() {
    let twins = Twins::start();
    twins.run("original", "farshore down; farshore up; echo later | farshore cp - demo:/later");
    twins.remove("original", "both", 1);
    twins.run("original", "farshore down; rm -r ../clone/dir; cp -a dir ../clone/");
    twins.run("clone", "farshore up");
    twins.remove("clone", "later", 0);
    twins.wait_well("clone");
}

#[test]
fn law_19_of_two_copies_that_start_together_none_serves_until_the_other_has_stopped() {
    let twins = Twins::start();
    // The original's files are copied too, as a reboot would make them new to it.
    twins.run("original", "farshore down; rm -r ../clone/dir; cp -a dir ../clone/; mv dir old; cp -a old dir");
    let blocks = twins.blocks();
    std::thread::scope(|scope| {
        for host in ["original", "clone"] {
            let twins = &twins;
            scope.spawn(move || {
                twins.run(host, "if farshore up --timeout 5s; then exit 1; fi");
                twins.wait_fails(host, "status --check", COPIED);
                twins.run(host, "if echo own | farshore cp - demo:/own --timeout 2s; then exit 1; fi");
                twins.wait_fails(host, "token create demo --read-write --out token --timeout 1s", "main takes no changes");
            });
        }
    });
    assert_eq!(twins.blocks(), blocks);
    twins.run("clone", "farshore down");
    twins.run("original", "farshore up; echo own | farshore cp - demo:/own");
    twins.wait_well("original");
}
