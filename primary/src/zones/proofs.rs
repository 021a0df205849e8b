//! Lets the calls that reach a zone together share one proof of its lead. A proof counts only for calls that came before it began.

use crate::ProposeError;
use std::sync::atomic::{AtomicU64, Ordering};

type Proof = Result<(), ProposeError>;

#[derive(Debug, Default)]
pub(super) struct Proofs {
    begun: AtomicU64,
    /// The last proof that has ended, and how many had begun before it.
    last: tokio::sync::Mutex<Option<(u64, Proof)>>,
}

impl Proofs {
    /// Runs `prove`, unless another caller's proof begins after this call.
    pub async fn share(&self, prove: impl Future<Output = Proof>) -> Proof {
        let arrived = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, proof)) = last.as_ref().filter(|(number, _)| *number >= arrived) {
            return proof.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst);
        last.insert((number, prove.await)).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn law_42_calls_that_come_during_a_proof_share_the_next_one() {
        let (proofs, deposed) = (Proofs::default(), Err(ProposeError::NotLeader { leader: None }));
        let call = |proof: Proof| {
            proofs.share(async {
                tokio::task::yield_now().await;
                proof
            })
        };
        let answers = tokio::join!(call(Ok(())), call(deposed.clone()), call(Ok(())));
        assert_eq!(answers, (Ok(()), deposed.clone(), deposed));
        assert_eq!(call(Ok(())).await, Ok(()));
    }
}
