//! Hands each call that only the leader accepts to the module that answers it.

use super::{Admin, Failure, accepted};
use crate::replicate::handover::{MAY_BE_COPY, lacking};
use crate::serve::audit;
use farshore_types::load::LoadStep;
use farshore_types::zone::{MoveChange, MoveEnd};
use farshore_types::{ClusterId, Control, Grant, Locked, Setting, SharedBody};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::LackingCursor;
use farshore_wire::scrub::Hurry;

/// Whether a call reads paths that may cross zones. The leader first learns how a transfer under way has ended (law 44).
fn follows_junctions(call: &AdminCall) -> bool {
    use AdminCall as A;
    matches!(
        call,
        A::Parts { .. }
            | A::Paths { .. }
            | A::AllPaths { .. }
            | A::Resolve { .. }
            | A::PathsBeforeRemoval { .. }
            | A::Walk { .. }
    )
}

/// Whether a call that the audit log does not record needs the leader's tasks to run, so that a resting group must wake. The calls that
/// observers make all the time do not.
pub(crate) fn needs_tasks(call: &AdminCall) -> bool {
    use AdminCall as A;
    follows_junctions(call)
        || matches!(call, A::Handover { .. } | A::Lacking { .. } | A::LackingPage { .. } | A::Owed { .. } | A::Unpurged { .. })
        || matches!(call, A::Announced { .. } | A::Tally | A::Moves | A::Balance { .. } | A::DumpAt { .. })
        || matches!(call, A::Scrub { .. } | A::ScrubBackup { .. } | A::Packs { .. } | A::OwnGarbage { .. })
}

impl Admin<'_> {
    /// A primary that may be a copy confirms no change, because its original would never get it (law 19). It still takes the steps of a
    /// handover, which choose a history. Once it has halted, its state refuses changes for good.
    fn check_not_copy(&self, call: &AdminCall) -> Result<(), Failure> {
        let may_be_copy = self.observations.handover().gate.may_be_copy;
        let is_change = || !matches!(call, AdminCall::Handover { .. }) && audit::of_call(call).is_some();
        if may_be_copy && is_change() && self.state.role()?.is_primary() && !self.has_halted()? {
            return Err(Failure::NotYet(format!("{} takes no changes: {MAY_BE_COPY}", self.config.region)));
        }
        Ok(())
    }

    /// Carries out the calls that only the leader accepts.
    pub(super) async fn lead(&self, call: AdminCall, grant: Grant) -> Result<AdminAnswer, Failure> {
        self.consensus.confirm_lead().await?;
        self.check_not_copy(&call)?;
        if follows_junctions(&call) {
            self.shared_log.link.learn_decision(&self.shared_log).await?;
        }
        match call {
            AdminCall::Health
            | AdminCall::Initialize { .. }
            | AdminCall::Clock
            | AdminCall::Examine
            | AdminCall::Cache { .. }
            | AdminCall::NodeLog { .. }
            | AdminCall::Survivor
            | AdminCall::Recover { .. }
            | AdminCall::Audit { .. } => Ok(AdminAnswer::Done),
            AdminCall::Groups | AdminCall::GroupStart | AdminCall::GroupRemove { .. } => {
                Err(Failure::Message("only a node's listener answers calls about its groups".to_owned()))
            }
            AdminCall::Sample => self.sample(),
            AdminCall::Members => Ok(AdminAnswer::Members(self.members.view()?)),
            AdminCall::MemberAdd { member, instead_of } => {
                self.members.add(&member, instead_of).await?;
                Ok(AdminAnswer::Done)
            }
            AdminCall::MemberChange { add, remove } => {
                self.members.change(add, remove).await?;
                Ok(AdminAnswer::Done)
            }
            AdminCall::Format { volume } => self.format(volume, None).await,
            AdminCall::FormatEncrypted { volume, keyring } => self.format(volume, Some(keyring)).await,
            AdminCall::Compression { compression } => self.set_compression(compression).await,
            AdminCall::Keyring => Ok(AdminAnswer::Keyring { keyring: self.keyring()? }),
            AdminCall::KeyringSet { keyring } => self.set_keyring(keyring).await,
            AdminCall::Follow { volume } => self.follow(volume).await,
            AdminCall::RosterAdd { cluster } => self.roster_add(ClusterId(cluster)).await,
            AdminCall::Status => Ok(AdminAnswer::Status(self.status().await?)),
            AdminCall::Lag => Ok(AdminAnswer::Lag(self.lag().await?)),
            AdminCall::ReplicationStatus { limit, region } => self.replication(region, limit as usize).await,
            AdminCall::ReplicationPause { seconds, reason, by, region } => self.pause(region, seconds, reason, by).await,
            AdminCall::ReplicationResume { region } => self.resume(region).await,
            AdminCall::ReplicationLimit { bytes_per_second, seconds, reason, by, region } => {
                self.limit(region, bytes_per_second, seconds, (reason, by)).await
            }
            AdminCall::ReplicationRetry { reason, region } => self.retry(region, reason),
            AdminCall::ReplicationFailing { limit, region } => self.failing(region, limit as usize).await,
            AdminCall::WriteOff { path, undo, reason, by, region } => self.write_off(region, &path, undo, (reason, by)).await,
            AdminCall::Sessions => self.sessions(),
            AdminCall::SessionEvict { session } => self.evict(session).await,
            AdminCall::WorkerDrain { session } => Ok(self.drain(session)),
            AdminCall::Files { path, after } => Ok(AdminAnswer::Files(self.files(&path, after)?)),
            AdminCall::Presence { region, index, blocks } => self.presence(&region, index, &blocks, grant.root).await,
            AdminCall::Tree { path, after } => self.tree(&path, after).await,
            AdminCall::Recount { run } => self.recount(run),
            AdminCall::Repair { run, leaks_only } => self.repair(run, leaks_only).await,
            AdminCall::LoadState => self.load_state(),
            AdminCall::LoadBegin { plan } => self.load(LoadStep::Begin(plan)).await,
            AdminCall::LoadAdd { id, position, records } => self.load(LoadStep::Add { id, position, records: records.0 }).await,
            AdminCall::Dump { run, offset } => self.dump(run, offset),
            AdminCall::Garbage { region, through, after } => self.garbage(region, through, after, 0..0).map(AdminAnswer::Garbage),
            AdminCall::FullSyncStart { dry_run, region } => {
                self.full_sync.start(&self.kept(region)?, dry_run).await.map_err(Failure::Message)
            }
            AdminCall::FullSyncStatus { region } => Ok(AdminAnswer::FullSync(self.full_sync.view(&self.kept(region)?)?)),
            AdminCall::StepDown => {
                self.members.transfer_leadership().await.map_err(Failure::Message)?;
                Ok(AdminAnswer::Done)
            }
            AdminCall::Identity { region } => self.identity(&region),
            AdminCall::Volume => Ok(AdminAnswer::Volume { volume: self.volume()? }),
            AdminCall::Region { change } => self.change_region(change).await,
            AdminCall::ReplaceBucket { region, bucket, address } => self.replace_bucket(&region, bucket, address).await,
            AdminCall::RegionRemove { region } => self.remove_region(&region).await,
            AdminCall::Retire { cluster } => self.retire(ClusterId(cluster)).await,
            AdminCall::Handover { step } => self.hand_over(step).await,
            AdminCall::TokenAdd { token } => self.add_token(token).await,
            AdminCall::TokenRevoke { id } => self.revoke_token(id).await,
            AdminCall::Tokens => self.tokens(),
            AdminCall::Snapshots => self.snapshots(),
            AdminCall::Snapshot { change } => self.change_snapshots(change).await,
            AdminCall::Trash { from, path, reached } => self.trash(from, (&path, &reached)),
            AdminCall::TrashDays { days } => self.set_trash_days(days).await,
            AdminCall::TrashEmpty => self.empty_trash().await,
            AdminCall::Quotas => self.quotas().await,
            AdminCall::QuotaTarget { path } => self.quota_target(&path),
            AdminCall::Quota { change } => self.change_quota(change).await,
            AdminCall::Topology => Ok(AdminAnswer::Topology { text: self.state.read(farshore_meta::applied_topology)? }),
            AdminCall::TopologyApplied { text } => {
                accepted(self.shared_log.propose(SharedBody::Control(Control::Topology(text))).await?)
            }
            AdminCall::Upgrade { to } => self.upgrade(to).await,
            AdminCall::RemovedLinks { from } => self.removed_links(from),
            AdminCall::TrashEvict { from, crossings } => self.evict_trash(from, crossings, grant.root).await,
            AdminCall::Unpurged { from, through } => self.unpurged(from, through),
            AdminCall::Withheld => Ok(AdminAnswer::Withheld { snapshots: self.state.read(farshore_meta::withheld)? }),
            AdminCall::Lacking { blocks, found, after } => Ok(lacking::again(self, &blocks, &found, after).await?),
            AdminCall::LackingPage { from } => {
                let lacking::Page { blocks, undescribed, next } = self.lacking(from)?;
                Ok(AdminAnswer::LackingPage { blocks, undescribed, next })
            }
            AdminCall::Packing { set } => self.packing(set).await,
            AdminCall::Packs { after } => Ok(AdminAnswer::Packs(self.state.read(|kv| farshore_meta::pack_page(kv, after))?)),
            AdminCall::OwnGarbage { region, through, after, foreign } => {
                self.garbage(region, through, after, foreign).map(AdminAnswer::OwnGarbage)
            }
            AdminCall::DumpAt { run, cut, offset } => self.dump_at(run, cut, offset),
            AdminCall::Zone => self.zone_view(),
            AdminCall::ZonesCheck => self.check_zones_possible().and_then(|()| self.zone_view()),
            AdminCall::ZonesAdd { count } => self.add_zones(count).await,
            AdminCall::Parts { after } => self.parts(after),
            AdminCall::Paths { inos } => self.paths(inos, farshore_meta::path_of),
            AdminCall::PathsBeforeRemoval { inos } => self.paths(inos, farshore_meta::path_before_removal),
            AdminCall::AllPaths { inos, skipped } => self.all_paths(&inos, skipped),
            AdminCall::Owed { region, from } => Box::pin(self.owed_page(region, from)).await,
            AdminCall::Scrub { region, hurry } => Ok(AdminAnswer::Scrub(self.dispatch.scrub_view(&self.kept(region)?, hurry)?)),
            AdminCall::ScrubBackup { region, hurry } => self.scrub_backup(&region, hurry),
            AdminCall::Walk { path, after } => self.walk(&path, after, grant.root),
            AdminCall::Loans { from } => self.loans(from),
            AdminCall::UnknownLoans { borrower, loans } => self.unknown_loans(borrower, loans),
            AdminCall::Resolve { path } => self.resolve(path),
            AdminCall::Announced { directory } => self.announced(directory).await,
            AdminCall::Tally => Box::pin(self.tally()).await,
            AdminCall::QuotaDirectories => {
                Ok(AdminAnswer::Directories { inos: self.state.read(farshore_meta::quota_directories)? })
            }
            AdminCall::Move { directory, to, pins } => Box::pin(self.request_move(directory, to, pins)).await,
            AdminCall::MoveCancel { number } => self.change_moves(MoveChange::End { number, end: MoveEnd::Cancelled }).await,
            AdminCall::Moves => self.moves(),
            AdminCall::Balance { run, dry_run } => self.balance(run, dry_run),
            AdminCall::Balancing { on } => self.change_moves(MoveChange::Balancing(on)).await,
            AdminCall::Watermarks => Ok(AdminAnswer::Watermarks {
                view: Box::new(self.figures.lag().await?.watermarks()),
                wants_worker: grant.may_work() && self.figures.own()?.workers == 0,
            }),
            #[cfg(feature = "planted-faults")]
            AdminCall::Rewind { to } => self.rewind(farshore_types::LogIndex(to)).await,
        }
    }

    fn lacking(&self, from: Option<LackingCursor>) -> Result<lacking::Page, Failure> {
        if self.state.read(farshore_syncer::history)?.pending {
            return Err(Failure::NotYet(format!("{} is still listing the blocks that it may lack", self.config.region)));
        }
        Ok(self.state.read(|kv| lacking::page(kv, from))?)
    }

    async fn packing(&self, set: Option<bool>) -> Result<AdminAnswer, Failure> {
        let present = self.state.read(farshore_meta::settings)?.packing;
        let Some(packing) = set.filter(|packing| *packing != present) else {
            return Ok(AdminAnswer::Packing { packing: present });
        };
        accepted(self.shared_log.propose(SharedBody::Control(Control::Set(Setting::Packing(packing)))).await?)?;
        Ok(AdminAnswer::Packing { packing })
    }

    /// The writer of a backup scrubs it, and does so only while it can write to the bucket.
    fn scrub_backup(&self, region: &str, hurry: Option<Hurry>) -> Result<AdminAnswer, Failure> {
        let view =
            self.observations.backup_scrubs.locked().get_mut(region).map(|scrub| scrub.describe(hurry, self.host.boot_us()));
        view.map(AdminAnswer::Scrub).ok_or_else(|| {
            let trouble = self.observations.backup_troubles().get(region).cloned();
            Failure::NotYet(trouble.unwrap_or_else(|| format!("this node writes no backup to the bucket of {region}")))
        })
    }
}
