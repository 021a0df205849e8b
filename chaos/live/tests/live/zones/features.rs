//! The operator's features, on a tree that spans zones.
//!
//! `/z1` lies in zone 1, `/z1/d/deep` in zone 2, and `/z1/d/deep/back` in zone 0 again.

use super::{SMALL, pin, start_from, zone_of};
use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{now, windows};
use crate::locks::{fails, run as sh};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, Shell, World, fuse, topology, wait_for};
use serde_json::Value;
use std::collections::BTreeSet;

const FILES: [&str; 3] = ["/z1/d/deep/back/f", "/z1/d/deep/f", "/z1/f"];

pub(super) struct Site {
    pub shell: Shell,
    pub mount: Mount,
    pub world: World,
}

impl Site {
    pub fn start(more: &str) -> Site {
        fuse::require_fuse();
        let world = start_from(3, || topology::with_trash(SMALL) + "audit = { keep = \"1d\" }\n" + more);
        [("/z1/d", 1), ("/z1/d/deep", 2), ("/z1/d/deep/back", 0)].into_iter().for_each(|(path, zone)| pin(&world, path, zone));
        let flags = &["--no-bgjob", "--attr-cache=0", "--entry-cache=0", "--dir-entry-cache=0"];
        let mount = world.mount(MountSpec { name: "whole", region: None, flags, within: Some(15 * SOON) });
        let mut site = Site { shell: Shell::start(mount.path()), mount, world };
        FILES.iter().for_each(|path| drop(site.sh(&format!("echo old > .{path}"))));
        site
    }

    #[track_caller]
    pub fn sh(&mut self, command: &str) -> String {
        sh(&mut self.shell, command)
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.world.operate(PRIMARY, line).done().text()
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"))).unwrap()
    }

    #[track_caller]
    pub fn refused(&self, line: &str, why: &str) {
        let output = self.world.operate(PRIMARY, line);
        assert!(!output.status.success() && output.stderr.contains(why), "{line}: {}{}", output.text(), output.stderr);
    }
}

/// The different values of a key in a list of objects, in order.
pub(super) fn column<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    BTreeSet::from_iter(list.as_array().unwrap().iter().map(|row| row[key].as_str().unwrap())).into_iter().collect()
}

#[test]
fn a_tree_in_three_zones_is_walked_audited_and_restored_from_the_trash_as_one() {
    let mut site = Site::start("");
    walks_cover_all_zones(&mut site);
    site.sh("ln z1/d/deep/f z1/d/deep/link; chmod 750 z1/d/deep");
    let describe = "find z1 -printf '%p %i %m %n\\n' | sort; cat z1/d/deep/back/f";
    let before = site.sh(describe);
    site.sh("rm -r z1");
    let listed = site.json("trash list demo:/z1/d/deep/back");
    assert_eq!(column(&listed["entries"], "path"), ["/z1/d/deep/back", FILES[0]]);
    let listed = site.json("trash list demo:/z1/f");
    let place = column(&listed["entries"], "in_trash")[0];
    assert!(place.starts_with("/.trash/zone-1/") && site.sh(&format!("cat .{place}")) == "old", "{place}");
    assert_eq!(column(&site.json("trash list demo --limit 1")["entries"], "path"), ["/z1"]);
    wait_for("the audit records of the removed tree", SOON, || {
        let said = site.run("audit demo --path /z1/d");
        assert!(!said.contains("/z1/f") && !said.contains("/@"), "{said}");
        ["rmdir /z1/d/deep\n", "unlink /z1/d/deep/f", "create /z1/d/deep/back/f"].iter().all(|it| said.contains(it)).then_some(())
    });

    // A top whose name is taken stays in the trash, and one file brings the directories above it along.
    site.sh("touch z1");
    site.refused("trash restore demo:/z1/d", "the name is taken");
    site.sh("mv z1 other");
    assert_eq!(site.json(&format!("trash restore demo:{}", FILES[0]))["restored"], 5);
    site.run("trash restore demo:/z1");
    assert_eq!(site.sh(describe), before);

    site.sh("rm -r z1");
    assert_eq!(site.json("trash empty demo --yes")["count"], 8);
    assert_eq!(site.json("trash list demo")["count"], 0);
    site.refused("audit demo --path /z1", "gone for good");
    site.run("fsck demo");
}

fn walks_cover_all_zones(site: &mut Site) {
    site.sh("echo gone > z2/gone; rm z2/gone");
    assert_eq!(column(&site.json("info demo:/ --blocks")["blocks"], "file"), FILES);
    assert_eq!(column(&site.json("info demo:/z1/d --blocks")["blocks"], "file"), FILES[..2]);
    site.refused("info demo:/z1/d/deep/none", "/z1/d/deep/none");
    let alone = site.run("locate demo --only-in us-east");
    let alone = Vec::from_iter(BTreeSet::from_iter(alone.lines()));
    assert!(alone[0].starts_with("/.trash/zone-2/") && alone[1..] == FILES, "{alone:?}");
    let wait = "wait demo:/z1/d --region eu-west --data --timeout";
    assert_eq!(site.world.operate(PRIMARY, &format!("{wait} 1s")).status.code(), Some(3), "nobody copies blocks yet");
    site.world.worker(MIRROR);
    site.run(&format!("{wait} 1m"));
    assert_eq!(site.json("info demo:/z1/d")["regions"][MIRROR]["present"], 2);
}

#[test]
fn quotas_tokens_snapshots_and_clones_work_inside_each_zone() {
    let mut site = Site::start("");
    site.sh("mkdir z1/own z2/sub; echo old > z2/sub/f; ln z2/sub/f z2/link; chmod 751 z2");
    site.run("clone demo:/z1/f demo:/copy");
    site.run("clone demo:/z2/sub demo:/z1/d/deep/copy");
    site.run("clone demo:/z1/f demo:/z1/d/deep/copy/far");
    assert_eq!(site.sh("cat z1/d/deep/copy/f z1/d/deep/copy/far"), "old\nold");
    quotas_hold_in_each_zone(&mut site);
    tokens_reach_only_their_directories(&mut site);
    snapshots_come_back_in_their_zone(&mut site);
    site.run("fsck demo");
}

fn quotas_hold_in_each_zone(site: &mut Site) {
    let limited = ["/z1/d/deep/back", "/z1/own", "/z2"];
    for (path, inodes) in limited.into_iter().zip([1, 1, 20]) {
        assert_eq!(site.json(&format!("quota set demo:{path} --inodes {inodes}"))["path"], path);
    }
    assert_eq!(column(&site.json("quota list demo")["quotas"], "path"), limited);
    site.sh("touch z1/own/one");
    assert!(fails(&mut site.shell, "touch z1/own/two") && fails(&mut site.shell, "touch z1/d/deep/back/two"));
    // Each zone counts its own usage now, which is not that of a tree with a junction.
    for path in ["/", "/z1", "/z2"] {
        assert_eq!(
            site.json(&format!("summary demo:{path}"))["inodes"].to_string(),
            site.sh(&format!("find .{path} -mindepth 1 | wc -l"))
        );
    }
    site.run("quota delete demo:/z1/own");
    site.sh("touch z1/own/two");
}

fn tokens_reach_only_their_directories(site: &mut Site) {
    site.run("token create demo --read-write --subdir /z2 --out z2.token");
    site.run("token create demo --read-only --subdir /z1/d/deep/back --out back.token");
    assert_eq!(site.run("ls demo:/ --token back.token"), "f\n");
    let own = site.json("token create demo --read-write --subdir /z1/own --out own.token");
    site.run("rm demo:/one --token own.token");
    site.sh("rm z1/f");
    assert_eq!(site.json("trash empty demo --yes --token own.token")["count"], 1);
    assert_eq!(column(&site.json("trash list demo")["entries"], "path"), ["/z1/f"]);
    site.run(&format!("token revoke demo {}", own["id"].as_str().unwrap()));
    site.refused("ls demo:/ --token own.token", "revoked");
}

fn snapshots_come_back_in_their_zone(site: &mut Site) {
    assert_eq!(site.json("snapshot create demo:/z2 one")["location"], "/.snapshots/one");
    assert_eq!(
        site.sh("ls .snapshots .snapshots/one | xargs; cat .snapshots/one/z2/sub/f"),
        ".snapshots: one .snapshots/one: z2\nold"
    );
    let copy = [".snapshots", "one", "z2"].map(hex::encode).join("/");
    assert!(crate::lag::console(&site.world, &format!("/api/v1/tree?path={copy}")).contains(r#""name":"sub""#));
    site.refused("snapshot create demo:/z1/own one", "already");
    site.refused("snapshot create demo:/z1/none two", "no directory");

    let describe = |path: &str| format!("find {path} -printf '%P %m %n\\n' | sort; cat {path}/link");
    let before = site.sh(&describe("z2"));
    site.sh("echo new > z2/link; touch z2/later; chmod 755 z2");
    site.run("snapshot restore demo one --path /z2/link --to /link");
    assert_eq!(site.sh("cat link"), "old");
    site.run("snapshot restore demo one --path /z2/link --to /z2/earlier");
    let done = site.json("snapshot restore demo one --replace");
    let aside = done["replaced"].as_str().unwrap();
    assert_eq!(site.sh(&format!("cat .{aside}/link .{aside}/earlier; rm -r .{aside}")), "new\nold");
    assert_eq!(site.sh(&describe("z2")), before);
    assert_eq!(site.run("cat demo:/link --token z2.token"), "old\n");
    assert_eq!(site.json("quota get demo:/z2")["used_inodes"], 3);
    site.refused("quota get demo:/z1/d", "/z1/d has no quota");

    site.sh("rm -r z2");
    site.run("trash empty demo --yes");
    site.run("snapshot restore demo one");
    assert_eq!((site.sh(&describe("z2")), zone_of(site.mount.join("z2"))), (before, 2));
}

#[test]
fn a_path_is_restored_from_a_backup_across_junctions_and_from_the_snapshot_of_a_zone() {
    let mut site = Site::start(&backup_to(MIRROR));
    site.world.worker(MIRROR);
    site.sh("echo kept > z2/f");
    site.run("snapshot create demo:/z2 one");
    let in_snapshot = site.sh("rm z2/f; echo .snapshots/one/*");
    let (_, made_us) = now();
    wait_busy(&site.world, "a moment with all files", || windows(&site.world).last().is_some_and(|window| window.1 > made_us));
    let (moment, moment_us) = now();
    wait_busy(&site.world, "the moment to be listed", || is_listed(&site.world, moment_us));
    for (name, path, file, content) in [("tree", "z1/d", "deep/back/f", "old\n"), ("past", in_snapshot.as_str(), "f", "kept\n")] {
        site.run(&format!("format {name} --primary us-east --no-doctor"));
        site.refused(&format!("restore demo --as {name} --at {moment} --path /z1/d/deep/f"), "no directory");
        site.run(&format!("restore demo --as {name} --at {moment} --path /{path}"));
        assert_eq!(site.run(&format!("cat {name}:/{file}")), content);
    }
    assert_eq!(site.run("ls tree:/").lines().count(), 1);
}
