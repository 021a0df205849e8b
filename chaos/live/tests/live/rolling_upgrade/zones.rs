//! Zones in an upgrade: the volume has two from the start, between which a tree moves.

use super::{Deployment, MIRROR_NODES, PRIMARY_NODES};
use crate::hosts::json;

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
}
