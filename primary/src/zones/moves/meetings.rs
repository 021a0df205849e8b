//! Brings two inodes into one zone, so that a client's ordinary request can rename, link or clone between them.

use super::Found;
use crate::Node;
use crate::zones::errand::{Done, Errand};
use crate::zones::link::unexpected;
use crate::zones::messages::{Answer, Request};
use farshore_types::zone::{Meeting, MeetingKind, MoveChange, Obstacle, Purpose, ZoneId};
use farshore_types::{ErrorKind, Ino, Locked};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{MutexGuard, Notify};

/// How long a client may take for its request. All other transfers wait meanwhile.
const STAY: Duration = Duration::from_secs(1);
/// Most meetings that wait for their turn (law 27). Further ones are answered with `Busy`, and their clients ask again.
const WAITING_MAX: usize = 4096;
/// Most names of a small directory. The visit of a larger one takes longer than dozens of carries.
const SMALL_MAX: usize = 4096;

/// Why no meeting has come about.
pub(super) type Refusal = ErrorKind;

impl Node {
    /// Takes a request that has come on a connection of a client with the directory `root`. `answer` gets the zone of the meeting.
    pub(crate) fn meet(
        self: &Arc<Self>,
        (connection, root): (u64, Ino),
        meeting: Meeting,
        answer: impl FnOnce(Result<Option<ZoneId>, Refusal>) + Send + 'static,
    ) {
        let mut all = self.observations.zones.mover.meetings.locked();
        match meeting {
            Meeting::Leave { id } => {
                all.get(&(connection, id)).inspect(|left| left.notify_one());
                answer(Ok(None));
            }
            // A client repeats all its queries when any request is put off.
            Meeting::Arrange { id, .. } if all.contains_key(&(connection, id)) => {}
            Meeting::Arrange { .. } if all.len() >= WAITING_MAX => answer(Err(ErrorKind::Busy)),
            Meeting::Arrange { id, inos, kind } => {
                let (node, left) = (self.clone(), all.entry((connection, id)).or_default().clone());
                self.host.spawn(async move { node.hold_meeting((connection, id), (inos, root, kind), &left, answer).await });
            }
        }
    }

    async fn hold_meeting(
        &self,
        key: (u64, u64),
        (inos, root, kind): ([Ino; 2], Ino, MeetingKind),
        left: &Notify,
        answer: impl FnOnce(Result<Option<ZoneId>, Refusal>),
    ) {
        let zones = &self.observations.zones;
        let arranged = async {
            self.host.sleep(self.junction_delay(self.check_writing()?)?).await;
            Errand::new(self.shared_log.clone())?.arrange(&zones.mover.turn, inos, root, kind).await
        };
        match arranged.await.inspect_err(|error| tracing::debug!(%error, "a meeting has failed, and its client asks again")) {
            Ok(Ok((zone, _turn))) => {
                answer(Ok(Some(zone)));
                self.host.timeout(STAY, left.notified()).await;
                zones.mover.meetings.locked().remove(&key);
            }
            failed => {
                zones.mover.meetings.locked().remove(&key);
                answer(Err(failed.ok().and_then(Result::err).unwrap_or(ErrorKind::Busy)));
            }
        }
        // That ends a permit.
        zones.wake.notify_one();
    }
}

impl Errand {
    async fn arrange<'t>(
        &self,
        turn: &'t tokio::sync::Mutex<()>,
        inos: [Ino; 2],
        root: Ino,
        kind: MeetingKind,
    ) -> Done<Result<(ZoneId, MutexGuard<'t, ()>), Refusal>> {
        let locate = |zones: [ZoneId; 2]| {
            futures::future::try_join(self.locate(zones[0], inos[0], root), self.locate(zones[1], inos[1], root))
        };
        // A meeting that needs a dead zone fails here, and takes nobody's turn.
        let (first, second) = locate([ZoneId::FIRST; 2]).await?;
        let turn = turn.lock().await;
        if let MeetingKind::WithTrees(tree, other) = kind {
            let trees = Vec::from_iter([tree].into_iter().chain(other));
            return Ok(self.gather(inos, &trees, root).await?.map(|zone| (zone, turn)));
        }
        let (Some(first), Some(second)) = locate([first, second].map(|found| found.map_or(ZoneId::FIRST, |it| it.zone))).await?
        else {
            return Ok(Err(ErrorKind::Stale));
        };
        let met = self.bring_together(first, second, kind).await?;
        // A file may have left its directory just before that was frozen.
        if let Ok(zone) = met
            && [first.member, second.member] != inos
        {
            let found: [_; 2] = locate([zone; 2]).await?.into();
            if found.iter().any(|found| found.is_none_or(|found| found.zone != zone)) {
                return Ok(Err(ErrorKind::Busy));
            }
        }
        if let (Ok(zone), MeetingKind::WithPermit) = (met, kind) {
            self.permit(zone, inos).await?;
        }
        Ok(met.map(|zone| (zone, turn)))
    }

    /// The smaller directory is the guest, if it can be.
    async fn bring_together(&self, first: Found, second: Found, kind: MeetingKind) -> Done<Result<ZoneId, Refusal>> {
        if first.zone == second.zone {
            return Ok(Ok(first.zone));
        }
        let mut ways =
            Vec::from_iter([(second, first)].into_iter().chain((kind != MeetingKind::AtFirst).then_some((first, second))));
        ways.retain(|(guest, _)| kind != MeetingKind::IfSmall || guest.names <= SMALL_MAX);
        ways.sort_by_key(|(guest, _)| guest.names);
        let mut refusal = ErrorKind::Unsupported;
        for (guest, host) in ways {
            let prepared = self.transfer((guest.zone, host.zone), Purpose::Visit, &[guest.member]).await?;
            match prepared.obstacles.first() {
                None => return Ok(Ok(host.zone)),
                // Under the turn nothing leaves its zone, so it was removed.
                Some((_, Obstacle::Gone)) => return Ok(Err(ErrorKind::NotFound)),
                Some((_, obstacle)) if obstacle.is_passing() => refusal = ErrorKind::Busy,
                Some(_) => {}
            }
        }
        Ok(Err(refusal))
    }

    /// Tells a zone which tops lie above two of its directories. That stays true until the next transfer or permit, and either ends this one.
    async fn permit(&self, zone: ZoneId, directories: [Ino; 2]) -> Done {
        let (number, mut ways) = (self.begin(zone, zone).await?.number, Vec::new());
        for directory in directories {
            ways.push(self.tops_above(directory, zone).await?.into_iter().map(|(top, _)| top).collect());
        }
        self.step(zone, number, MoveChange::Permit { number, ways }).await.map(drop)
    }

    /// The tops at and above a directory of a zone, each with the zone of its junction.
    pub(in crate::zones) async fn tops_above(&self, directory: Ino, zone: ZoneId) -> Done<Vec<(Ino, ZoneId)>> {
        let (mut tops, mut next) = (Vec::new(), Some((directory, zone)));
        while let Some((ino, zone)) = next {
            next = match self.ask(zone, Request::TopAbove(ino)).await? {
                // Only a caller without the turn can meet a top twice. That of a deposed leader does not count, and its permit is refused.
                Answer::Top(top) => top.filter(|top| !tops.contains(top)),
                other => return Err(unexpected(&other)),
            };
            tops.extend(next);
        }
        Ok(tops)
    }
}
