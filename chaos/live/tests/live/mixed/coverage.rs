//! What the mixed run draws and what it does not, and the pairs that it has met.

use super::client::{DOORS, Door};
use super::features::{self, Features};
use super::{Event, events};
use farshore_live::interface;
use std::collections::BTreeSet;
use std::path::Path;

/// The verbs that events and checks run. A run refuses any other.
pub const DRAWN: &[&str] = &[
    "apply",
    "backup",
    "cat",
    "clone",
    "config",
    "cp",
    "failback",
    "failover",
    "fence",
    "fsck",
    "gc",
    "heal",
    "import",
    "info",
    "key list",
    "key rotate",
    "lag",
    "locate",
    "ls",
    "manifest dismiss",
    "manifest show",
    "node add",
    "node invite",
    "node join",
    "node recover",
    "node remove",
    "node restart",
    "quota check",
    "quota delete",
    "quota list",
    "quota set",
    "replication disable",
    "replication enable",
    "replication limit",
    "replication pause",
    "replication resume",
    "replication retry",
    "replication status",
    "restore",
    "rm",
    "scrub",
    "session evict",
    "session list",
    "snapshot create",
    "snapshot delete",
    "snapshot restore",
    "snapshot schedule",
    "snapshot unschedule",
    "staged dismiss",
    "staged list",
    "staged upload",
    "switchover",
    "token create",
    "token revoke",
    "trash empty",
    "trash list",
    "trash restore",
    "worker drain",
    "worker list",
    "zone add",
    "zone balance",
    "zone move",
    "zone pin",
];

/// The verbs that the harness and the doors start themselves.
const STARTED: &[&str] = &["up", "down", "bucket", "node run", "console", "mount", "gateway", "webdav", "sync", "worker"];

/// Verbs and settings that are not drawn, by their reasons.
const EXCUSED: &[(&str, &[&str])] = &[
    (
        "It only reads.",
        &[
            "audit",
            "completions",
            "debug bundle",
            "doctor",
            "dump",
            "events",
            "manifest export",
            "manual",
            "mirror list",
            "node invitations",
            "node logs",
            "plan",
            "profile",
            "quota get",
            "snapshot list",
            "staged export",
            "stat",
            "stats",
            "status",
            "summary",
            "token keys",
            "token list",
            "top",
            "volume list",
            "wait",
            "warmup",
            "zone list",
        ],
    ),
    ("It is a client like those that are drawn.", &["bench", "cache", "history", "mdtest", "csi", "umount"]),
    (
        "It makes or ends a deployment, a volume or a certificate, before or after all that a run does.",
        &["demo", "format", "load", "destroy", "certificate init", "certificate node", "certificate client", "delete_protection"],
    ),
    (
        "It needs what no run has: a third cluster, a spare node or a volume of JuiceFS.",
        &["adopt", "mirror add", "mirror remove", "node replace"],
    ),
    ("It ends an invitation that no run leaves unused.", &["node revoke"]),
    ("It gives up data or a guarantee on purpose, which the journals cannot express.", &["consistency", "replication write-off"]),
    (
        "It would move the primary during events that must lose nothing. The same failover is drawn as a command.",
        &["automatic_failover", "automatic_failover_at"],
    ),
    ("It needs an older program, which `./verify --all upgrade` builds.", &["upgrade"]),
    ("It only decides when `lag` complains or a heal begins, and a run starts heals itself.", &["full_sync", "targets"]),
];

/// Fails unless a command begins with one of the drawn verbs.
pub fn assert_drawn(line: &str) {
    let begins = |verb: &&str| line.strip_prefix(*verb).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    assert!(DRAWN.iter().any(begins), "`{line}` is missing in the list of drawn verbs");
}

/// Pairs of an event, and a feature or a door that was in use.
#[derive(Default)]
pub struct Pairs(BTreeSet<(&'static str, String)>);

fn door_name((door, is_far): (Door, bool)) -> String {
    format!("{}{door:?}", if is_far { "Far" } else { "" })
}

impl Pairs {
    pub fn meet(&mut self, event: &Event, features: &Features, doors: &[(Door, bool)]) {
        let names = features.iter().map(|feature| format!("{feature:?}")).chain(doors.iter().copied().map(door_name));
        self.0.extend(names.map(|name| (event.name, name)));
    }

    pub fn print(&self) {
        let doors = DOORS.into_iter().flat_map(|door| [(door, false), (door, true)]).map(door_name);
        let all: BTreeSet<String> = features::all().iter().map(|feature| format!("{feature:?}")).chain(doors).collect();
        for event in events() {
            let (met, missed): (Vec<_>, Vec<_>) =
                all.iter().cloned().partition(|name| self.0.contains(&(event.name, name.clone())));
            println!("{}: met {}; not met {}", event.name, met.join(" "), missed.join(" "));
        }
        println!("{} pairs were met, among {} events and {} features and doors", self.0.len(), events().count(), all.len());
    }
}

/// The verbs and the settings of a volume that `interface/` lists, and that are neither drawn nor excused.
fn forgotten(commands: &interface::Entries, keys: &interface::Entries) -> Vec<String> {
    let is_verb = |line: &&str| line.split(' ').all(|word| word.starts_with(char::is_lowercase));
    let verbs: Vec<&str> = commands.iter().filter_map(|line| line.strip_prefix("farshore ")).filter(is_verb).collect();
    let is_group = |verb: &str| verbs.iter().any(|longer| longer.starts_with(&format!("{verb} ")));
    let settings = keys.iter().filter_map(|key| key.strip_prefix("volume.*.")).filter(|key| !key.contains('.'));
    let topologies = [features::all(), Features::new()].map(|features| features::topology(&features, Path::new("/"))).concat();
    let is_set = |key: &str| topologies.lines().any(|line| line.starts_with(&format!("{key} = ")));
    let is_excused = |name: &&str| EXCUSED.iter().any(|(_, names)| names.contains(name));
    let verbs = verbs.iter().copied().filter(|verb| !is_group(verb) && !DRAWN.contains(verb) && !STARTED.contains(verb));
    verbs.chain(settings.filter(|key| !is_set(key))).filter(|name| !is_excused(name)).map(str::to_owned).collect()
}

#[test]
fn every_verb_and_every_setting_of_a_volume_is_drawn_or_excused() {
    let (mut commands, mut keys) = (interface::listed("commands.txt"), interface::listed("topology.txt"));
    assert_eq!(forgotten(&commands, &keys), [""; 0], "add an event or a feature to the mixed run, or an excuse");
    commands.insert("farshore snapshot melt".to_owned());
    keys.insert("volume.*.colour".to_owned());
    assert_eq!(forgotten(&commands, &keys), ["snapshot melt", "colour"]);
}
