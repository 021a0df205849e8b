//! What clients with write-back keep back. A client has series only while it has a journal.

use super::{Labels, Text, shown};
use farshore_wire::journal::JournalView;
use farshore_wire::view::LagView;

type Figure = fn(&JournalView) -> f64;
const FAMILIES: [(&str, &str, Figure); 3] = [
    ("farshore_journal_changes", "Changes that the client keeps back.", |journal| journal.changes as f64),
    ("farshore_journal_bytes", "Written data that the client keeps back.", |journal| journal.bytes as f64),
    ("farshore_journal_age_seconds", "Age of the oldest change that the client keeps back.", |journal| {
        journal.oldest_seconds.unwrap_or(0.0)
    }),
];

pub(super) fn render(text: &mut Text, view: &LagView) {
    if shown(view).next().is_none() {
        return;
    }
    let labels = |journal: &JournalView| -> Labels {
        let all = [("volume", &view.volume), ("journal", &journal.id), ("host", &journal.host), ("mount", &journal.mount)];
        all.into_iter().map(|(key, value)| (key, value.clone())).collect()
    };
    for (name, help, figure) in FAMILIES {
        let samples: Vec<_> = view.journals.iter().map(|journal| (labels(journal), figure(journal))).collect();
        text.family(name, help, &samples);
    }
    let state = |journal: &JournalView| ([labels(journal), vec![("state", journal.state.word().to_owned())]].concat(), 1.0);
    let states: Vec<_> = view.journals.iter().map(state).collect();
    text.family("farshore_journal_state_info", "How the client that owns the journal stands.", &states);
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::journal::JournalState;
    use farshore_wire::view::RegionLag;

    #[test]
    fn law_28_each_journal_has_its_series_while_the_figures_are_recent() {
        let journal = JournalView {
            id: "j".into(),
            host: "a\"b".into(),
            mount: "/data".into(),
            state: JournalState::Away,
            changes: 3,
            bytes: 10,
            oldest_seconds: Some(2.5),
            ..JournalView::default()
        };
        let rendered = |age: f64| {
            let regions = vec![RegionLag { age_seconds: Some(age), ..RegionLag::default() }];
            let mut text = Text::default();
            render(&mut text, &LagView { volume: "v".into(), regions, journals: vec![journal.clone()], ..LagView::default() });
            text.0
        };
        for expected in ["changes{L} 3", "bytes{L} 10", "age_seconds{L} 2.5", "state_info{L,state=\"away\"} 1"] {
            let expected = expected.replace('L', r#"volume="v",journal="j",host="a\"b",mount="/data""#);
            assert!(rendered(0.5).lines().any(|line| line == format!("farshore_journal_{expected}")), "no {expected}");
        }
        assert_eq!(rendered(90.0), "");
    }
}
