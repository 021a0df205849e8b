//! Shows the changes of regions, tokens and settings that a failover undoes.

use super::bounded;
use super::zones::Renames;
use crate::zones::paths::{AskZone, PathNames};
use farshore_types::loss::LostChange;
use farshore_types::name::{printable, text};
use farshore_types::zone::ZoneId;
use farshore_types::{LogIndex, rfc3339};
use serde::Serialize;

/// The action of a change of the keyring.
pub(crate) const KEY_ROTATE: &str = "key rotate";

/// A change of regions, tokens or settings that a failover undoes. Scripts rely on these names.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Change {
    pub epoch: u64,
    pub index: LogIndex,
    pub time: String,
    pub action: String,
    pub detail: String,
}

impl From<&LostChange> for Change {
    fn from(change: &LostChange) -> Change {
        let LostChange { epoch, index, time, action, detail } = change.clone();
        Change { epoch: epoch.number, index, time: rfc3339(time.0), action, detail }
    }
}

/// Puts the volume's paths into the changes that a zone has described. Several zones may have the same change, so each names its own.
pub(super) async fn translate(
    names: &mut PathNames<impl AskZone>,
    renames: &mut Renames,
    zone: ZoneId,
    changes: &mut [LostChange],
) {
    for LostChange { epoch, time, detail, .. } in changes {
        if let Some(start) = detail.find(" /@").map(|space| space + 1) {
            let end = detail.len() - detail[start + 2..].trim_start_matches(|it: char| it.is_ascii_digit() || it == '-').len();
            let path = renames.path_at(names, zone, &detail.as_bytes()[start..end], (*epoch, *time)).await;
            detail.replace_range(start..end, &text(&path));
        }
        if !zone.is_first() {
            *detail += &format!(" (zone {zone})");
        }
    }
}

/// A table with a heading; nothing if there are no changes. `all` names the command or option that lists all of them.
pub fn table(heading: &str, changes: &[Change], all: &str) -> String {
    if changes.is_empty() {
        return String::new();
    }
    let row = |change: &Change| vec![change.time.clone(), change.action.clone(), printable(&change.detail)];
    let repeated = [
        ("token revoke", "the volume repeats revocations by itself; `farshore token list` shows the result\n"),
        (
            KEY_ROTATE,
            "from version 3 on, the new primary keeps the rotations that it had got; `farshore key list` shows the result\n",
        ),
    ];
    let is_undone = |action: &str| changes.iter().any(|change| change.action == action);
    let note: String = repeated.into_iter().filter_map(|(action, note)| is_undone(action).then_some(note)).collect();
    format!("{heading}:\n{}{note}", bounded(&["TIME", "CHANGE", "DETAIL"], changes, all, row))
}
