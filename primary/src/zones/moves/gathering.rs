//! Lets whole trees meet the two directories of their rename, because no rename takes a junction past an anchor (law 43).
//!
//! All that changes its zone is a visitor, and gets its new anchors with the transfer that takes it home.

use super::meetings::Refusal;
use crate::zones::errand::{Done, Errand};
use farshore_meta::Prepared;
use farshore_types::zone::{Obstacle, Purpose, ZoneId};
use farshore_types::{ErrorKind, Ino};
use std::collections::VecDeque;

/// Most transfers of the trees to one zone, and most directories in each. All other meetings wait meanwhile.
const TRANSFERS_MAX: usize = 32;
const ASKED_MAX: usize = 32;
/// No further transfer begins after so many inodes have come.
const INODES_MAX: u64 = 16_384;

impl Errand {
    /// Tries the zone of the first tree first, so that a large tree stays where it is. The caller has the turn.
    pub(super) async fn gather(&self, parents: [Ino; 2], trees: &[Ino], root: Ino) -> Done<Result<ZoneId, Refusal>> {
        let mut hosts = Vec::new();
        for ino in trees.iter().chain(&parents) {
            let Some(found) = self.locate(ZoneId::FIRST, *ino, root).await? else { return Ok(Err(ErrorKind::Stale)) };
            if !hosts.contains(&found.zone) {
                hosts.push(found.zone);
            }
        }
        for host in hosts {
            match self.gather_in(host, parents, trees, root).await? {
                Err(ErrorKind::Unsupported) => {}
                done => return Ok(done.map(|()| host)),
            }
        }
        Ok(Err(ErrorKind::Unsupported))
    }

    async fn gather_in(&self, host: ZoneId, parents: [Ino; 2], trees: &[Ino], root: Ino) -> Done<Result<(), Refusal>> {
        let mut open = VecDeque::new();
        for &ino in parents.iter().chain(trees) {
            let Some(found) = self.locate(ZoneId::FIRST, ino, root).await? else { return Ok(Err(ErrorKind::Stale)) };
            if trees.contains(&ino) {
                open.push_back((ino, found.zone));
            } else if found.zone != host
                && let Err(refusal) = self.invite((found.zone, host), &[ino]).await?
            {
                return Ok(Err(refusal));
            }
        }
        self.gather_trees(host, open).await
    }

    async fn gather_trees(&self, host: ZoneId, mut open: VecDeque<(Ino, ZoneId)>) -> Done<Result<(), Refusal>> {
        let (mut transfers, mut inodes) = (0..TRANSFERS_MAX, 0);
        while let Some(&(first, from)) = open.front() {
            if from == host {
                open.pop_front();
                self.look_below((first, host), host, &mut open).await?;
                continue;
            }
            let asked = Vec::from_iter(open.iter().filter(|(_, zone)| *zone == from).map(|(ino, _)| *ino).take(ASKED_MAX));
            if transfers.next().is_none() || inodes >= INODES_MAX {
                return Ok(Err(ErrorKind::Unsupported));
            }
            let Prepared { waybill, left, obstacles } = match self.invite((from, host), &asked).await? {
                Ok(prepared) => prepared,
                Err(refusal) => return Ok(Err(refusal)),
            };
            inodes += waybill.inodes;
            let come = Vec::from_iter(open.iter().map(|(ino, _)| (*ino, host)).filter(|(ino, _)| waybill.members.contains(ino)));
            open.retain(|(ino, _)| !waybill.members.contains(ino) && !obstacles.contains(&(*ino, Obstacle::Gone)));
            // Hard links may have brought directories from outside the trees, whose subdirectories must stay.
            open.extend(if come.len() == waybill.members.len() { left } else { come });
        }
        Ok(Ok(()))
    }

    /// Lets some of these directories visit a zone. One that is gone is no reason to refuse, and a silent zone is not waited for.
    async fn invite(&self, (from, host): (ZoneId, ZoneId), directories: &[Ino]) -> Done<Result<Prepared, Refusal>> {
        let link = &self.log.link;
        if link.observations.zones.zones_unless(&self.header, link.host.boot_us(), |_| true).contains(&from) {
            return Ok(Err(ErrorKind::Unsupported));
        }
        let prepared = self.transfer((from, host), Purpose::Visit, directories).await?;
        let obstacles = prepared.obstacles.iter().map(|(_, why)| *why).filter(|why| *why != Obstacle::Gone);
        Ok(match obstacles.map(Obstacle::is_passing).min() {
            Some(false) => Err(ErrorKind::Unsupported),
            Some(true) if prepared.waybill.members.is_empty() => Err(ErrorKind::Busy),
            _ => Ok(prepared),
        })
    }
}
