//! The clients' journals as text, for all commands that show them.

use crate::text::{Table, bytes, known, or_dash, seconds};
use farshore_types::{Withheld, counted};
use farshore_wire::journal::JournalView;

/// The page that says what to do about a client that does not commit its changes.
pub const RUNBOOK: &str = "runbooks/client-lost.md";
/// Most rows of a table below other output.
pub const ROWS_MAX: usize = 40;
/// Most clients that a sentence names.
const NAMED_MAX: usize = 3;

/// A table of at most `rows_max` journals that may have changes; empty if there is none. `unlisted` counts those that the view lacks.
pub fn table(journals: &[JournalView], unlisted: u64, rows_max: usize) -> String {
    let shown: Vec<&JournalView> = journals.iter().filter(|journal| !journal.is_idle()).collect();
    if shown.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["KEPT BACK", "STATE", "CHANGES", "BYTES", "OLDEST", "HOST", "MOUNT", "CACHE DIR"]);
    for journal in shown.iter().take(rows_max) {
        table.row(vec![
            journal.id.chars().take(8).collect(),
            journal.state.word().to_owned(),
            journal.changes.to_string(),
            bytes(journal.bytes),
            known(journal.oldest_seconds, seconds),
            or_dash(&journal.host),
            or_dash(&journal.mount),
            or_dash(&journal.cache_dir),
        ]);
    }
    match shown.len().saturating_sub(rows_max) as u64 + unlisted {
        0 => table.render(),
        more => format!("{}and {}\n", table.render(), counted(more, "more journal")),
    }
}

/// `12 changes (3.0 MiB, the oldest 41 s old) on gpu-1:/data, gpu-2:/data`.
pub fn summary<'a>(journals: impl IntoIterator<Item = &'a JournalView>) -> String {
    let journals: Vec<&JournalView> = journals.into_iter().collect();
    let sum = |figure: fn(&JournalView) -> u64| journals.iter().fold(0_u64, |sum, journal| sum.saturating_add(figure(journal)));
    let oldest = journals.iter().filter_map(|journal| journal.oldest_seconds).max_by(f64::total_cmp);
    let age = oldest.map(|age| format!(", the oldest {} old", seconds(age))).unwrap_or_default();
    let mut clients: Vec<String> = journals.iter().take(NAMED_MAX).map(|journal| journal.client()).collect();
    clients.extend((journals.len() > NAMED_MAX).then(|| format!("and {} more", journals.len() - NAMED_MAX)));
    format!("{} ({}{age}) on {}", counted(sum(|it| it.changes), "change"), bytes(sum(|it| it.bytes)), clients.join(", "))
}

/// `12 changes of gpu-1:/data`, by the client's last report.
pub(crate) fn withheld(Withheld { host, mount, changes }: &Withheld) -> String {
    let client = JournalView { host: host.clone(), mount: mount.clone(), ..JournalView::default() }.client();
    let changes = if *changes == 0 { "the last changes".to_owned() } else { counted(*changes, "change") };
    farshore_types::name::printable(&format!("{changes} of {client}"))
}

/// The note for a restored state that lacks these changes.
pub(crate) fn lacking(state: &str, lacks: &[String]) -> Option<String> {
    (!lacks.is_empty()).then(|| format!("{state} may lack what clients with write-back kept back then: {}", lacks.join(", ")))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use farshore_wire::journal::JournalState;

    /// A journal with two changes of this age, or an empty one.
    pub(crate) fn journal(host: &str, state: JournalState, oldest_seconds: Option<f64>) -> JournalView {
        let changes = if oldest_seconds.is_some() { 2 } else { 0 };
        JournalView {
            id: "0123456789abcdef".into(),
            host: host.into(),
            mount: "/data".into(),
            cache_dir: "/cache".into(),
            state,
            changes,
            bytes: changes << 20,
            oldest_seconds,
            ..JournalView::default()
        }
    }

    #[test]
    fn a_table_leaves_out_only_clients_that_are_known_to_keep_nothing() {
        let journals = [
            journal("a\u{1b}", JournalState::Away, None),
            journal("b", JournalState::Active, Some(41.0)),
            journal("c", JournalState::Active, None),
        ];
        let expected = "\
KEPT BACK  STATE   CHANGES  BYTES    OLDEST  HOST   MOUNT  CACHE DIR
01234567   away    0        0 B      -       a\\033  /data  /cache
01234567   active  2        2.0 MiB  41 s    b      /data  /cache
";
        assert_eq!(table(&journals, 0, ROWS_MAX), expected);
        assert!(table(&journals, 5, 1).ends_with("/cache\nand 6 more journals\n"));
        assert_eq!(table(&journals[2..], 0, ROWS_MAX), "");
    }

    #[test]
    fn a_summary_adds_up_and_names_the_first_clients() {
        let journals =
            [("a", 3.0), ("b", 41.0), ("c", 1.0), ("d", 1.0)].map(|(host, age)| journal(host, JournalState::Active, Some(age)));
        assert_eq!(summary(&journals), "8 changes (8.0 MiB, the oldest 41 s old) on a:/data, b:/data, c:/data, and 1 more");
        assert_eq!(summary([&journal("a", JournalState::Away, None)]), "0 changes (0 B) on a:/data");
    }
}
