//! Answers the calls that came after `AdminCall`.

use super::{Admin, Failure, accepted};
use crate::replicate::handover::lacking;
use farshore_types::zone::{MoveChange, MoveEnd};
use farshore_types::{Control, Grant, Locked, Setting, SharedBody};
use farshore_wire::admin::{AdminAnswer, ExtendedAnswer, ExtendedCall};
use farshore_wire::admin_client::UNKNOWN_CALL;
use farshore_wire::handover::LackingCursor;
use farshore_wire::scrub::Hurry;

impl Admin {
    /// Answers a call with the rights of its caller. The error is the answer for a call that has not succeeded.
    pub(crate) async fn answer_extended(&self, call: ExtendedCall, grant: Grant) -> Result<ExtendedAnswer, AdminAnswer> {
        self.lead_extended(call, grant).await.map_err(|failure| failure.into_answer(true))
    }

    async fn lead_extended(&self, call: ExtendedCall, grant: Grant) -> Result<ExtendedAnswer, Failure> {
        self.consensus.confirm_lead().await?;
        if let ExtendedCall::Parts { .. }
        | ExtendedCall::Paths { .. }
        | ExtendedCall::AllPaths { .. }
        | ExtendedCall::Resolve { .. }
        | ExtendedCall::PathsBeforeRemoval { .. }
        | ExtendedCall::Walk { .. } = call
        {
            self.shared_log.link.learn_decision(&self.shared_log).await?;
        }
        match call {
            ExtendedCall::RemovedLinks { from } => self.removed_links(from),
            ExtendedCall::TrashEvict { from, crossings } => self.evict_trash(from, crossings, grant.root).await,
            ExtendedCall::Unpurged { from, through } => self.unpurged(from, through),
            ExtendedCall::Withheld => Ok(ExtendedAnswer::Withheld { snapshots: self.state.read(farshore_meta::withheld)? }),
            ExtendedCall::Lacking { blocks, found, after } => Ok(lacking::again(self, &blocks, &found, after).await?),
            ExtendedCall::LackingPage { from } => {
                let lacking::Page { blocks, undescribed, next } = self.lacking(from)?;
                Ok(ExtendedAnswer::LackingPage { blocks, undescribed, next })
            }
            ExtendedCall::Packing { set } => self.packing(set).await,
            ExtendedCall::Packs { after } => {
                Ok(ExtendedAnswer::Packs(self.state.read(|kv| farshore_meta::pack_page(kv, after))?))
            }
            ExtendedCall::OwnGarbage { region, through, after, foreign } => {
                self.garbage(region, through, after, foreign).map(ExtendedAnswer::OwnGarbage)
            }
            ExtendedCall::DumpAt { run, cut, offset } => self.dump_at(run, cut, offset),
            ExtendedCall::Zone => self.zone_view(),
            ExtendedCall::ZonesCheck => self.check_zones_possible().and_then(|()| self.zone_view()),
            ExtendedCall::ZonesAdd { count } => self.add_zones(count).await,
            ExtendedCall::Parts { after } => self.parts(after),
            ExtendedCall::Paths { inos } => self.paths(inos, farshore_meta::path_of),
            ExtendedCall::PathsBeforeRemoval { inos } => self.paths(inos, farshore_meta::path_before_removal),
            ExtendedCall::AllPaths { inos, skipped } => self.all_paths(&inos, skipped),
            ExtendedCall::Owed { region, from } => Box::pin(self.owed_page(region, from)).await,
            ExtendedCall::Scrub { region, hurry } => {
                Ok(ExtendedAnswer::Scrub(self.dispatch.scrub_view(&self.kept(region)?, hurry)?))
            }
            ExtendedCall::ScrubBackup { region, hurry } => self.scrub_backup(&region, hurry),
            ExtendedCall::Walk { path, after } => self.walk(&path, after, grant.root),
            ExtendedCall::Loans { from } => self.loans(from),
            ExtendedCall::UnknownLoans { borrower, loans } => self.unknown_loans(borrower, loans),
            ExtendedCall::Resolve { path } => self.resolve(path),
            ExtendedCall::Announced { directory } => self.announced(directory).await,
            ExtendedCall::Tally => Box::pin(self.tally()).await,
            ExtendedCall::QuotaDirectories => {
                Ok(ExtendedAnswer::Directories { inos: self.state.read(farshore_meta::quota_directories)? })
            }
            ExtendedCall::Move { directory, to, pins } => Box::pin(self.request_move(directory, to, pins)).await,
            ExtendedCall::MoveCancel { number } => self.change_moves(MoveChange::End { number, end: MoveEnd::Cancelled }).await,
            ExtendedCall::Moves => self.moves(),
            ExtendedCall::Balance { run, dry_run } => self.balance(run, dry_run),
            ExtendedCall::Balancing { on } => self.change_moves(MoveChange::Balancing(on)).await,
            ExtendedCall::Watermarks => Ok(ExtendedAnswer::Watermarks {
                view: Box::new(self.figures.lag().await?.watermarks()),
                wants_worker: grant.may_work() && self.figures.own()?.workers == 0,
            }),
            other => Err(Failure::Message(format!("{UNKNOWN_CALL}: {other:?}"))),
        }
    }

    fn lacking(&self, from: Option<LackingCursor>) -> Result<lacking::Page, Failure> {
        if self.state.read(farshore_syncer::history)?.pending {
            return Err(Failure::NotYet(format!("{} is still listing the blocks that it may lack", self.config.region)));
        }
        Ok(self.state.read(|kv| lacking::page(kv, from))?)
    }

    async fn packing(&self, set: Option<bool>) -> Result<ExtendedAnswer, Failure> {
        let present = self.state.read(farshore_meta::settings)?.packing;
        let Some(packing) = set.filter(|packing| *packing != present) else {
            return Ok(ExtendedAnswer::Packing { packing: present });
        };
        accepted(self.shared_log.propose(SharedBody::Control(Control::Set(Setting::Packing(packing)))).await?)?;
        Ok(ExtendedAnswer::Packing { packing })
    }

    /// The writer of a backup scrubs it, and does so only while it can write to the bucket.
    fn scrub_backup(&self, region: &str, hurry: Option<Hurry>) -> Result<ExtendedAnswer, Failure> {
        let view =
            self.observations.backup_scrubs.locked().get_mut(region).map(|scrub| scrub.describe(hurry, self.host.boot_us()));
        view.map(ExtendedAnswer::Scrub).ok_or_else(|| {
            let trouble = self.observations.backup_troubles().get(region).cloned();
            Failure::NotYet(trouble.unwrap_or_else(|| format!("this node writes no backup to the bucket of {region}")))
        })
    }
}
