//! Bits that flip on a node's disk or in a bucket, and a log that no longer has what its mirror needs. None of it may cost a change, or give
//! a wrong answer (laws 5, 24, 25).

use super::commands::switch_over;
use super::disasters::any_region;
use super::features::Feature::*;
use super::journal::name_of;
use super::run::{Run, Stage};
use super::site::{MOUNTED_MAX, Site, becomes_true};
use crate::disks::bits::{REPAIRED, flip_copies};
use crate::disks::{SHORT, directory, log_of};
use farshore_live::load::write_durably;
use farshore_live::world::{SOON, stand};
use farshore_live::{Mount, MountSpec, wait_for};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// A process repairs a group so often in an hour.
const REPAIRS_MAX: usize = 3;
/// So many links with targets of this length fill a short log at a time.
const LINKS: usize = 100;
const TARGET_BYTES: usize = 2000;

/// A directory in a drawn zone with one file, which both regions have. The file contains its name, which occurs nowhere else.
struct Marked {
    home: String,
    name: String,
    /// Where a node has the files of that zone, below its directory.
    group: String,
}

impl Marked {
    fn make(stage: &mut Stage) -> Marked {
        let (site, zone) = (stage.site, if stage.site.has(Zones) { stage.random.below(3) } else { 0 });
        let (home, name) = (site.fresh("marked"), format!("{:016x}", stage.random.draw()));
        if site.has(Zones) {
            site.run(&format!("zone pin demo:/{home} --to {zone}"));
        }
        let inspector = site.inspect();
        fs::create_dir_all(inspector.join(&home)).unwrap();
        write_durably(&inspector.join(&home).join(&name), name.as_bytes()).unwrap();
        site.wait_recoverable();
        Marked { home, name, group: if zone == 0 { String::new() } else { format!("volumes/demo@{zone}") } }
    }

    fn files_of(&self, site: &Site, node: &str) -> PathBuf {
        directory(&site.world, node).join(&self.group)
    }

    /// Reads the file through a new mount without a cache in a region, and returns that mount.
    fn check(&self, site: &Site, region: &str) -> Mount {
        let (name, flags) = (site.fresh("reader"), &["--no-bgjob", "--cache-size", "0"]);
        let reader = site.world.mount(MountSpec { name: &name, region: Some(region), flags, within: Some(MOUNTED_MAX) });
        let read = fs::read_to_string(reader.join(&self.home).join(&self.name));
        if !read.as_ref().is_ok_and(|text| *text == self.name) {
            site.find(format_args!("{}/{} reads as {read:?} in {region}", self.home, self.name));
        }
        reader
    }
}

/// All nodes of each region vote and agree, and the mirror has not taken the blame.
fn check_healed(site: &Site) {
    let nodes = if site.has(ThreeNodes) { 3 } else { 1 };
    let is_healed = || {
        let status = site.world.status();
        status["nodes"].as_array().unwrap().iter().all(|node| node["trouble"].is_null())
            && [site.primary(), site.mirror()].iter().all(|region| stand(&status, region, nodes).is_some())
    };
    if !becomes_true(SOON, is_healed) {
        site.find(format_args!("a node does not heal: {}", site.world.status()["nodes"]));
    }
    if site.world.lag_of(site.mirror())["diverged"] == true {
        site.find("the mirror counts as diverged");
    }
}

/// The bit flips in a name, while the node runs.
pub fn flip_state(run: &mut Run) {
    run.under_load(|stage| {
        let (site, marked, region) = (stage.site, Marked::make(stage), any_region(stage));
        let node = stage.random.pick(&site.nodes(region)).0.clone();
        let repairs = || log_of(&site.world, &node).matches(REPAIRED).count();
        let before = repairs();
        if before >= REPAIRS_MAX {
            site.world.kill_node(&node);
            site.start_all();
        }
        // Otherwise a page could be used anew between the search and the flip.
        site.world.pause(&node);
        let state = marked.files_of(site, &node).join("state/data.mdb");
        let flips = flip_copies(&state, &marked.name, stage.random.below(8) as u8, |_, at| Some(at));
        site.world.resume(&node);
        site.tell(format_args!("{flips} bits flip in the state of {node}"));
        let reader = marked.check(site, region);
        // Every node reads the row to apply this.
        if let Err(error) = fs::remove_file(reader.join(&marked.home).join(&marked.name)) {
            site.find(format_args!("{} cannot be removed: {error}", marked.name));
        }
        // A transaction that was under way may have written its own copy of the page over the damage.
        let is_repaired = becomes_true(SOON / 4, || repairs() > before);
        site.tell(format_args!("whether {node} has repaired its state: {is_repaired}"));
    });
    check_healed(&run.site);
}

/// One bit flips in an entry that the node has applied, while it is down. Or two do, which is more than the log corrects.
pub fn flip_log(run: &mut Run) {
    run.under_load(|stage| {
        let (site, marked, region) = (stage.site, Marked::make(stage), any_region(stage));
        let node = stage.random.pick(&site.nodes(region)).0.clone();
        let bits = 1 + stage.random.below(2) as usize;
        // A lone node does not start if its last batch is beyond correction.
        if bits > 1 {
            fs::create_dir(site.inspect().join(&marked.home).join("later")).unwrap();
        }
        site.wait_recoverable();
        site.world.kill_node(&node);
        let (segments, bit) = (marked.files_of(site, &node).join("log/segments"), stage.random.below(8) as u8);
        let flip_at = |path: &Path, before: usize| flip_copies(path, &marked.name, bit, |_, at| Some(at - before));
        let flip = |segment: fs::DirEntry| (0..bits).rev().map(|before| flip_at(&segment.path(), before)).sum::<usize>();
        let flips: usize = fs::read_dir(segments).unwrap().flatten().map(flip).sum();
        site.tell(format_args!("{flips} bits flip in the log of {node}"));
        site.start_all();
        marked.check(site, region);
    });
    check_healed(&run.site);
}

/// A reader gets the block from the other region.
pub fn flip_block(stage: &mut Stage) {
    let (site, marked, region) = (stage.site, Marked::make(stage), any_region(stage));
    let info = site.json(&format!("info demo:/{}/{} --blocks", marked.home, marked.name));
    let block = info["blocks"][0]["block"].as_str().unwrap();
    let path = site.world.blocks(region).remove(name_of(block)).unwrap_or_else(|| panic!("{info}"));
    let intact = fs::read(&path).unwrap();
    let (mut damaged, at) = (intact.clone(), stage.random.below(intact.len() as u64) as usize);
    damaged[at] ^= 1 << stage.random.below(8);
    fs::write(&path, &damaged).unwrap();
    site.tell(format_args!("a bit flips in byte {at} of {} of {block} in {region}", intact.len()));
    marked.check(site, region);
    // A later event may lose the other copy.
    if fs::read(&path).is_ok_and(|found| found == damaged) {
        fs::write(&path, intact).unwrap();
    }
}

/// The mirror is away until the log of one zone has lost its next entry. The log is short only during this event, because the manifest of
/// a failover cannot name what was purged.
pub fn outrun_mirror(stage: &mut Stage) {
    let (site, marked) = (stage.site, Marked::make(stage));
    let set_log = |log: &str| {
        site.world.edit_topology(|text| text.replace(SHORT, "") + log);
        site.run("apply");
    };
    set_log(SHORT);
    let nodes = site.nodes(site.primary());
    let marks = || nodes.iter().map(|(node, _)| log_of(&site.world, node).matches("must take a snapshot").count()).sum::<usize>();
    let (writer, before, mut links) = (site.inspect(), marks(), 0);
    site.world.kill_region(site.mirror());
    wait_for("the mirror to need a snapshot", 2 * SOON, || {
        for _ in 0..LINKS {
            links += 1;
            symlink("x".repeat(TARGET_BYTES), writer.join(&marked.home).join(links.to_string())).unwrap();
        }
        stage.let_pass(500, 1000);
        (marks() > before).then_some(())
    });
    drop(writer);
    site.start_all();
    site.wait_recoverable();
    if stage.chance(5) {
        switch_over(stage);
    }
    for region in [site.primary(), site.mirror()] {
        let reader = marked.check(site, region);
        let found = fs::read_dir(reader.join(&marked.home)).unwrap().count();
        if found != links + 1 {
            site.find(format_args!("{region} lists {found} of {} names after the mirror's snapshot", links + 1));
        }
    }
    set_log("");
}
