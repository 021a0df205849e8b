//! Applies the log of a node of the release to a translated state, with today's state machine at version 1.
//!
//! Each entry keeps its index, and the chain goes on over its original bytes. Version 1 changes files as the release did. The few
//! requests that it would treat differently are rewritten first, in [`Replayer::batch`].

#[cfg(test)]
mod tests;

use crate::entry::{self, Body, Proposal, Run, decode};
use crate::node::{Base, OldNode};
use crate::packed::{self, has};
use crate::rows::{self, Extras};
use crate::{Deployment, Error, finish, layout, verify};
use farshore_meta::kv::{KvRead, KvWrite, Lmdb, Space, Store};
use farshore_meta::{Applied, Event, Header, Stamped};
use farshore_primary::local::{self, RaftApplied};
use farshore_primary::raft::types::{EntryPayload, LogId, Membership};
use farshore_syncer::LocalTxn;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{
    Control, ControlTime, Ino, LogTime, MACHINE_VERSION, NodeKind, Op, Query, QueryReply, Sequence, SessionRequest, SharedBody,
    SharedEntry,
};
use std::path::PathBuf;

/// The version of the release's state machine that introduced leases on directories.
const LEASES_VERSION: u32 = 11;
/// The release let a session take a lease only so many microseconds after its first recall.
const RECALL_US: u64 = 1_000_000;
/// An entry that takes an index and changes nothing else.
const NOTHING: Control = Control::Tick(ControlTime(0));

/// The state of a cluster after the last entry of one node's log.
pub struct Replayed {
    pub store: Lmdb,
    pub membership: Membership,
    /// Where the replay began.
    pub source: PathBuf,
    pub entries: u64,
}

impl Replayed {
    pub fn has_volume(&self) -> Result<bool, Error> {
        Ok(farshore_meta::header(&*self.store.read()?)?.lineage.head().is_some())
    }

    /// Fails if this mirror has an entry that the primary lacks.
    pub fn check_behind(&self, region: &str, primary: &Header) -> Result<(), Error> {
        let own = farshore_meta::header(&*self.store.read()?)?;
        if own.index < primary.index || (own.index, own.chain) == (primary.index, primary.chain) {
            return Ok(());
        }
        let (own, primary) = (own.index, primary.index);
        Err(Error::Unreadable(format!("the mirror {region} has entry {own}, which the primary lacks: its log ends at {primary}")))
    }
}

/// Translates `base`, verifies the result, and applies the rest of the node's log.
pub fn run(deployment: &Deployment, region: &RegionSpec, node: &OldNode, base: &Base) -> Result<Replayed, Error> {
    let store = layout::empty_store(&deployment.scratch.join(&region.name))?;
    // No region has a dot in its name.
    let old = base.load(&deployment.scratch.join("original.rows"))?;
    let (RaftApplied { log_id: mut applied, membership }, extras) = translate(&old, &store, deployment.topology, node)?;
    let mut replayer = Replayer { topology: deployment.topology, region, extras };
    let mut replayed =
        Replayed { store, membership: membership.membership().clone(), source: base.path().to_owned(), entries: 0 };
    let next = |applied: Option<LogId>| applied.map_or(0, |id| id.index + 1);
    while applied < node.last {
        let entries = node.entries(next(applied))?;
        if entries.is_empty() {
            return Err(Error::Unreadable(format!("the log does not go on with entry {}", next(applied))));
        }
        let mut kv = replayed.store.write()?;
        for entry in entries {
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(membership) => replayed.membership = membership,
                EntryPayload::Normal(payload) => replayer.proposal(&mut *kv, &payload.0).map_err(|error| match error {
                    Error::Unreadable(why) => Error::Unreadable(format!("entry {} of the log: {why}", entry.log_id.index)),
                    error => error,
                })?,
            }
            applied = Some(entry.log_id);
            replayed.entries += 1;
        }
        kv.clear(Space::Undo)?;
        kv.commit()?;
    }
    Ok(replayed)
}

fn translate(old: &Lmdb, new: &Lmdb, topology: &Topology, node: &OldNode) -> Result<(RaftApplied, Extras), Error> {
    let old = old.read_through()?;
    let applied = local::applied(&*old)?;
    if let Some(id) = applied.log_id
        && node.entries(id.index)?.first().is_some_and(|entry| entry.log_id != id)
    {
        return Err(Error::Unreadable("its last entry is not the one in the log".to_owned()));
    }
    if local::diverged(&*old)?.is_some() {
        return Err(Error::Unreadable("the mirror has diverged from its primary".to_owned()));
    }
    let mut kv = new.replace()?;
    let extras = rows::translate(&*old, &mut *kv, topology)?;
    kv.commit()?;
    verify::compare(&*old, &*new.read()?)?;
    Ok((applied, extras))
}

/// Applies a shared entry and updates the ledger. `None` if the entry is refused, and so takes no index.
pub fn apply(kv: &mut dyn KvWrite, entry: &SharedEntry, canonical: &[u8]) -> Result<Option<Applied>, Error> {
    let header = farshore_meta::header(kv)?;
    if farshore_meta::admissible(&header, entry).is_err() {
        return Ok(None);
    }
    let index = header.index.next();
    let chain = farshore_changelog::extend(&header.chain, index, canonical);
    let applied = farshore_meta::apply_shared(kv, &Stamped { index, chain, entry, known: MACHINE_VERSION })?;
    farshore_syncer::apply_changes(&mut LocalTxn::new(kv), &applied.changes, index)?;
    Ok(Some(applied))
}

struct Replayer<'a> {
    topology: &'a Topology,
    region: &'a RegionSpec,
    extras: Extras,
}

fn foreign() -> Error {
    Error::Unreadable("that release has no such entry".to_owned())
}

impl Replayer<'_> {
    fn proposal(&mut self, kv: &mut dyn KvWrite, payload: &[u8]) -> Result<(), Error> {
        let header = farshore_meta::header(kv)?;
        match Proposal::decode(payload).ok_or_else(foreign)? {
            Proposal::Shared(canonical) => self.shared(kv, &header, canonical)?,
            Proposal::Mirrored { index, previous, canonical } if (index, previous) == (header.index.next(), header.chain) => {
                self.shared(kv, &header, canonical)?;
            }
            // The judge has refused this entry as a duplicate or a gap.
            Proposal::Mirrored { .. } | Proposal::Ignored => {}
            Proposal::Home(volume) => finish::set_home(kv, self.region, &volume.convert(self.topology)?)?,
            Proposal::Local(op) => {
                drop(farshore_syncer::apply_local(&mut LocalTxn::new(kv), &op, header.index, &header.lineage)?)
            }
            Proposal::Discontinuity => return Err(Error::Unreadable("it replaces or gives up the state".to_owned())),
        }
        Ok(())
    }

    fn shared(&mut self, kv: &mut dyn KvWrite, header: &Header, canonical: &[u8]) -> Result<(), Error> {
        let entry::SharedEntry { epoch, time, body } = decode(canonical).ok_or_else(foreign)?;
        let now = time.max(header.time);
        let body = match body {
            Body::Batch(runs) => self.batch(kv, runs, now)?,
            Body::Control(control) => SharedBody::Control(self.control(kv, control)?),
        };
        let applied = apply(kv, &SharedEntry { epoch, time, body }, canonical)?;
        for event in applied.iter().flat_map(|applied| &applied.changes.events) {
            if let Event::Recalled { directory, .. } = event {
                self.extras.recalled.entry(*directory).or_insert(now);
            }
        }
        Ok(())
    }

    fn control(&mut self, kv: &mut dyn KvWrite, control: entry::Control) -> Result<Control, Error> {
        Ok(match control {
            entry::Control::Format(volume) => {
                let volume = volume.convert(self.topology)?;
                finish::set_home(kv, self.region, &volume)?;
                Control::Format(volume)
            }
            entry::Control::Start(epoch, slot) => Control::Start { epoch: epoch.into(), slot },
            entry::Control::Version(version) => {
                self.extras.version = self.extras.version.max(version);
                NOTHING
            }
            entry::Control::Tick(time) => Control::Tick(time),
            entry::Control::OpenSession(session, info) => Control::OpenSession { session, info },
            entry::Control::CloseSession(session) | entry::Control::Expire(session) => Control::CloseSession { session },
            entry::Control::Purge(inos) => Control::Purge { inos },
            entry::Control::RosterAdd(cluster) => Control::RosterAdd { cluster },
            entry::Control::RosterRemove(cluster) => Control::RosterRemove { cluster },
            entry::Control::RosterNeedsSnapshot(cluster, needs) => Control::RosterNeedsSnapshot { cluster, needs },
            entry::Control::ReplaceBucket => return Err(foreign()),
        })
    }

    fn batch(&self, kv: &mut dyn KvWrite, runs: Vec<Run>, now: LogTime) -> Result<SharedBody, Error> {
        let mut requests = Vec::new();
        for Run { session, sequence, acknowledged, ops } in runs {
            let high = farshore_meta::session(kv, session)?.map(|record| record.high);
            for (offset, mut op) in (0..).zip(ops) {
                let sequence = Sequence(sequence.0.wrapping_add(offset));
                // A repeated request changes nothing, and the kept reply that it would read was not translated.
                if Some(sequence) <= high {
                    continue;
                }
                match &mut op {
                    Op::MakeAs { .. } | Op::AllocInos { .. } if self.extras.version < LEASES_VERSION => {
                        // The release refused these at first. This operation fails too, and also uses its sequence up.
                        op = Op::AllocSlices { count: 0 };
                    }
                    Op::Recall { dir, name, take: take @ true } => *take = self.may_take(kv, *dir, name, now)?,
                    _ => {}
                }
                requests.push(SessionRequest { session, sequence, acknowledged, at: None, op: op.into() });
            }
        }
        Ok(if requests.is_empty() { SharedBody::Control(NOTHING) } else { SharedBody::Batch(requests) })
    }

    /// Whether the release let this recall take one of its two leases. Version 1 takes every lease that is marked as recalled, so the
    /// mark stays only on those whose time has run out.
    fn may_take(&self, kv: &mut dyn KvWrite, dir: Ino, name: &[u8], now: LogTime) -> Result<bool, Error> {
        let mut takes = false;
        for ino in [Some(dir), lookup(kv, dir, name)?].into_iter().flatten() {
            let Some(since) = self.extras.recalled.get(&ino) else { continue };
            let is_over = now.0.saturating_sub(since.0) >= RECALL_US;
            takes |= is_over;
            let key = packed::inode_key(ino.0);
            let mut row = kv.get(Space::Shared, &key)?.unwrap_or_default().to_vec();
            if let [first, flags, ..] = &mut row[..]
                && packed::kind(*first) == Some(NodeKind::Directory)
                && *flags & has::LEASE != 0
                && (*flags & has::RECALLED != 0) != is_over
            {
                *flags ^= has::RECALLED;
                kv.put(Space::Shared, &key, &row)?;
                rows::seal(kv)?;
            }
        }
        Ok(takes)
    }
}

fn lookup(kv: &dyn KvRead, parent: Ino, name: &[u8]) -> Result<Option<Ino>, Error> {
    let found = farshore_meta::query(kv, &Query::Lookup { parent, name: name.to_vec() })?;
    Ok(if let Ok(QueryReply::Attr(attr)) = found { Some(attr.ino) } else { None })
}
