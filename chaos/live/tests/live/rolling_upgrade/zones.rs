//! The upgraded volume gets a second zone under load, while `branch` still has the old program.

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

impl Deployment {
    pub(super) fn becomes_zone_0(&self) {
        let (hosts, old_mount) = (&self.hosts, self.hosts.dir("branch").join("last"));
        hosts.run("branch", "farshore mount files last --token app.token --background");
        let (_watchdog, shown, before) = (watch(&old_mount), old_mount.to_str().unwrap(), hosts.run("office", STORED));
        let write = || write_durably(&old_mount.join("last-words"), b"old");

        hosts.run("office", "sed -i '/^initial_primary/a zones = 2' topology.toml");
        for node in PRIMARY_NODES.iter().chain(&MIRROR_NODES) {
            hosts.run("office", &format!("tar c topology.toml | ssh root@{node} 'tar xo -C /etc/farshore'"));
        }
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

        hosts.run("office", "farshore zone pin files:/placed --to 1; echo placed >near/placed/file");
        self.load.wait_for_more(3, SOON);
        assert_eq!(hosts.run("office", STORED), before);
    }
}
