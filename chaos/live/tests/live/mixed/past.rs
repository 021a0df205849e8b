//! What an operator has set up or taken away, and relies on: snapshots, backups, the trash, quotas, tokens and keys.

use super::client::shell;
use super::features::Feature;
use super::run::{TENANTS, read_tenants};
use super::site::Site;
use super::tree::{self, Tree};
use crate::keeping::{Beside, now};
use farshore_live::world::SOON;
use farshore_live::{Random, fuse, process};
use serde_json::Value;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;

/// The last change before a moment is less than this earlier, because a check has just mounted the volume.
const IDLE_US: u64 = 10_000_000;

/// A time at which nobody changed the tenants' trees.
struct Moment {
    at: String,
    microseconds: u64,
    trees: Vec<Tree>,
    /// Whether `farshore backup` has listed it.
    was_listed: bool,
}

#[derive(Default)]
pub struct Past {
    /// Each snapshot's name, and the tenants' trees in it.
    pub snapshots: Vec<(String, Vec<Tree>)>,
    moments: Vec<Moment>,
    /// A file that was removed less than a day ago.
    pub trashed: Option<String>,
    /// The tenants whose directories have a quota.
    pub quotas: BTreeSet<&'static str>,
    /// The files of tokens that were revoked, and the names of keys that no longer open the volume.
    pub revoked: Vec<String>,
    pub retired_keys: Vec<String>,
    /// The files in `/imported`, each of which contains its name.
    pub imported: Vec<String>,
    pub has_guest: bool,
    pub has_schedule: bool,
    pub restores: usize,
}

/// Finds each difference between the tenants' trees.
pub fn assert_same(site: &Site, what: &str, expected: &[Tree], found: &[Tree]) {
    for ((name, expected), found) in TENANTS.iter().zip(expected).zip(found) {
        let differences = tree::differences(expected, found);
        if !differences.is_empty() {
            site.find(format_args!("{what} differs in {name}: {}", differences.join("; ")));
        }
    }
}

impl Past {
    pub fn note_moment(&mut self, site: &Site, trees: Vec<Tree>) {
        if site.has(Feature::Backups) {
            let (at, microseconds) = now();
            self.moments.push(Moment { at, microseconds, trees, was_listed: false });
            self.list_backups(site);
        }
    }

    /// The backups of one bucket are gone with it.
    pub fn forget_listed_moments(&mut self) {
        self.moments.iter_mut().for_each(|moment| moment.was_listed = false);
    }

    pub fn fill_trash(&mut self, site: &Site) {
        if site.has(Feature::Trash) {
            let name = site.fresh("trashed");
            shell(site.inspect().path(), &format!("echo text > {name}; rm {name}")).unwrap();
            self.trashed = Some(name);
        }
    }

    pub fn check(&mut self, site: &Site, random: &mut Random) {
        self.check_access(site);
        self.check_quotas(site);
        self.check_snapshot(site, random);
        self.check_backup(site, random);
        match self.trashed.take() {
            Some(name) if !site.attempt(&format!("trash list demo:/{name}")).text().contains(&name) => {
                site.find(format_args!("{name} has left the trash before its time"));
            }
            Some(name) => self.trashed = Some(name),
            None => self.fill_trash(site),
        }
        for name in self.imported.iter().filter(|name| site.attempt(&format!("cat demo:/imported/{name}")).text() != **name) {
            site.find(format_args!("the imported {name} does not read as its object"));
        }
        check_time(site);
        site.expect("fsck demo");
    }

    fn check_access(&self, site: &Site) {
        for token in self.revoked.iter().filter(|token| site.attempt(&format!("ls demo:/ --token {token}")).status.success()) {
            site.find(format_args!("the revoked {token} is accepted again"));
        }
        for key in &self.retired_keys {
            std::fs::write(site.world.scratch("").join("probe"), "text").unwrap();
            if site.attempt(&format!("cp probe demo:/probe --encrypt-rsa-key {}", site.key(key).display())).status.success() {
                site.find(format_args!("the retired {key} opens the volume again"));
            }
        }
    }

    pub fn check_quotas(&mut self, site: &Site) {
        let listed = site.json("quota list demo");
        let has =
            |name: &&str| listed["quotas"].as_array().unwrap().iter().any(|quota| quota["path"] == format!("/tenants/{name}"));
        let (kept, lost): (BTreeSet<_>, BTreeSet<_>) = self.quotas.iter().copied().partition(has);
        if !lost.is_empty() {
            site.find(format_args!("the directories of {lost:?} have lost their quotas: {listed}"));
        }
        self.quotas = kept;
    }

    fn check_snapshot(&self, site: &Site, random: &mut Random) {
        let drawn = random.draw() as usize;
        let Some((name, trees)) = self.snapshots.get(drawn % self.snapshots.len().max(1)) else { return };
        let to = site.fresh("restored");
        if site.expect(&format!("snapshot restore demo {name} --to /{to}")) {
            assert_same(site, &format!("the restored snapshot {name}"), trees, &read_tenants(&site.inspect().join(&to)));
            site.run(&format!("rm -r demo:/{to}"));
        }
    }

    fn list_backups(&mut self, site: &Site) {
        let listed: Vec<Value> = serde_json::from_slice(&site.attempt("backup demo --json").stdout).unwrap_or_default();
        for moment in &mut self.moments {
            let at = Some(moment.microseconds);
            let is_listed = listed.iter().any(|window| window["from_us"].as_u64() <= at && at <= window["until_us"].as_u64());
            // A gap begins with the last change before it, and so takes in the idle time that followed that change.
            let ends_just_before = |window: &Value| {
                window["until_us"].as_u64().is_some_and(|until| (until..until + IDLE_US).contains(&moment.microseconds))
            };
            if moment.was_listed && !is_listed && !(listed.iter().any(ends_just_before) && moment.is_restored(site)) {
                site.find(format_args!("the backups no longer list {} ({}): {listed:?}", moment.at, moment.microseconds));
            }
            moment.was_listed = is_listed;
        }
    }

    fn check_backup(&mut self, site: &Site, random: &mut Random) {
        let drawn = random.draw() as usize;
        let listed: Vec<&Moment> = self.moments.iter().filter(|moment| moment.was_listed).collect();
        // The newest moments are those that a disaster has come nearest to.
        let Some(moment) = listed.iter().rev().nth(drawn % listed.len().clamp(1, 3)) else { return };
        self.restores += usize::from(moment.is_restored(site));
    }
}

impl Moment {
    /// Finds a restore that fails, and each difference in what it gives.
    fn is_restored(&self, site: &Site) -> bool {
        let (Moment { at, trees, .. }, name) = (self, site.fresh("old"));
        let beside = Beside(&site.world, site.world.scratch("").join(&name));
        let run = |line: &str| process::run(&mut beside.command_in(site.primary(), line), 2 * SOON);
        if !site.expect(&format!("restore demo --at {at} --path /tenants --as {name}")) {
            return false;
        }
        let point = beside.1.join("mnt");
        std::fs::create_dir(&point).unwrap();
        let mounted = run(&format!("mount {name} mnt --background"));
        assert!(mounted.status.success(), "{}", mounted.stderr);
        let _watchdog = fuse::Watchdog::over(fuse::mounted_on(&point).unwrap().connection, 2 * SOON);
        assert_same(site, &format!("the backup of {at}"), trees, &read_tenants(&point));
        run("down --force");
        true
    }
}

fn check_time(site: &Site) {
    let (inspector, name) = (site.inspect(), site.fresh("dated"));
    shell(inspector.path(), &format!("mkdir {name}")).unwrap();
    let wrong_by = inspector.join(&name).metadata().unwrap().mtime() - (now().1 / 1_000_000) as i64;
    if wrong_by.abs() > SOON.as_secs() as i64 {
        site.find(format_args!("the time of a new directory is wrong by {wrong_by} s"));
    }
    shell(inspector.path(), &format!("rmdir {name}")).unwrap();
}
