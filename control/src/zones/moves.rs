//! Moves a tree to a zone. Zone 0's leader does the work, so a move goes on without its caller.

use super::paths::{AskZone, PathNames, Primary};
use crate::progress::Unit;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::name::{printable, text};
use farshore_types::zone::{Move, MoveEnd, Weight, ZoneId};
use farshore_types::{Ino, counted};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::unexpected;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

pub(super) const POLL: Duration = Duration::from_millis(100);
/// How long a command usually waits for a move or a plan.
pub(super) const WITHIN: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MoveState {
    /// An earlier move is running.
    Queued,
    Running,
    Done,
    Cancelled,
}

/// A move of a tree to a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ZoneMove {
    pub number: u64,
    pub path: String,
    pub zone: u16,
    pub state: MoveState,
    /// The zone that the balancer relieves by this move; `None` for the move of an operator.
    pub relieves: Option<u16>,
    /// How many have changed their zone so far.
    pub inodes: u64,
    /// Why a running move makes no progress.
    pub delay: Option<String>,
    /// The first directories of the tree that a finished move has left in other zones, and how many more there are.
    pub stayed: Vec<StayedDirectory>,
    pub more_stayed: u64,
}

/// Its files have stayed with it, but its subdirectories need not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StayedDirectory {
    pub path: String,
    pub zone: u16,
    pub reason: String,
}

/// What zone 0 says about its last moves.
pub(super) struct Queue {
    moves: Vec<Move>,
    delay: Option<String>,
    pub is_balancing: bool,
    pub weights: Vec<Option<Weight>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Moving {
    pub pins: bool,
    pub waits: bool,
}

impl Deployment {
    /// Moves the directory at a path, and all below it, to a zone, and pins it. With `waits`, it returns when the move has ended.
    #[boxed]
    pub async fn move_tree(&self, volume: Option<&str>, path: &[u8], zone: u16, waits: bool) -> Result<ZoneMove, Error> {
        let (zones, to) = (self.zones_for_moves(volume).await?, ZoneId(zone));
        if usize::from(zone) >= zones.len() {
            return Err(Error::refused(
                format!("the volume's last zone is {}", zones.len() - 1),
                "`farshore zone add` adds zones",
            ));
        }
        let directory = zones[0].directory_at(path).await?;
        self.move_directory(&zones, (directory, to), Moving { pins: true, waits }).await
    }

    pub(crate) async fn move_directory(
        &self,
        zones: &[Deployment],
        (directory, to): (Ino, ZoneId),
        Moving { pins, waits }: Moving,
    ) -> Result<ZoneMove, Error> {
        let is_mine = |known: &&Move| (known.directory, known.to) == (directory, to);
        let wait = self.context.wait("the move, which goes on without this command", self.context.limit(WITHIN));
        let (task, mut number) = (self.context.task(format!("inodes moved to zone {to}"), Unit::Steps, None), None);
        loop {
            let call = if number.is_some() { AdminCall::Moves } else { AdminCall::Move { directory, to, pins } };
            let queue = Queue::ask(&Primary(zones), call).await?;
            let mine = queue.moves.iter().filter(is_mine).rfind(|known| number.is_none_or(|number| known.number == number));
            // A failover may have lost the request, which is then made again.
            number = mine.map(|known| known.number);
            if let Some(mine) = mine.filter(|mine| mine.end.is_some() || !waits) {
                return Ok(queue.describe(mine, &mut PathNames::new(&zones[0])).await);
            }
            let inodes = mine.map_or(0, |mine| mine.inodes);
            task.set_position(inodes);
            let why = mine
                .and_then(|mine| queue.delay_of(mine))
                .map_or_else(|| format!("{} moved", counted(inodes, "inode")), str::to_owned);
            wait.pause(why, POLL).await?;
        }
    }

    /// Ends the moves of a directory where they are, and returns the last of them. What has moved stays in its new zone.
    #[boxed]
    pub async fn cancel_move(&self, volume: Option<&str>, path: &[u8]) -> Result<ZoneMove, Error> {
        let (zones, mut last) = (self.zones_for_moves(volume).await?, None);
        let directory = zones[0].directory_at(path).await?;
        let mut queue = Queue::ask(&Primary(&zones), AdminCall::Moves).await?;
        while let Some(number) = queue.moves.iter().find(|it| it.directory == directory && it.end.is_none()).map(|it| it.number) {
            (queue, last) = (Queue::ask(&Primary(&zones), AdminCall::MoveCancel { number }).await?, Some(number));
        }
        match queue.moves.iter().find(|known| Some(known.number) == last) {
            Some(ended) => Ok(queue.describe(ended, &mut PathNames::new(&zones[0])).await),
            None => Err(Error::refused("no move of this directory is under way", "`farshore zone list` shows the moves")),
        }
    }

    pub(super) async fn zones_for_moves(&self, volume: Option<&str>) -> Result<Vec<Deployment>, Error> {
        let zones = Some(self.for_volume(volume)?.zones().await?).filter(|zones| zones.len() > 1);
        zones.ok_or_else(|| Error::refused("the volume has only one zone", "`farshore zone add` adds zones"))
    }
}

impl Queue {
    pub(super) async fn ask(cluster: &dyn AskZone, call: AdminCall) -> Result<Queue, Error> {
        match cluster.ask_zone(ZoneId::FIRST, call).await? {
            AdminAnswer::Moves { moves, delay, is_balancing, weights } => Ok(Queue { moves, delay, is_balancing, weights }),
            other => Err(unexpected(&other).into()),
        }
    }

    fn is_running(&self, asked: &Move) -> bool {
        self.moves.iter().find(|known| known.end.is_none()) == Some(asked)
    }

    fn delay_of(&self, unfinished: &Move) -> Option<&str> {
        if self.is_running(unfinished) {
            self.delay.as_deref()
        } else {
            Some("an earlier move is running; see `farshore zone list`")
        }
    }

    pub(super) async fn unfinished(&self, names: &mut PathNames) -> Vec<ZoneMove> {
        let mut all = Vec::new();
        for known in self.moves.iter().filter(|known| known.end.is_none()) {
            all.push(self.describe(known, names).await);
        }
        all
    }

    async fn describe(&self, known: &Move, names: &mut PathNames) -> ZoneMove {
        let (state, left, more_stayed) = match &known.end {
            Some(MoveEnd::Done { stayed, more }) => (MoveState::Done, &stayed[..], *more),
            Some(MoveEnd::Cancelled) => (MoveState::Cancelled, &[][..], 0),
            None => (if self.is_running(known) { MoveState::Running } else { MoveState::Queued }, &[][..], 0),
        };
        let mut stayed = Vec::new();
        for (ino, zone, obstacle) in left {
            stayed.push(StayedDirectory { path: path_of(*ino, names).await, zone: zone.0, reason: obstacle.to_string() });
        }
        let (path, delay) = (path_of(known.directory, names).await, self.delay.clone().filter(|_| state == MoveState::Running));
        ZoneMove {
            number: known.number,
            path,
            zone: known.to.0,
            state,
            relieves: known.from.map(|zone| zone.0),
            inodes: known.inodes,
            delay,
            stayed,
            more_stayed,
        }
    }
}

pub(super) async fn path_of(ino: Ino, names: &mut PathNames) -> String {
    text(&names.of_inode(ino).await)
}

impl fmt::Display for ZoneMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, zone, inodes) = (printable(&self.path), self.zone, counted(self.inodes, "inode"));
        match self.state {
            MoveState::Queued => writeln!(f, "{path} will move to zone {zone}"),
            MoveState::Running => writeln!(f, "{path} is moving to zone {zone}: {inodes} so far"),
            MoveState::Cancelled => writeln!(f, "the move of {path} to zone {zone} is cancelled after {inodes}"),
            MoveState::Done if self.stayed.is_empty() => writeln!(f, "{path} is in zone {zone}: {inodes} moved"),
            MoveState::Done => writeln!(f, "not all of {path} is in zone {zone}: {inodes} moved"),
        }?;
        self.relieves
            .iter()
            .filter(|_| self.state == MoveState::Running)
            .try_for_each(|zone| writeln!(f, "  the balancer relieves zone {zone}"))?;
        self.delay.iter().try_for_each(|why| writeln!(f, "  it waits: {why}"))?;
        for StayedDirectory { path, zone, reason } in &self.stayed {
            writeln!(f, "  {} stays in zone {zone}, because {reason}", printable(path))?;
        }
        if self.more_stayed > 0 { writeln!(f, "  and {} more", self.more_stayed) } else { Ok(()) }
    }
}
