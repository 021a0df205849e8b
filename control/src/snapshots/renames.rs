//! Makes the renames that exchange the entries of two trees, within the quotas, or takes them back.

use super::unfinished::{Unfinished, had_no_effect};
use farshore_client::{FsError, Session, Volume};
use farshore_types::{ErrorKind, Ino, RenameMode};
use futures::future::join_all;

/// Requests that are under way at once.
pub(super) const AT_ONCE: usize = 256;

/// A directory, and a name in it.
type Entry = (Ino, Vec<u8>);

/// In an exchange, `from` lies in the present tree, and `to` in the restored copy.
pub(super) struct Rename {
    from: Entry,
    to: Entry,
    mode: RenameMode,
}

impl Rename {
    pub fn between(from: Ino, to: Ino, name: Vec<u8>, mode: RenameMode) -> Rename {
        Rename { from: (from, name.clone()), to: (to, name), mode }
    }

    /// Divides an exchange into three steps: the restored entry makes way, the present one leaves, and the restored one comes.
    fn divided(self) -> [Rename; 3] {
        let Rename { from: present, to: restored, .. } = self;
        let waiting = (restored.0, format!(".restoring-{:016x}", rand::random::<u64>()).into_bytes());
        [(restored.clone(), waiting.clone()), (present.clone(), restored), (waiting, present)].map(|(from, to)| Rename {
            from,
            to,
            mode: RenameMode::NoReplace,
        })
    }
}

/// The renames that have taken effect, in rounds, each of which may depend on the earlier ones.
struct Progress<'a> {
    client: &'a Volume,
    rounds: Vec<Vec<Rename>>,
    /// Whether no failed rename can have taken effect.
    is_certain: bool,
}

pub(super) async fn make_all(client: &Volume, renames: Vec<Rename>) -> Result<(), Unfinished> {
    let mut progress = Progress { client, rounds: Vec::new(), is_certain: true };
    match progress.finish(renames).await {
        Ok(()) => Ok(()),
        Err(error) => Err(if progress.undo().await { Unfinished::Undone(error) } else { Unfinished::Mixed(error) }),
    }
}

impl Progress<'_> {
    async fn finish(&mut self, renames: Vec<Rename>) -> Result<(), FsError> {
        let refused = match self.advance(renames).await {
            Err((error, refused)) if error.is(ErrorKind::QuotaExceeded) => refused,
            outcome => return outcome.map_err(|(error, _)| error),
        };
        // One exchange can need the space that another frees, while that one needs the inodes that the first frees. Once all present
        // entries have left, the restored ones fit, unless a program takes the room.
        let mut stages: [Vec<Rename>; 3] = Default::default();
        for rename in refused {
            match rename.mode {
                RenameMode::Exchange => stages.iter_mut().zip(rename.divided()).for_each(|(stage, step)| stage.push(step)),
                _ => stages[2].push(rename),
            }
        }
        let mut pauses = Session::RECALL_PAUSES.into_iter();
        for mut stage in stages {
            while let Err((error, refused)) = self.advance(stage).await {
                let Some(pause) = pauses.next().filter(|_| error.is(ErrorKind::QuotaExceeded)) else { return Err(error) };
                tokio::time::sleep(pause).await;
                stage = refused;
            }
        }
        Ok(())
    }

    /// Repeats the renames that a quota refuses as long as others free room. A failure has those that are not made.
    async fn advance(&mut self, mut renames: Vec<Rename>) -> Result<(), (FsError, Vec<Rename>)> {
        while !renames.is_empty() {
            let (outcomes, mut made, mut refusal) = (make(self.client, &renames).await, Vec::new(), None);
            for (rename, outcome) in std::mem::take(&mut renames).into_iter().zip(outcomes) {
                match outcome {
                    Ok(()) => made.push(rename),
                    Err(error) => {
                        self.is_certain &= had_no_effect(&error);
                        refusal = refusal.filter(|known: &FsError| !known.is(ErrorKind::QuotaExceeded)).or(Some(error));
                        renames.push(rename);
                    }
                }
            }
            let is_stuck = made.is_empty();
            self.rounds.push(made);
            if let Some(error) = refusal.filter(|error| is_stuck || !error.is(ErrorKind::QuotaExceeded)) {
                return Err((error, renames));
            }
        }
        Ok(())
    }

    /// Returns whether all is as it was.
    async fn undo(self) -> bool {
        let mut is_undone = self.is_certain;
        for round in self.rounds.into_iter().rev() {
            let back =
                Vec::from_iter(round.into_iter().rev().map(|Rename { from, to, mode }| Rename { from: to, to: from, mode }));
            is_undone &= make(self.client, &back).await.iter().all(Result::is_ok);
        }
        is_undone
    }
}

async fn make(client: &Volume, renames: &[Rename]) -> Vec<Result<(), FsError>> {
    let mut outcomes = Vec::with_capacity(renames.len());
    for batch in renames.chunks(AT_ONCE) {
        let calls: Vec<_> =
            batch.iter().map(|Rename { from, to, mode }| client.rename(from.0, &from.1, to.0, &to.1, *mode)).collect();
        outcomes.extend(join_all(calls).await);
    }
    outcomes
}
