//! Creates the topologies of worlds: two regions on free ports, and perhaps a third one that has only a bucket.

use crate::WorldOptions;
use crate::world::{MIRROR, PRIMARY};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};

/// The range of ports for worlds. It is below Linux's default range for outgoing connections (from 32,768 on), because such
/// a connection could otherwise take the port of a killed node.
const PORTS: u16 = 12_000;
const PORTS_COUNT: u16 = 20_000;
/// The region of [`data_region`].
pub const DATA: &str = "gcp-us";
/// A line in each region of [`made`]. Most scenarios decide themselves when blocks are copied.
pub const NO_WORKER: &str = "worker = false\n";

/// A port without a listener. Worlds run in parallel, so each port is returned once in this process, until all were used.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let own = std::process::id() % u32::from(PORTS_COUNT);
    let next = || PORTS + ((own + u32::from(NEXT.fetch_add(1, Ordering::Relaxed))) % u32::from(PORTS_COUNT)) as u16;
    let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    (0..PORTS_COUNT).map(|_| next()).find(free).expect("one of twenty thousand ports is free")
}

/// Creates a topology of two regions on free ports.
pub fn made(options: WorldOptions) -> String {
    let mut text = format!("format = 1\nname = \"live\"\n[console]\nlisten = \"127.0.0.1:{}\"\n", free_port());
    // Most scenarios expect the blocks of a removed file to go.
    text.push_str("[defaults]\ntrash_days = 0\n");
    for (region, short) in [(PRIMARY, "use"), (MIRROR, "euw")] {
        text.push_str(&format!("[region.{region}]\nnodes = [\n"));
        for letter in ["a", "b", "c"].iter().take(options.nodes) {
            let (listen, metrics) = (free_port(), free_port());
            text.push_str(&format!(
                "  {{ name = \"{short}-{letter}\", listen = \"127.0.0.1:{listen}\", metrics = \"127.0.0.1:{metrics}\" }},\n"
            ));
        }
        text.push_str(&format!("]\nbucket = {{ url = \"embedded://{region}\", listen = \"127.0.0.1:{}\" }}\n", free_port()));
        text.push_str(NO_WORKER);
    }
    text.push_str(RAFT);
    text.push_str(&format!(
        "[volume.demo]\ninitial_primary = \"{PRIMARY}\"\nblock_size = \"{}\"\nmirrors = {{ {MIRROR} = {{ }} }}\n",
        options.block_size
    ));
    text
}

/// Like [`made`], with the trash that users get.
pub fn with_trash(options: WorldOptions) -> String {
    made(options).replace("trash_days = 0\n", "")
}

/// Like [`made`], with the primary's region alone.
pub fn without_mirror(options: WorldOptions) -> String {
    let text = made(options).replace(&format!("mirrors = {{ {MIRROR} = {{ }} }}\n"), "");
    let (before, rest) = text.split_once(&format!("[region.{MIRROR}]")).expect("it has a mirror");
    format!("{before}{}", &rest[rest.find(RAFT).expect("it follows the regions")..])
}

/// Sections at the end of a topology, for a region that has only a bucket. Clients of both other regions copy into it.
pub fn data_region() -> String {
    let bucket = format!("{{ url = \"embedded://{DATA}\", listen = \"127.0.0.1:{}\" }}", free_port());
    let workers = format!("[\"{PRIMARY}\", \"{MIRROR}\"]");
    format!("[region.{DATA}]\nbucket = {bucket}\nworkers_from = {workers}\n[volume.demo.targets.{DATA}]\n")
}

/// Slow elections, for a machine that runs several worlds at once.
pub const RAFT: &str = "[raft]\nheartbeat = \"200ms\"\nelection_timeout = { min = \"1000ms\", max = \"2000ms\" }\n";

/// The shipped topology on free ports, with slower elections and only the first `nodes` nodes of each region.
pub fn shipped(nodes: usize) -> String {
    let text = slower(include_str!("../../../topology.toml"));
    let spare = ["a\"", "b\"", "c\""].iter().skip(nodes).map(|end| format!("-{end}")).collect::<Vec<_>>();
    let is_spare = |line: &&str| line.contains("{ name =") && spare.iter().any(|end| line.contains(end.as_str()));
    let kept = text.lines().filter(|line| !is_spare(line)).collect::<Vec<_>>().join("\n");
    let mut parts = kept.split("127.0.0.1:");
    let first = parts.next().expect("a split has a first part").to_owned();
    let parts = parts.map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit()));
    parts.fold(first, |text, part| format!("{text}127.0.0.1:{}{part}", free_port()))
}

/// Replaces the election times by those of [`RAFT`].
fn slower(text: &str) -> String {
    let of = |key: &str| RAFT.lines().find(|line| line.starts_with(key)).expect("it names them all");
    let line = |line: &str| ["heartbeat", "election_timeout"].into_iter().find(|key| line.starts_with(key)).map(of);
    text.lines().map(|this| line(this).unwrap_or(this)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topology_has_a_port_of_its_own_for_everything() {
        let text = made(WorldOptions::default());
        let ports: Vec<&str> = text.split("127.0.0.1:").skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
        assert_eq!(ports.len(), 15);
        assert_eq!(ports.iter().collect::<std::collections::BTreeSet<_>>().len(), 15, "{text}");
        assert!(text.contains("block_size = \"4MiB\""));
    }

    #[test]
    fn the_shipped_topology_is_shipped_but_for_its_ports_and_nodes() {
        let without_digits = |text: &str| text.replace(|letter: char| letter.is_ascii_digit(), "");
        let original = include_str!("../../../topology.toml");
        let three = shipped(3);
        assert_eq!(without_digits(&three), without_digits(original.trim_end()));
        assert!(!three.contains(":7400"), "the shipped ports may be in use");
        assert!(three.contains(RAFT), "and its elections are slower");
        let one = shipped(1);
        assert_eq!(one.matches("{ name =").count(), 2, "{one}");
        assert!(one.contains("use-a") && one.contains("euw-a"));
    }
}
