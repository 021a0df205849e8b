//! Answers the calls about the trash. A restore needs none of its own: it renames, as any client does.

use super::{Admin, Failure, accepted};
use farshore_types::trash::{MAX_TRASH_DAYS, TRASH_SINCE, TrashCursor};
use farshore_types::{Control, SharedBody};
use farshore_wire::admin::AdminAnswer;

impl Admin {
    pub(super) fn trash(&self, from: TrashCursor) -> Result<AdminAnswer, Failure> {
        Ok(AdminAnswer::Trash(self.state.read(|kv| farshore_meta::trash_page(kv, from, farshore_meta::TRASH_PAGE))?))
    }

    pub(super) async fn set_trash_days(&self, days: u32) -> Result<AdminAnswer, Failure> {
        if self.volume()?.trash_days == days {
            return Ok(AdminAnswer::Done);
        }
        self.check_trash_days(days)?;
        accepted(self.shared_log.propose(SharedBody::Control(Control::TrashDays(days))).await?)
    }

    pub(super) async fn empty_trash(&self) -> Result<AdminAnswer, Failure> {
        // An older volume has nothing in a trash.
        if self.state.header()?.version < TRASH_SINCE {
            return Ok(AdminAnswer::Done);
        }
        accepted(self.shared_log.propose(SharedBody::Control(Control::EmptyTrash)).await?)
    }

    /// Refuses a value that the volume cannot honour at its present version.
    pub(super) fn check_trash_days(&self, days: u32) -> Result<(), Failure> {
        let version = self.state.header()?.version;
        if days > MAX_TRASH_DAYS {
            return Err(Failure::Message(format!("trash_days: at most {MAX_TRASH_DAYS}, not {days}")));
        }
        if days > 0 && version < TRASH_SINCE {
            let what = format!("trash_days: a trash needs version {TRASH_SINCE}, and the volume is at version {version}");
            return Err(Failure::Message(format!("{what}; use 0 until `farshore upgrade` has raised it")));
        }
        Ok(())
    }
}
