//! Disasters that begin a new epoch, by the runbooks `region-lost`, `two-primaries`, `come-back` and `majority-lost`.

use super::client::{Client, Door, as_file, shell};
use super::commands;
use super::features::Feature;
use super::journal::{Explanation, Journal, name_of, words};
use super::report::Report;
use super::run::{Run, Stage, Tenant, read_tenants};
use super::site::Site;
use super::tree::{self, Content, Tree};
use crate::handovers::{Upload, wait_follows};
use crate::sample_e34e12a9::elements;
use farshore_live::Random;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Every part of an upload but the last has at least so many bytes.
const PART: usize = 5 << 20;
const END: &[u8] = b"the end";

/// A file that a client begins before the disaster, and finishes after it.
struct Unfinished {
    tenant: usize,
    /// It begins with a dot, and so is in no [`Tree`].
    name: String,
    first: Vec<u8>,
    way: Pending,
}

enum Pending {
    Open(Upload),
    /// The id of a multipart upload.
    Parts(String),
}

impl Unfinished {
    fn begin_some(stage: &mut Stage) -> Vec<Unfinished> {
        let mut all = vec![];
        for (tenant, client) in stage.clients.clone().into_iter().enumerate() {
            all.extend(stage.chance(6).then(|| Unfinished::begin(stage.site, tenant, client, stage.random)).flatten());
        }
        all
    }

    fn begin(site: &Site, tenant: usize, client: &Client, random: &mut Random) -> Option<Unfinished> {
        let (name, unit) = (site.fresh(".unfinished"), random.bytes(4093));
        let data = |length| unit.repeat(length / unit.len() + 1);
        if let Some(directory) = client.directory() {
            let first = data(300_000);
            return Some(Unfinished { way: Pending::Open(Upload::begin(&directory.join(&name), &first)), tenant, name, first });
        }
        (client.door == Door::Gateway).then(|| {
            let created = client.request(site, &format!("{name}?uploads="), &["-X", "POST"]).unwrap();
            let (id, first) = (elements(&created, "UploadId")[0].to_owned(), data(PART));
            let part = as_file(&Content::Bytes(first.as_slice().into()));
            client.request(site, &format!("{name}?partNumber=1&uploadId={id}"), &["-T", part.path().to_str().unwrap()]).unwrap();
            Unfinished { tenant, name, first, way: Pending::Parts(id) }
        })
    }

    /// A file that is acknowledged can be read whole.
    fn finish(self, run: &Run) {
        let (site, tenant, name) = (&run.site, &run.tenants[self.tenant], &self.name);
        let client = tenant.client.as_ref().unwrap();
        let outcome = match self.way {
            Pending::Open(upload) => upload.finish(END),
            Pending::Parts(id) => complete(site, client, name, &id),
        };
        site.tell(format_args!("{name} is finished through {:?}: {outcome:?}", client.door));
        let read =
            || std::fs::read(site.inspect().join(tenant.home()).join(name)).map(|read| read == [&self.first, END].concat());
        if let Some(read) = outcome.ok().map(|()| read()).filter(|read| !matches!(read, Ok(true))) {
            site.find(format_args!(
                "{:?} has acknowledged {name} after the failover; whether it reads as written: {read:?}",
                client.door
            ));
        }
    }
}

fn complete(site: &Site, client: &Client, name: &str, id: &str) -> Result<(), String> {
    let last = std::str::from_utf8(END).unwrap();
    client.request(site, &format!("{name}?partNumber=2&uploadId={id}"), &["-X", "PUT", "--data-binary", last])?;
    let listed = client.request(site, &format!("{name}?uploadId={id}"), &[])?;
    let tags = elements(&listed, "ETag");
    let [first, last] = tags.as_slice() else { return Err(format!("the upload has lost a part: {listed}")) };
    let part = |number: u8, tag: &str| format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
    let body = format!("<CompleteMultipartUpload>{}{}</CompleteMultipartUpload>", part(1, first), part(2, last));
    let answer = client.request(site, &format!("{name}?uploadId={id}"), &["--data-binary", &body])?;
    if answer.contains("<Error>") { Err(answer) } else { Ok(()) }
}

/// The operator fails over once for each of the `points`, which are the words after `--at`.
pub fn lose(run: &mut Run, points: &[&str]) {
    let lost = run.site.primary();
    let (promoted, unfinished) = run.under_load(|stage| strike(stage, points));
    unfinished.into_iter().for_each(|file| file.finish(run));
    let leftovers = run.collect_leftovers();

    let inspector = run.site.inspect();
    let found = read_tenants(&inspector.join("tenants"));
    let is_whole = check_absent(run, &promoted, &found, inspector.path());
    drop(inspector);
    let losses = if is_whole {
        let losses = explain(&mut run.tenants, found);
        run.under_load(|stage| come_back(stage.site, lost));
        losses
    } else {
        // The absent blocks come back with their bucket.
        come_back(&run.site, lost);
        explain(&mut run.tenants, read_tenants(&run.site.inspect().join("tenants")))
    };
    settle(&run.site, &losses, &leftovers, true);
}

/// The mirror is promoted while the primary lives behind a cut link.
pub fn split(run: &mut Run) {
    let (old, new) = (run.site.primary(), run.site.mirror());
    let unfinished = run.under_load(|stage| {
        let (site, unfinished) = (stage.site, Unfinished::begin_some(stage));
        site.world.line().cut();
        stage.let_pass(1000, 4000);
        stage.end_load();
        site.exchange_roles();
        site.run(&format!("failover demo --to {new} --at {} --accept-divergence", stage.random.pick(&["metadata", "data"])));
        site.world.line().mend();
        site.run(&format!("fence demo --region {old}"));
        unfinished
    });
    unfinished.into_iter().for_each(|file| file.finish(run));
    let leftovers = run.collect_leftovers();
    let losses = explain(&mut run.tenants, read_tenants(&run.site.inspect().join("tenants")));
    run.under_load(|stage| come_back(stage.site, old));
    settle(&run.site, &losses, &leftovers, true);
}

/// The leader survives, because nothing could name the changes that only the lost nodes had.
pub fn lose_majority(run: &mut Run) {
    let (lost, unfinished) = run.under_load(|stage| {
        let (site, unfinished) = (stage.site, Unfinished::begin_some(stage));
        let survivor = site.leader();
        let lost = Vec::from_iter(site.nodes(site.primary()).into_iter().map(|(name, _)| name).filter(|name| *name != survivor));
        lost.iter().for_each(|name| site.world.lose_node(name));
        stage.let_pass(1000, 3000);
        stage.end_load();
        let recover = format!("node recover {survivor} --confirm-dead {} --volume", lost.join(","));
        site.run(&format!("{recover} demo"));
        if site.has(Feature::SecondVolume) {
            // The survivor need not have been its leader.
            site.run(&format!("{recover} other --force"));
        }
        (lost, unfinished)
    });
    unfinished.into_iter().for_each(|file| file.finish(run));
    let leftovers = run.collect_leftovers();
    let losses = explain(&mut run.tenants, read_tenants(&run.site.inspect().join("tenants")));
    run.under_load(|stage| lost.iter().for_each(|name| drop(stage.site.run(&format!("node add {name}")))));
    settle(&run.site, &losses, &leftovers, false);
}

/// Compares the losses with the manifest, and dismisses that. It is complete if the logs of the old primary could be read.
fn settle(site: &Site, losses: &[Loss], leftovers: &str, is_complete: bool) {
    let manifest = site.json("manifest show demo");
    assert!(manifest["complete"] == is_complete, "whether the manifest should be complete: {is_complete}; {manifest}");
    losses.iter().for_each(|loss| loss.check_names(&site.report, &manifest, leftovers));
    site.run(if is_complete { "manifest dismiss demo --yes" } else { "manifest dismiss demo --force --yes" });
    shell(site.inspect().path(), "rm -f tenants/*/.unfinished*").unwrap();
}

/// Returns the answer of the last `failover`.
fn strike(stage: &mut Stage, points: &[&str]) -> (Value, Vec<Unfinished>) {
    let (site, old, new) = (stage.site, stage.site.primary(), stage.site.mirror());
    if stage.chance(7) {
        site.run("replication pause demo");
        stage.let_pass(500, 1500);
    }
    let commands: [(_, fn(&mut Stage)); 3] = [
        (None, commands::revoke_token),
        (Some(Feature::Encryption), commands::rotate_key),
        (Some(Feature::Trash), commands::empty_trash),
    ];
    for (feature, command) in commands {
        if stage.chance(4) && feature.is_none_or(|feature| site.has(feature)) {
            command(stage);
        }
    }
    wait_follows(&site.world, new, old);
    let unfinished = Unfinished::begin_some(stage);
    stage.let_pass(200, 8000);

    let is_cut = stage.chance(6) && site.has(Feature::Distant);
    if is_cut {
        site.world.line().cut();
        stage.let_pass(300, 1500);
    }
    site.tell(format_args!("{old} is lost"));
    site.world.kill_region(old);
    if stage.chance(4) {
        stage.clients.iter().filter(|client| client.region == old).for_each(|client| stage.kill(client));
    }
    stage.let_pass(1000, 3000);
    stage.end_load();
    if is_cut {
        site.world.line().mend();
    }
    site.exchange_roles();
    let fail_over = |at: &str| site.json(&format!("failover demo --to {new} --at {at} --confirm-dead {old}"));
    let mut promoted = fail_over(points[0]);
    site.run(&format!("config demo --bucket {old}={new}"));
    for at in &points[1..] {
        site.tell(format_args!("the absent files: {}", promoted["absent"]));
        stage.let_pass(500, 3000);
        promoted = fail_over(at);
    }
    (promoted, unfinished)
}

fn come_back(site: &Site, region: &str) {
    site.world.start_region(region);
    site.run("replication resume demo");
    site.run(&format!("failback demo --to {region} --stay-mirror --timeout 2m"));
    site.run(&format!("config demo --bucket {region}={region}"));
}

/// Exactly the files that `failover` has named cannot be read, and no copy of one is acknowledged. Returns whether there is none.
fn check_absent(run: &Run, promoted: &Value, found: &[Tree], root: &Path) -> bool {
    let paths = promoted["absent"].as_array().unwrap().iter().filter_map(|file| file["path"].as_str());
    let named: BTreeSet<&str> = paths.map(|path| path.trim_start_matches('/')).collect();
    let is_salvaged = |inode| run.tenants.iter().flat_map(|it| &it.client).any(|client| client.has_salvaged(&run.site, inode));
    for (tenant, tree) in run.tenants.iter().zip(found) {
        let is_named =
            |inode| tree.iter().any(|(path, node)| node.inode == inode && named.contains(&*format!("{}/{path}", tenant.home())));
        // The last change may have come after the failover.
        let last = tenant.journal.entries().len().checked_sub(1).map(|last| tenant.journal.names_of(last)).unwrap_or_default();
        for (path, node) in tree.iter().filter(|(path, _)| !last.contains(name_of(path))) {
            match (node.content == Content::Unreadable, is_named(node.inode)) {
                (true, false) => run.site.find(format_args!("{path} cannot be read, and the failover has named only {named:?}")),
                // `failover` asks only buckets, but the client that wrote or merged the bytes may have them in its cache.
                (false, true) if is_salvaged(node.inode) => run.site.tell(format_args!("the absent {path} is salvaged")),
                (false, true) => run.site.find(format_args!("{path}, inode {}, is named as absent, and can be read", node.inode)),
                _ => {}
            }
        }
        if let Some(path) = tree::unreadable(tree).first() {
            if shell(root, &format!("cp {}/{path} copy", tenant.home())).is_ok() && std::fs::read(root.join("copy")).is_err() {
                run.site.find(format_args!("a copy of the unreadable {path} is acknowledged"));
            }
            shell(root, "rm -f copy").unwrap();
        }
    }
    found.iter().all(|tree| tree::unreadable(tree).is_empty())
}

/// What a failover has done to one tenant.
pub struct Loss {
    home: String,
    journal: Journal,
    found: Tree,
    explanations: Vec<Explanation>,
}

/// New journals then begin at the trees as they are.
pub fn explain(tenants: &mut [Tenant], found: Vec<Tree>) -> Vec<Loss> {
    let of = |(tenant, found): (&mut Tenant, Tree)| {
        let journal = std::mem::replace(&mut tenant.journal, Journal::after(found.clone()));
        Loss { home: tenant.home(), explanations: journal.explain(&found), journal, found }
    };
    tenants.iter_mut().zip(found).map(of).collect()
}

impl Loss {
    /// Each acknowledged change that is lost is named, and no change that is kept.
    pub fn check_names(&self, report: &Report, manifest: &Value, leftovers: &str) {
        let (home, journal) = (&self.home, &self.journal);
        let lines = manifest["lines"].as_array().unwrap().iter();
        let paths: Vec<&str> = lines.flat_map(|line| [&line["path"], &line["to"]]).filter_map(Value::as_str).collect();
        let named: BTreeSet<&str> = paths.iter().copied().chain([leftovers]).flat_map(words).collect();
        let unnamed = |it: &Explanation| -> Vec<usize> {
            it.lost
                .iter()
                .filter(|entry| !journal.is_void(**entry) && journal.names_of(**entry).is_disjoint(&named))
                .map(|entry| entry + 1)
                .collect()
        };
        let Some(unnamed) = self.explanations.iter().map(unnamed).min_by_key(Vec::len) else {
            return report.find(format_args!("{home} has no prefix of its changes: {}", journal.describe(&self.found)));
        };
        report.tell(format_args!(
            "{home} has kept {} of {} changes",
            self.explanations.last().unwrap().kept,
            journal.entries().len()
        ));
        if !unnamed.is_empty() {
            let how = journal.describe(&self.found);
            report.find(format_args!(
                "{home} has lost the changes {unnamed:?}, which no list names: {how}\n{paths:?}\n{leftovers}"
            ));
        }
        let may_be_lost: BTreeSet<&str> =
            (self.explanations[0].kept..journal.entries().len()).flat_map(|entry| journal.names_of(entry)).collect();
        let own = paths.iter().filter_map(|path| path.trim_start_matches('/').strip_prefix(home.as_str())?.strip_prefix('/'));
        let wrong: BTreeSet<&str> =
            own.filter(|path| !name_of(path).starts_with('.') && !may_be_lost.contains(name_of(path))).collect();
        if !wrong.is_empty() {
            report.find(format_args!(
                "the manifest names {wrong:?}, which have lost nothing: {}\n{manifest}",
                journal.describe(&self.found)
            ));
        }
    }
}
