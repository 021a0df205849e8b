//! The features that a run draws for its volume, and the topology that has them.

use farshore_live::{Random, WorldOptions, topology};
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    ThreeNodes,
    /// The regions are apart, with a slow line between them.
    Distant,
    /// A round trip on that line takes 80 to 200 ms instead of 30.
    LongLine,
    /// All processes share one network, so that one command can start and stop each of them.
    Close,
    SmallBlocks,
    Trash,
    Compression,
    Encryption,
    Backups,
    Audit,
    SecondVolume,
    Witness,
    /// The mounts and servers of each region share their caches.
    CacheGroup,
    /// `up` runs the workers, for all volumes. Otherwise the harness runs one in each region, for the first volume.
    DeclaredWorkers,
    /// Small files share objects.
    Packing,
    /// Mounts go on reading during events. So the promises stay in force under which they have read their neighbours' trees.
    Promises,
    /// The volume has three zones, and each tenant's directory lies in another one.
    Zones,
}

/// The features that are drawn one by one, each with its chance in tenths.
const CHANCES: [(Feature, u64); 11] = [
    (Feature::ThreeNodes, 3),
    (Feature::Distant, 5),
    (Feature::SmallBlocks, 6),
    (Feature::Trash, 8),
    (Feature::Compression, 4),
    (Feature::Encryption, 5),
    (Feature::Backups, 6),
    (Feature::Audit, 3),
    (Feature::SecondVolume, 3),
    (Feature::Witness, 3),
    (Feature::CacheGroup, 3),
];

pub type Features = BTreeSet<Feature>;

pub fn all() -> Features {
    CHANCES
        .into_iter()
        .map(|(feature, _)| feature)
        .chain([Feature::Close, Feature::LongLine, Feature::DeclaredWorkers, Feature::Packing, Feature::Promises, Feature::Zones])
        .collect()
}

pub fn draw(seed: u64, random: &mut Random) -> Features {
    let mut drawn: Features = CHANCES.into_iter().filter(|(_, tenths)| random.below(10) < *tenths).map(|(it, _)| it).collect();
    drawn.extend((!drawn.contains(&Feature::Distant)).then_some(Feature::Close));
    drawn.extend((drawn.contains(&Feature::Distant) && seed % 7 < 4).then_some(Feature::LongLine));
    drawn.extend(seed.is_multiple_of(2).then_some(Feature::DeclaredWorkers));
    drawn.extend((!seed.is_multiple_of(3)).then_some(Feature::Packing));
    drawn.extend((seed % 4 != 1 && !drawn.contains(&Feature::Audit)).then_some(Feature::Promises));
    drawn.extend((farshore_live::from_env("FARSHORE_MIXED_ZONES", u64::from(seed % 5 >= 3)) != 0).then_some(Feature::Zones));
    drawn
}

/// Only the times differ from those that users get, so that a run meets many events. The key and the witness lie in `outside`.
pub fn topology(features: &Features, outside: &Path) -> String {
    let (key, witness) = (outside.join("key.pem"), format!("file://{}/witness", outside.display()));
    let has = |feature| features.contains(&feature);
    let when = |feature, text: &str| if has(feature) { format!("{text}\n") } else { String::new() };
    let nodes = if has(Feature::ThreeNodes) { 3 } else { 1 };
    let block_size = if has(Feature::SmallBlocks) { "64KiB" } else { "4MiB" };
    let mut text = topology::with_trash(WorldOptions { nodes, block_size });
    text = text.replace(topology::NO_WORKER, if has(Feature::DeclaredWorkers) { "" } else { topology::NO_WORKER });
    text += if has(Feature::Trash) { "" } else { "trash_days = 0\n" };
    text += if has(Feature::Compression) { "compression = \"zstd\"\n" } else { "compression = \"none\"\n" };
    text += "scrub = { every = \"20s\", bandwidth = \"1MiB/s\" }\n";
    text += &when(Feature::Zones, "zones = 3");
    text += &format!("packing = {}\n", has(Feature::Packing));
    text += &when(Feature::Encryption, &format!("encryption = {{ key = {{ file = {key:?} }} }}"));
    text += &when(Feature::Backups, r#"backup = { every = "20s", keep = "1d", to = ["us-east", "eu-west"] }"#);
    text += &when(Feature::Audit, r#"audit = { keep = "1d", limit = "64MiB", reads = true }"#);
    text += &when(Feature::Witness, &format!("fencing = \"witness\"\nwitness = {{ url = {witness:?} }}"));
    text += &when(Feature::SecondVolume, "[volume.other]\ninitial_primary = \"us-east\"");
    text += &when(Feature::SecondVolume, r#"mirrors = { eu-west = { rpo_metadata = "1s", rpo_data = "2s" } }"#);
    text + "[clients]\nsession_lease = \"5s\"\n"
}
