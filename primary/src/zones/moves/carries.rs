//! Prepares the transfer of a single file for a rename that waits in zone 0. The request's next attempt commits it.

use crate::zones::errand::{Done, Errand};
use farshore_meta::Prepared;
use farshore_types::zone::{Carry, MoveChange, NEEDS_MEETING, Obstacle, ReadyCarry, Transfer, ZoneId};
use farshore_types::{ErrorKind, LogIndex, SessionId};
use futures::future::try_join;
use std::time::Duration;

/// How long the client may take for that attempt, and for its room in a quota. All other transfers wait meanwhile.
const HELD: Duration = Duration::from_secs(2);
/// Apply wakes no errand, so this one looks so often whether the attempt has come.
const POLL: Duration = Duration::from_millis(2);

impl Errand {
    /// A transfer that is not committed when the turn ends is aborted by the next round of errands.
    pub(in crate::zones) async fn carry(&self, (session, since): (SessionId, LogIndex), carry: Carry) -> Done {
        let Some(([(parent, _), (new_parent, _)], _)) = carry.rename.carried_names() else { return Ok(()) };
        let locate =
            || try_join(self.locate(ZoneId::FIRST, parent, carry.root), self.locate(ZoneId::FIRST, new_parent, carry.root));
        // A carry that needs a dead zone fails here, and takes nobody's turn.
        locate().await?;
        let link = &self.log.link;
        let _turn = link.observations.zones.mover.turn.lock().await;
        let outcome = match locate().await? {
            (Some(from), Some(to)) if from.zone == to.zone => Err(NEEDS_MEETING),
            (Some(from), Some(to)) => {
                self.prepare_carry((from.zone, to.zone), &carry).await?.map_err(|obstacle| match obstacle {
                    Obstacle::Refused(refusal) => refusal,
                    _ if obstacle.is_passing() => NEEDS_MEETING,
                    _ => ErrorKind::Unsupported,
                })
            }
            _ => Err(ErrorKind::Stale),
        };
        self.decide(MoveChange::Ready { session, since, outcome }).await?;
        let taken = async {
            while self.read(farshore_meta::has_ready_carry)? {
                link.host.sleep(POLL).await;
            }
            Ok(())
        };
        link.host.timeout(HELD, taken).await.unwrap_or(Ok(()))
    }

    async fn prepare_carry(&self, (from, to): (ZoneId, ZoneId), carry: &Carry) -> Done<Result<ReadyCarry, Obstacle>> {
        let transfer @ Transfer { number, .. } = self.begin(from, to).await?;
        let half = |zone| self.freeze(zone, number, MoveChange::Carry { number, carry: carry.clone() });
        let obstacle_of = |half: &Prepared| half.obstacles.first().map(|(_, obstacle)| *obstacle);
        let source = half(from).await?;
        if let Some(obstacle) = self.stage(transfer, &source).await?.or(obstacle_of(&source)) {
            return Ok(Err(obstacle));
        }
        let target = half(to).await?;
        Ok(obstacle_of(&target).map_or(Ok(ReadyCarry { number, waybill: source.waybill, growth: target.waybill.usage }), Err))
    }
}
