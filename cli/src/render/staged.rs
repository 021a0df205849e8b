//! Data that clients could not commit for a while, below `farshore status` and in `farshore staged list`.

use crate::output::{Table, bytes};
use farshore_wire::view::StagedView;

/// What a journal's conflict directory is.
pub const NOT_REPLAYED: &str = "it has the files of a journal that could not be committed, and not-applied.txt lists its changes";
/// Why staged data has become a conflict copy.
pub const NOT_UPLOADED: &str = "the file was changed or removed meanwhile, or the data was written under a lock";

/// A table of the staged data, and the conflict copies; empty if there is neither.
pub fn staged(reports: &[StagedView]) -> String {
    let waits: Vec<&StagedView> = reports.iter().filter(|report| report.files > 0).collect();
    let mut text = String::new();
    if !waits.is_empty() {
        let mut table = Table::new(&["NOT COMMITTED", "FILES", "BYTES", "SINCE", "HOST", "MOUNT", "KEPT IN"]);
        for report in waits {
            let kept_in = if report.directory.is_empty() { "memory only".to_owned() } else { shown(&report.directory) };
            let figures = [report.files.to_string(), bytes(report.bytes), report.since.clone()];
            let locations = [shown(&report.host), shown(&report.mount), kept_in];
            table.row(std::iter::once(short(report)).chain(figures).chain(locations).collect());
        }
        text.push_str(&table.render());
    }
    for report in reports {
        for path in &report.conflicts {
            let (id, path) = (short(report), shown(path));
            if path.contains(&format!("/conflict-{id}")) {
                text.push_str(&format!("{id}  conflict directory {path}: {NOT_REPLAYED}\n"));
            } else {
                text.push_str(&format!("{id}  conflict copy {path}: {NOT_UPLOADED}\n"));
            }
        }
    }
    text
}

/// The first digits of the id, which `farshore staged dismiss` takes.
fn short(report: &StagedView) -> String {
    report.id.chars().take(8).collect()
}

/// Escapes control characters, which may come from names of files.
fn shown(text: &str) -> String {
    let escaped = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    if text.is_empty() { "-".to_owned() } else { text.chars().map(escaped).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_is_a_table_and_conflict_copies_are_named() {
        let waits = StagedView {
            id: "0123456789abcdef".into(),
            host: "gpu-1".into(),
            mount: "/data".into(),
            directory: "/cache/staged".into(),
            files: 2,
            bytes: 3 << 20,
            since: "2026-11-20T14:02:31Z".into(),
            conflicts: vec![],
        };
        let in_memory = StagedView { id: "fedcba9876".into(), directory: String::new(), mount: String::new(), ..waits.clone() };
        let copied = StagedView { files: 0, conflicts: vec!["/a\u{1b}.conflict".into()], ..waits.clone() };
        let expected = "\
NOT COMMITTED  FILES  BYTES    SINCE                 HOST   MOUNT  KEPT IN
01234567       2      3.0 MiB  2026-11-20T14:02:31Z  gpu-1  /data  /cache/staged
fedcba98       2      3.0 MiB  2026-11-20T14:02:31Z  gpu-1  -      memory only
01234567  conflict copy /a\\u{1b}.conflict: the file was changed or removed meanwhile, or the data was written under a lock
";
        assert_eq!(staged(&[waits, in_memory, copied]), expected);
        assert_eq!(staged(&[]), "");
        let journal =
            StagedView { id: "0123456789".into(), conflicts: vec!["/conflict-01234567".into()], ..StagedView::default() };
        assert!(staged(&[journal]).starts_with("01234567  conflict directory /conflict-01234567: "));
    }
}
