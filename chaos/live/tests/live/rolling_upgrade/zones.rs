//! Zones in an upgrade: a volume of e34e12a9 gets its second one afterwards, while `branch` still has the old program. One of 2bf94daa has
//! two from the start, between which a tree moves.

use super::{Deployment, MIRROR_NODES, PRIMARY_NODES, watch};
use crate::hosts::json;
use farshore_live::load::write_durably;
use farshore_live::wait_for;
use farshore_live::world::SOON;

/// Prints what a rewrite would change: the numbers and the times of inodes, and the names of blocks.
const STORED: &str = r#"farshore mount files fresh --read-only --background >/dev/null
    find fresh/trees -printf '%i %C@ %p\n' | sort
    farshore umount fresh >/dev/null
    farshore info files:/large-before --blocks --json | grep -o '"block": *"[^"]*"'"#;
const PLACE: &str = "farshore zone pin files:/placed --to 1; echo placed >near/placed/file";

impl Deployment {
    fn declare_two_zones(&self) {
        let hosts = &self.hosts;
        hosts.run("office", "sed -i '/^initial_primary/a zones = 2' topology.toml");
        for node in PRIMARY_NODES.iter().chain(&MIRROR_NODES) {
            hosts.run("office", &format!("tar c topology.toml | ssh root@{node} 'tar xo -C /etc/farshore'"));
        }
    }

    pub(super) fn gets_zones_and_packs(&self) {
        self.declare_two_zones();
        self.hosts.run("office", "farshore zone add files --yes; farshore config files --packing on --yes");
        self.hosts.run("office", PLACE);
    }

    /// The tree goes to the second zone and back.
    pub(super) fn begin_moves(&self) {
        self.hosts.run("office", "for zone in 1 0; do farshore zone move files:/trees/before --to $zone --no-wait; done");
    }

    pub(super) fn the_moves_end(&self) {
        let moved = json(&self.hosts, "office", "zone move files:/trees/before --to 1");
        assert!(moved["state"] == "done" && moved["inodes"].as_u64() > Some(50), "{moved}");
        assert_eq!(json(&self.hosts, "office", "zone list files")["moves"], serde_json::json!([]));
    }

    pub(super) fn becomes_zone_0(&self) {
        let (hosts, old_mount) = (&self.hosts, self.hosts.dir("branch").join("last"));
        hosts.run("branch", "farshore mount files last --token app.token --background");
        let (_watchdog, shown, before) = (watch(&old_mount), old_mount.to_str().unwrap(), hosts.run("office", STORED));
        let write = || write_durably(&old_mount.join("last-words"), b"old");

        self.declare_two_zones();
        let plan = json(hosts, "office", "plan");
        let lists = |key: &str, value: &str| plan["zones"][0]["shut_out"].as_array().unwrap().iter().any(|it| it[key] == value);
        assert!(lists("mount", shown) && lists("kind", "worker"), "{plan}");
        assert!(!lists("mount", self.old_mount.to_str().unwrap()), "today's program has taken this mount over: {plan}");
        let refused = hosts.try_run("office", "farshore apply");
        assert!(!refused.status.success() && refused.stderr.contains(shown), "{}", refused.stderr);
        write().unwrap();

        let said = hosts.run("office", "farshore zone add files --yes 2>&1");
        assert!(said.contains(shown), "{said}");
        wait_for("the old mount to be refused", SOON, || write().err());
        let refused = hosts.try_run("branch", "farshore ls files:/ --token app.token");
        assert!(!refused.status.success() && refused.stderr.contains("zones"), "{}", refused.stderr);

        hosts.run("office", PLACE);
        self.load.wait_for_more(3, SOON);
        assert_eq!(hosts.run("office", STORED), before);
    }
}
