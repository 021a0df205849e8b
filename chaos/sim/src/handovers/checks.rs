//! Compares what the clusters do and say with the oracle and the buckets.

use super::Checked;
use super::oracle::{Entry, Operation};
use super::world::{BLOCK_SIZE, DATA_REGION, World};
use farshore_primary::Proposal;
use farshore_types::loss::{LostChunk, LostOperation, Verb};
use farshore_types::{BlockKey, RaftIndex, Role, SliceId, blocks_of};
use farshore_wire::manifest::Manifest;
use std::collections::BTreeSet;
use std::rc::Rc;

impl World {
    /// After each commit.
    pub fn check_roles(&self) -> Checked {
        let mut seen = BTreeSet::new();
        let mut writable = self.clusters.iter().filter(|cluster| cluster.role == Role::Primary);
        if !writable.all(|cluster| seen.insert(cluster.head().unplanned)) {
            return Err("law 21: two clusters are writable without a failover between them".into());
        }
        Ok(())
    }

    /// After each entry that a cluster commits as primary.
    pub fn check_entry(&mut self, entry: &Entry, proposal: &Proposal) -> Checked {
        let at = entry.author();
        if entry.rank < self.clusters[at].knows {
            return Err(format!("law 19: @{at} commits {entry} after its fence").into());
        }
        if !self.oracle.places.insert((entry.unplanned, entry.index)) {
            return Err(format!("law 21: {entry} forks the history without a failover").into());
        }
        if self.oracle.starts_with_data.contains(proposal)
            && let Some(block) = entry.live.keys().find(|block| !self.buckets[at].objects.contains(*block))
        {
            return Err(format!("law 13: {entry} starts with all data, and its bucket lacks {block}").into());
        }
        self.check_deletions()
    }

    /// At random times. Returns the manifest that it has checked.
    pub fn check(&mut self) -> Checked<Manifest> {
        self.check_deletions()?;
        self.check_synced()?;
        if self.is_mixed {
            self.check_upkeep()?;
            self.check_restore()?;
        }
        let primary = self.oracle.winner.author();
        let (manifest, lost) = (self.manifest(primary)?, self.oracle.lost(&self.oracle.winner));
        let (lines, unread, clusters) = (manifest.operations.len(), manifest.unread_entries, &manifest.unread_clusters);
        self.report.say(primary, format_args!("manifest: {lines} lines; unread are {unread} entries and {clusters:?}"));
        if unread > lost.len() as u64 {
            return Err(format!("law 22: the manifest counts {unread} unread entries, and {} are lost", lost.len()).into());
        }
        let events = [
            (unread > 0, "unread entries"),
            (!clusters.is_empty(), "unread clusters"),
            (lines > 0 && manifest.is_complete(), "complete manifest with lines"),
        ];
        self.report.events.extend(events.into_iter().filter_map(|(occurs, event)| occurs.then_some(event)));
        manifest.operations.iter().try_for_each(|line| self.check_precision(line, &lost))?;
        self.check_recall(&manifest, &lost)?;
        if self.has_trees {
            self.check_trees(&manifest, &lost)?;
        }
        manifest.chunks.iter().try_for_each(|chunk| self.check_export(chunk))?;
        Ok(manifest)
    }

    /// After the world has healed and converged.
    pub fn check_converged(&mut self) -> Checked {
        let manifest = self.check()?;
        if !manifest.unread_clusters.is_empty() {
            return Err(format!("law 22: {:?} stay unread after healing", manifest.unread_clusters).into());
        }
        if manifest.unread_entries > 0 {
            if self.clusters.iter().all(|cluster| cluster.purged == RaftIndex(0)) {
                return Err("law 22: the manifest stays incomplete, and no log was purged".into());
            }
            self.report.events.insert("incomplete after healing");
        }
        let digest = self.clusters[0].read(farshore_meta::digest)?;
        for (at, cluster) in self.clusters.iter().enumerate() {
            if cluster.read(farshore_meta::digest_of)? != digest {
                return Err(format!("law 2: the rows of @{at} do not have the digest of @0").into());
            }
            if let Some(fault) = cluster.read(|kv| farshore_meta::recount(kv, &|_| {}))?.faults.first() {
                return Err(format!("a recount of @{at} finds {fault:?}").into());
            }
        }
        Ok(())
    }

    fn check_deletions(&self) -> Checked {
        for (region, bucket) in self.buckets.iter().enumerate() {
            if let Some(block) = bucket.deleted.iter().find(|block| self.oracle.winner.live.contains_key(*block)) {
                return Err(format!("law 14: {block} is live, and was deleted in @{region}").into());
            }
        }
        Ok(())
    }

    fn check_synced(&self) -> Checked {
        for (region, bucket) in self.buckets.iter().enumerate() {
            let Some(entry) = self.synced_entry(region)? else { continue };
            // The data region is on no roster, so deletions do not wait for its watermark (law 15).
            let counts =
                |block: &BlockKey| bucket.objects.contains(block) || (region == DATA_REGION && bucket.deleted.contains(block));
            if let Some(block) = entry.live.keys().find(|block| !counts(block)) {
                return Err(format!("law 13: data_synced of @{region} is {entry}, and its bucket lacks {block}").into());
            }
        }
        Ok(())
    }

    fn check_precision(&mut self, line: &LostOperation, lost: &[Rc<Entry>]) -> Checked {
        let wrong = |why: &str| -> Checked { Err(format!("law 22: precision: {why}: {line:?}").into()) };
        let request = (line.session, line.sequence);
        let entry = lost.iter().find(|entry| (entry.rank.epoch, entry.index) == (line.epoch, line.index));
        let Some(truth) = entry.and_then(|entry| entry.operations.iter().find(|operation| operation.request == request)) else {
            return wrong("no lost entry has this operation");
        };
        if self.oracle.winner.has_done(request) {
            return wrong("its client has repeated this operation");
        }
        if line.acknowledged && !self.oracle.answered.contains(&request) {
            return wrong("its client has had no answer");
        }
        let mut paths = [&truth.path, &truth.to].map(|path| path.as_deref().map(str::as_bytes));
        // A write to a file without a name is listed under the name that the file got later, if any.
        if truth.ino.is_some_and(|ino| self.oracle.unnamed.contains(&ino)) {
            paths[0] = paths[0].or(line.path.as_deref());
        }
        // So is a write to a removed file under its name in the trash.
        paths[0] = paths[0].or(line.path.as_deref().filter(|path| path.starts_with(b"/.trash/")));
        let is_same = (line.verb, line.ino, &line.ranges) == (truth.verb, truth.ino, &truth.ranges);
        if !is_same || [line.path.as_deref(), line.to.as_deref()] != paths || line.host.is_empty() {
            return wrong(&format!("the operation was {truth}"));
        }
        self.report.events.extend([event_of(truth), if line.acknowledged { "line acknowledged" } else { "line in doubt" }]);
        Ok(())
    }

    /// Clients upload before they commit, so some bucket has had each block. An older one that the kept history has dropped may be gone.
    fn check_export(&mut self, chunk: &LostChunk) -> Checked {
        let slices = chunk.extents.iter().map(|extent| &extent.slice).filter(|slice| slice.id != SliceId::HOLE);
        for block in slices.flat_map(|slice| blocks_of(slice.id, slice.size, BLOCK_SIZE)) {
            let is_older = || self.clusters[self.oracle.winner.author()].log.iter().any(|entry| entry.live.contains_key(&block));
            if !self.buckets.iter().any(|bucket| bucket.objects.contains(&block)) && !is_older() {
                let (rank, index) = chunk.end;
                let end = self.clusters[self.oracle.winner.author()].log.get(index.0 as usize);
                let fate = if end.is_some_and(|end| end.rank == rank) { "kept" } else { "lost" };
                return Err(format!("law 22: export: no bucket has {block} of the {fate} tail {}/{index}", rank.epoch).into());
            }
            self.report.events.insert("block of a lost file");
        }
        Ok(())
    }

    /// Once all clusters are read, each lost operation has a line, or its entry is counted.
    fn check_recall(&mut self, manifest: &Manifest, lost: &[Rc<Entry>]) -> Checked {
        let listed: BTreeSet<_> = manifest.operations.iter().map(|line| (line.session, line.sequence)).collect();
        if listed.len() < manifest.operations.len() {
            return Err("law 22: precision: an operation has two lines".into());
        }
        if !manifest.unread_clusters.is_empty() {
            return Ok(());
        }
        let (winner, unread) = (&self.oracle.winner, manifest.unread_entries);
        let mut unlisted = vec![];
        for entry in lost.iter().filter(|entry| !winner.dismissed.contains(&entry.chain)) {
            if entry.operations.iter().any(|op| winner.has_done(op.request)) {
                self.report.events.insert("operation repeated");
            }
            let missing = entry.operations.iter().find(|op| !winner.has_done(op.request) && !listed.contains(&op.request));
            unlisted.extend(missing.map(|op| format!("{op} of {entry}")));
        }
        if unread < unlisted.len() as u64 {
            return Err(format!("law 22: recall: {unread} entries are unread, and no line has {}", unlisted.join(", ")).into());
        }
        Ok(())
    }
}

fn event_of(lost: &Operation) -> &'static str {
    match lost.verb {
        Verb::Create => "lost create",
        Verb::Mkdir => "lost mkdir",
        Verb::Rename => "lost rename",
        Verb::Whiteout => "lost whiteout",
        Verb::Link => "lost first name",
        Verb::SetFlags => "lost flags",
        Verb::Clone => "lost clone",
        Verb::Unlink => "lost unlink",
        Verb::Truncate => "lost truncate",
        Verb::SetXattr => "lost attribute",
        _ if lost.is_append => "lost append",
        _ => "lost write",
    }
}
