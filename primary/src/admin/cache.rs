//! Answers the clients of cache groups.

use super::{Admin, Failure};
use crate::serve::access::{self, Principal};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Ino, LogTime, Role, SliceId};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::cache_group::{CacheAnswer, CacheCall, Verdict};

impl Admin {
    /// Answers a call in the name of `caller`.
    pub(crate) async fn answer_cache(&self, call: CacheCall, caller: Principal) -> AdminAnswer {
        self.cache(call, caller).await.unwrap_or_else(|failure| failure.into_answer(true))
    }

    pub(super) async fn cache(&self, call: CacheCall, caller: Principal) -> Result<AdminAnswer, Failure> {
        // A heartbeat changes only this node's memory, so it is not worth a round of the cluster.
        if !self.consensus.is_leader() || matches!(call, CacheCall::Check { .. }) {
            self.consensus.confirm_lead().await?;
        }
        let (CacheCall::Heartbeat { group, .. } | CacheCall::Check { group, .. }) = &call;
        // The primary keeps the groups of regions that have no cluster.
        let keeper = super::region_named(&self.volume()?, &group.region)?.cluster;
        if !keeper.map_or(self.state.role()? == Role::Primary, |cluster| cluster == self.config.cluster) {
            return Err(Failure::NotLeader(None));
        }
        let is_members_call = !matches!(call, CacheCall::Heartbeat { offer: None, .. });
        if is_members_call && caller.grant.is_confined() {
            let why = "a token for a subdirectory cannot be a member, which holds blocks of all files; use --no-sharing";
            return Err(Failure::Message(why.to_owned()));
        }
        let now = self.host.boot_us();
        let cache = match call {
            CacheCall::Heartbeat { group, fingerprint, offer, known } => {
                self.cache_groups.heartbeat(now, group, (fingerprint, caller), offer, known).map_err(Failure::Message)?
            }
            CacheCall::Check { group, reader, slice, file } => {
                let (holders, wall) = (self.cache_groups.holders(now, &group, reader), LogTime(self.host.wall_us()));
                let verdict =
                    holders.map(|holders| self.state.read(|kv| verdict(kv, &holders, (SliceId(slice), file.map(Ino)), wall)));
                CacheAnswer::Verdict { verdict: verdict.transpose()? }
            }
        };
        Ok(AdminAnswer::Cache { cache })
    }
}

/// What the best of these rights allows.
fn verdict(
    kv: &dyn KvRead,
    holders: &[Principal],
    (slice, file): (SliceId, Option<Ino>),
    now: LogTime,
) -> Result<Verdict, StorageError> {
    let mut verdict = Verdict::Nothing;
    for Principal { token, grant } in holders {
        if token.map(|token| access::lapse(kv, token, now)).transpose()?.flatten().is_some() {
            continue;
        }
        if !grant.is_confined() {
            return Ok(Verdict::AllSlices);
        }
        let owners = match (file, farshore_meta::is_pack_within(kv, slice, grant.root)?) {
            (Some(ino), _) => vec![ino],
            // A member serves any bytes of a block, and those of a pack may belong to files that the token does not reach.
            (None, Some(true)) => return Ok(Verdict::ThisSlice),
            (None, Some(false)) => vec![],
            (None, None) => farshore_meta::slice_owners(kv, slice)?.into_iter().map(|(ino, _)| ino).collect(),
        };
        for ino in owners {
            if farshore_meta::is_within(kv, ino, grant.root)? {
                return Ok(Verdict::ThisSlice);
            }
        }
        verdict = Verdict::NotThisSlice;
    }
    Ok(verdict)
}
