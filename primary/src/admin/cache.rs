//! Answers the clients of cache groups.

use super::{Admin, Failure};
use crate::serve::access::{self, Principal};
use crate::zones::claims::Claim;
use crate::zones::errand::Errand;
use farshore_meta::WHOLE_SLICE;
use farshore_types::{Ino, LogTime, Role, SliceId};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::cache_group::{CacheAnswer, CacheCall, Verdict};

impl Admin<'_> {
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
            CacheCall::Heartbeat { group, fingerprint, offer, known } => self
                .operators
                .cache_groups
                .heartbeat(now, group, (fingerprint, caller), offer, known)
                .map_err(Failure::Message)?,
            CacheCall::Check { group, reader, slice, file } => {
                let verdict = match self.operators.cache_groups.holders(now, &group, reader) {
                    Some(holders) => Some(Box::pin(self.verdict(&holders, SliceId(slice), file.map(Ino))).await?),
                    None => None,
                };
                CacheAnswer::Verdict { verdict }
            }
        };
        Ok(AdminAnswer::Cache { cache })
    }

    /// What the best of these rights allows. Zone 0 keeps the groups, and asks the zones that have the files.
    async fn verdict(&self, holders: &[Principal], slice: SliceId, file: Option<Ino>) -> Result<Verdict, Failure> {
        let (mut verdict, now) = (Verdict::Nothing, LogTime(self.host.wall_us()));
        for Principal { token, grant } in holders {
            if token.map(|token| self.state.read(|kv| access::lapse(kv, token, now))).transpose()?.flatten().is_some() {
                continue;
            }
            if !grant.is_confined() {
                return Ok(Verdict::AllSlices);
            }
            let is_within = match file {
                Some(ino) if self.state.read(|kv| farshore_meta::elsewhere(kv, ino))?.is_some() => {
                    Errand::new(self.shared_log.clone())?.is_within(ino, grant.root).await?
                }
                Some(ino) => self.state.read(|kv| farshore_meta::is_within(kv, ino, grant.root))?,
                // A member serves any bytes of a block.
                None => Errand::new(self.shared_log.clone())?
                    .claim(slice, Claim::Shown { root: grant.root, wanted: WHOLE_SLICE, token: None })
                    .await?
                    .contains(&WHOLE_SLICE),
            };
            if is_within {
                return Ok(Verdict::ThisSlice);
            }
            verdict = Verdict::NotThisSlice;
        }
        Ok(verdict)
    }
}
