use super::*;
use farshore_wire::health::{ConcernView, RegionVerdict};
use farshore_wire::view::{LagView, RegionLag, StatusView};

/// Looks at a region with these concerns, and returns the texts of the events.
fn observe(recorder: &mut Recorder, events: &mut Events, second: u64, concerns: &[&str]) -> Vec<String> {
    let concern = |name: &&str| ConcernView { concern: (*name).into(), level: Level::Late, text: format!("{name} at {second}") };
    let verdicts =
        vec![RegionVerdict { region: "r".into(), concerns: concerns.iter().map(concern).collect(), ..Default::default() }];
    let lag = LagView { regions: vec![RegionLag { region: "r".into(), ..RegionLag::default() }], verdicts, ..LagView::default() };
    let found = recorder
        .observe(Observation { lag: &lag, status: &StatusView::default(), replication: &[], probes: &[] }, second * 1_000_000);
    found.iter().for_each(|event| events.push(event.clone()));
    found.into_iter().map(|event| event.text).collect()
}

#[test]
fn a_concern_has_one_beginning_and_one_end_whatever_flickers_hides_it_or_restarts() {
    let (mut recorder, mut events) = (Recorder::default(), Events::default());
    let script: [(u64, &[&str], &[&str]); 11] = [
        (0, &["data_late"], &[]),
        (3, &[], &[]),
        (4, &["data_late"], &[]),
        (8, &["data_late"], &[]),
        (9, &["data_late"], &["data_late at 9"]),
        (20, &["data_late"], &[]),
        (21, &["unheard"], &["unheard at 21"]),
        (40, &["unheard"], &[]),
        (41, &[], &["over: unheard at 21"]),
        (46, &[], &["over: data_late at 9"]),
        (60, &[], &[]),
    ];
    for (second, concerns, expected) in script {
        if second == 20 || second == 60 {
            recorder = Recorder::after(&events);
        }
        assert_eq!(observe(&mut recorder, &mut events, second, concerns), expected, "at {second}");
    }
}

#[test]
fn law_27_the_file_is_bounded_and_a_torn_line_costs_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let (mut file, mut events) = (EventFile::new(directory.path()), Events::default());
    for _ in 0..5 {
        (0..EVENTS_MAX / 2).for_each(|_| events.push(Event::default()));
        let due = file.due(&events);
        file.write(&due).unwrap();
    }
    let path = directory.path().join(FILE);
    std::fs::File::options().append(true).open(&path).unwrap().write_all(b"{\"id\":").unwrap();
    let (mut file, mut events) = (EventFile::new(directory.path()), Events::of(read(directory.path()).unwrap()));
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), EVENTS_MAX + 1);
    events.push(Event::default());
    let due = file.due(&events);
    file.write(&due).unwrap();
    assert!(read(directory.path()).unwrap().iter().map(|event| event.id).eq(15_002..=25_001));
}

#[test]
fn law_26_an_event_has_a_golden_text() {
    let golden = r#"{"id":7,"time_us":9,"kind":"node","region":"r","level":"late","text":"t","subject":"node/r/a","state":null}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Event>(golden).unwrap()).unwrap(), golden);
    farshore_mutate::each(golden.as_bytes(), |bytes| serde_json::from_slice::<Event>(bytes).is_ok());
}
