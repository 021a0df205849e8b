//! Answers the calls about quotas.

use super::{Admin, Failure, accepted};
use crate::raft::types::Response;
use crate::zones::errand::Errand;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{MAX_QUOTAS, QuotaRecord};
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::{Control, ErrorKind, Ino, SharedBody};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::quota::{QuotaList, QuotaView};

/// Most quotas in the view of the lag, which the console asks for often.
const FULLEST: usize = 50;

impl Admin<'_> {
    pub(super) async fn quotas(&self) -> Result<AdminAnswer, Failure> {
        self.shared_log.link.learn_decision(&self.shared_log).await?;
        Ok(AdminAnswer::Quotas(self.state.read(list)?))
    }

    pub(super) fn quota_target(&self, path: &str) -> Result<AdminAnswer, Failure> {
        let directory = self.directory_at("--path", path, "name a directory from the volume's root")?;
        let target = if directory == Ino::ROOT { QuotaTarget::Volume } else { QuotaTarget::Directory(directory) };
        Ok(AdminAnswer::QuotaTarget { target })
    }

    pub(super) async fn change_quota(&self, change: QuotaChange) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        let response = self.shared_log.propose(SharedBody::Control(Control::Quota(change))).await?;
        let has_failed = |kind| matches!(&response, Response::Shared { outcomes, .. } if outcomes[..] == [Err(kind)]);
        match change {
            QuotaChange::Delete { .. } if has_failed(ErrorKind::NotFound) => Ok(AdminAnswer::Done),
            _ if has_failed(ErrorKind::NoSpace) => {
                Err(Failure::Message(format!("a volume has at most {MAX_QUOTAS} quotas; delete one first")))
            }
            _ => accepted(response),
        }
    }

    pub(super) async fn tally(&self) -> Result<AdminAnswer, Failure> {
        let is_done = self.state.header()?.zones.is_none() || Errand::new(self.shared_log.clone())?.tally().await.is_ok();
        Ok(AdminAnswer::Whether { is_done })
    }
}

/// The quotas that are closest to a limit, the fullest first.
pub(super) fn fullest(kv: &dyn KvRead) -> Result<Vec<QuotaView>, StorageError> {
    let mut all: Vec<(f64, QuotaRecord)> =
        farshore_meta::quotas(kv)?.quotas.into_iter().map(|quota| (view(&quota).fullness(), quota)).collect();
    all.sort_by(|one, other| other.0.total_cmp(&one.0));
    let first: Vec<QuotaRecord> = all.into_iter().take(FULLEST).map(|(_, quota)| quota).collect();
    views(kv, &first)
}

fn list(kv: &dyn KvRead) -> Result<QuotaList, StorageError> {
    let all = farshore_meta::quotas(kv)?;
    Ok(QuotaList {
        quotas: views(kv, &all.quotas)?,
        is_counting: all.is_counting,
        reserved_bytes: all.reserved.bytes,
        reserved_inodes: all.reserved.inodes,
        recalled_journals: all.recalled_journals,
    })
}

fn view(quota: &QuotaRecord) -> QuotaView {
    let (kind, id) = QuotaView::name_of(quota.target);
    QuotaView {
        kind: kind.to_owned(),
        id,
        path: None,
        used_bytes: quota.used.bytes,
        used_inodes: quota.used.inodes,
        max_bytes: quota.limits.bytes,
        max_inodes: quota.limits.inodes,
    }
}

fn views(kv: &dyn KvRead, quotas: &[QuotaRecord]) -> Result<Vec<QuotaView>, StorageError> {
    let with_path = |quota: &QuotaRecord| {
        let path = if let QuotaTarget::Directory(ino) = quota.target { farshore_meta::path_of(kv, ino)? } else { None };
        Ok(QuotaView { path: path.map(|path| farshore_types::name::text(&path)), ..view(quota) })
    };
    quotas.iter().map(with_path).collect()
}
