//! Moves a volume's primary to another region (laws 19 to 22; decisions 0088 to 0090).
//!
//! The operations are [`Deployment::switchover`], [`Deployment::failover`] with [`Deployment::preview_failover`], [`Deployment::failback`]
//! and [`Deployment::fence`]. What failovers have lost is handled by [`Deployment::losses`], [`Deployment::export_losses`] and
//! [`Deployment::dismiss_losses`].
//!
//! The clusters make and store all decisions. An operation only asks and waits, so it may end at any step and be repeated.
//!
//! An outcome serializes to the JSON of its command. It displays as the text that follows the steps which the operation has reported as done.

mod absent;
mod all;
mod changes;
mod clusters;
mod copier;
mod export;
mod export_dir;
mod export_xattrs;
mod failback;
mod failover;
mod fence;
mod inspection;
mod kept;
mod lines;
mod losses;
mod manifest;
mod manifest_file;
mod preview;
mod receipts;
mod safety;
mod survey;
mod switchover;
mod zones;

pub use absent::Gaps;
pub use all::{Failbacks, FailedVolume, Failovers};
pub use changes::Change;
pub(crate) use changes::KEY_ROTATE;
pub(crate) use clusters::Clusters;
pub use clusters::Mount;
pub use export::{Exported, Outputs};
pub use failback::{Failback, FailbackOptions};
pub use failover::{Failover, FailoverOptions};
pub use farshore_wire::handover::At;
pub use fence::{Fence, FenceOptions};
pub use lines::{Line, Summary};
pub use losses::Losses;
pub use manifest::{DismissOptions, Dismissal, Export, ManifestOptions, NOT_EXPORTED};
pub use preview::{Choice, FailoverPreview};
pub use switchover::{Switchover, SwitchoverOptions};

use crate::Context;
#[cfg(doc)]
use crate::Deployment;
use crate::text::Table;
use farshore_types::name::printable;

/// Most rows of a table. JSON has all.
const ROWS_MAX: usize = 40;

/// Reports a note of one line. Escapes control characters, because the line may have untrusted text.
fn remark(context: &Context, line: &str) {
    context.note(&printable(line));
}

/// Renders a table of the first items. `all` names the command or option that lists all of them.
fn bounded<T>(head: &[&str], items: &[T], all: &str, row: impl Fn(&T) -> Vec<String>) -> String {
    let mut table = Table::new(head);
    items.iter().take(ROWS_MAX).for_each(|item| table.row(row(item)));
    match items.len() {
        0 => String::new(),
        1..=ROWS_MAX => table.render(),
        count => format!("{}... and {} more; {all} lists all\n", table.render(), count - ROWS_MAX),
    }
}
