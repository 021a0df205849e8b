//! Runs one transfer: the source freezes, the target stages, and zone 0 decides. Any failure aborts it.

use super::Found;
use crate::zones::answers::refused;
use crate::zones::errand::{Done, Errand};
use crate::zones::link::unexpected;
use crate::zones::messages::{Answer, Request};
use farshore_meta::{MAX_CARGO_BYTES, Place, Prepared};
use farshore_types::Ino;
use farshore_types::zone::{MoveChange, Obstacle, Purpose, Transfer, ZoneChange, ZoneId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The pauses in milliseconds after which a source is asked again while it recalls leases. All other transfers wait meanwhile.
const RECALL_PAUSES: [u64; 7] = [5, 10, 20, 40, 80, 160, 320];
/// An inode counts as purged if its forwards lead through one zone so often.
const ROUNDS_MAX: u32 = 4;

/// The outcome of a transfer whose cargo has met an obstacle. A lasting one is blamed on no directory if there are several.
fn held_up(directories: &[Ino], obstacle: Obstacle) -> Prepared {
    let blamed = directories.iter().filter(|_| obstacle.is_passing() || directories.len() == 1);
    Prepared { obstacles: blamed.map(|ino| (*ino, obstacle)).collect(), ..Prepared::default() }
}

impl Errand {
    /// Follows the forwards from a zone on. `None` unless the inode exists within the directory `root`.
    pub(in crate::zones) async fn locate(&self, mut zone: ZoneId, ino: Ino, root: Ino) -> Done<Option<Found>> {
        let mut rounds = BTreeMap::new();
        while zone.0 < self.header.zone_count() && *rounds.entry(zone).and_modify(|count| *count += 1).or_insert(0) < ROUNDS_MAX {
            match self.ask(zone, Request::Place { ino, root }).await? {
                Answer::Place(Place::Here { member, names }) => return Ok(Some(Found { zone, member, names })),
                Answer::Place(Place::Elsewhere(next)) => zone = next,
                Answer::Place(Place::Nowhere) => break,
                other => return Err(unexpected(&other)),
            }
        }
        Ok(None)
    }

    pub(in crate::zones) async fn decide(&self, change: MoveChange) -> Done {
        self.commit(ZoneId::FIRST, ZoneChange::Move(change)).await
    }

    /// The caller has the turn.
    pub(super) async fn begin(&self, from: ZoneId, to: ZoneId) -> Done<Transfer> {
        let number = self.read(farshore_meta::last_transfer)?.map_or(1, |(last, _)| last.number + 1);
        let transfer = Transfer { number, from, to };
        self.decide(MoveChange::Begin(transfer)).await.map(|()| transfer)
    }

    /// Transfers some of these directories. The result's members have moved. The caller has the turn.
    pub(super) async fn transfer(&self, way: (ZoneId, ZoneId), purpose: Purpose, mut directories: &[Ino]) -> Done<Prepared> {
        loop {
            let prepared = self.transfer_once(way, purpose, directories).await?;
            if directories.len() < 2 || !prepared.waybill.members.is_empty() || !prepared.obstacles.is_empty() {
                return Ok(prepared);
            }
            directories = &directories[..directories.len() / 2];
        }
    }

    async fn transfer_once(&self, (from, to): (ZoneId, ZoneId), purpose: Purpose, directories: &[Ino]) -> Done<Prepared> {
        let transfer @ Transfer { number, .. } = self.begin(from, to).await?;
        let mut outcome = self.prepare(transfer, purpose, directories).await;
        if let Some(Prepared { waybill, .. }) = outcome.as_ref().ok().filter(|prepared| !prepared.waybill.members.is_empty()) {
            match self.decide(MoveChange::Commit { number, purpose, waybill: waybill.clone() }).await {
                Ok(()) => return outcome,
                Err(error) => outcome = Err(error),
            }
        }
        // If this fails too, the next round of errands finds the transfer open.
        let _ = self.decide(MoveChange::Abort { number }).await;
        outcome
    }

    async fn prepare(&self, transfer: Transfer, purpose: Purpose, directories: &[Ino]) -> Done<Prepared> {
        let Transfer { number, from, .. } = transfer;
        let prepared =
            self.freeze(from, number, MoveChange::Freeze { number, purpose, directories: directories.to_vec() }).await?;
        Ok(self.stage(transfer, &prepared).await?.map_or(prepared, |obstacle| held_up(directories, obstacle)))
    }

    /// Repeats a step while its zone recalls leases.
    pub(super) async fn freeze(&self, zone: ZoneId, number: u64, change: MoveChange) -> Done<Prepared> {
        let freeze = || self.step(zone, number, change.clone());
        let mut prepared = freeze().await?;
        for pause in RECALL_PAUSES {
            if prepared.waybill.members.is_empty() && prepared.obstacles.iter().any(|(_, why)| *why == Obstacle::Leased) {
                self.log.link.host.sleep(Duration::from_millis(pause)).await;
                prepared = freeze().await?;
            }
        }
        Ok(prepared)
    }

    /// Brings what the source has frozen to the target.
    pub(super) async fn stage(&self, Transfer { number, from, to }: Transfer, prepared: &Prepared) -> Done<Option<Obstacle>> {
        let (mut next, mut page) = (prepared.waybill.members.first().map(|first| (*first, Vec::new())), 0);
        while let Some(cursor) = next {
            let cargo = match self.ask(from, Request::Cargo { number, from: cursor }).await? {
                Answer::Cargo(Some(cargo)) => cargo,
                Answer::Cargo(None) => return Ok(Some(Obstacle::TooLarge)),
                other => return Err(unexpected(&other)),
            };
            let staged = self.step(to, number, MoveChange::Stage { number, page, cargo: cargo.bytes }).await?;
            if let Some((_, obstacle)) = staged.obstacles.first() {
                return Ok(Some(*obstacle));
            }
            (next, page) = (cargo.next, page + 1);
        }
        Ok(None)
    }

    pub(super) async fn step(&self, zone: ZoneId, number: u64, change: MoveChange) -> Done<Prepared> {
        match self.ask(zone, Request::Step { number, change }).await? {
            Answer::Prepared(prepared) => Ok(*prepared),
            other => Err(unexpected(&other)),
        }
    }
}

/// The other side of these requests.
impl Errand {
    pub(in crate::zones) async fn serve_step(&self, number: u64, change: MoveChange) -> Done<Answer> {
        let is_done = self.commit_here(ZoneChange::Move(change)).await?;
        let prepared = self.read(|kv| farshore_meta::prepared(kv, number))?.filter(|_| is_done);
        let prepared = prepared.ok_or_else(|| refused("the transfer was aborted"))?;
        if !prepared.waybill.members.is_empty() {
            crate::serve::ingress::end_promises_for(&self.log.link, self.read(farshore_meta::frozen_directories)?).await?;
        }
        Ok(Answer::Prepared(Box::new(prepared)))
    }

    pub(in crate::zones) async fn serve_cargo(&self, number: u64, from: &farshore_meta::CargoCursor) -> Done<Answer> {
        let page = self.read_proven(|kv| {
            let floor = farshore_syncer::lowest_floor(kv, &self.header.lineage, &crate::machine::role::roster(kv)?)?;
            farshore_meta::cargo_page(kv, number, from, floor.min(crate::replicate::sources::deletion_limit(kv)?))
        });
        let page = page.await?.ok_or_else(|| refused("the transfer was aborted"))?;
        Ok(Answer::Cargo(Some(page).filter(|page| page.bytes.len() <= MAX_CARGO_BYTES)))
    }
}
