use super::*;
use farshore_meta::{Applied, Changes, Scope};

const READER: SessionId = SessionId([1; 16]);
const WRITER: SessionId = SessionId([2; 16]);
const OTHER: SessionId = SessionId([3; 16]);
const TERMS: Terms = Terms { session: READER, connection: 7, is_binding: true, patience_us: None };
const DIR: Ino = Ino(10);
const FILE: Ino = Ino(11);
const ELSEWHERE: Ino = Ino(12);
const WRITE: Scope = Scope::Changed { ino: FILE, directory: DIR };
const INDEX: LogIndex = LogIndex(5);

fn promised(terms: Terms) -> ClientGrantor {
    let mut grantor = ClientGrantor::default();
    assert_eq!(ask(&mut grantor, terms, 0), Some(vec![DIR]));
    grantor
}

fn ask(grantor: &mut ClientGrantor, terms: Terms, now: LocalTime) -> Option<Vec<Ino>> {
    grantor.renew(terms, vec![(DIR, vec![])], now)
}

fn apply(grantor: &mut ClientGrantor, changes: Changes, now: LocalTime) -> Vec<Notice> {
    grantor.applied(&Applied { index: INDEX, outcomes: vec![], changes }, now)
}

fn change(grantor: &mut ClientGrantor, by: SessionId, scope: Scope, now: LocalTime) -> Vec<Notice> {
    apply(grantor, Changes { scopes: vec![(by, scope)], ..Changes::default() }, now)
}

fn recalls(notices: &[Notice]) -> bool {
    notices.iter().any(|notice| matches!(notice, Notice::Recall { directory: DIR, .. }))
}

fn obey(grantor: &mut ClientGrantor, now: LocalTime) {
    grantor.reported(TERMS.connection, &v1::PromiseReport { obeyed: grantor.last_serial, ..Default::default() }, now);
}

fn may_be_open(grantor: &ClientGrantor) -> bool {
    grantor.maybe_open(FILE..=FILE).next().is_some()
}

#[test]
fn law_29_a_change_waits_for_its_recall_and_the_directory_is_promised_again_when_it_is_quiet() {
    let mut grantor = promised(TERMS);
    assert!(recalls(&change(&mut grantor, WRITER, WRITE, 1)));
    assert!(!recalls(&change(&mut grantor, OTHER, WRITE, 1)), "one recall serves both");
    assert!(grantor.holds(WRITER, INDEX) && grantor.holds(OTHER, LogIndex(9)) && !grantor.holds(WRITER, LogIndex(4)));
    obey(&mut grantor, 2);
    assert_eq!(change(&mut grantor, WRITER, WRITE, 3), [Notice::Watch { session: READER, ino: FILE }]);
    assert!(!grantor.holds(WRITER, INDEX) && !may_be_open(&grantor));
    grantor.sweep(WATCHED_US + 2);
    assert!(grantor.promises.is_empty());
    assert_eq!([2, 3].map(|us| ask(&mut grantor, TERMS, BUSY_US + us)), [Some(vec![]), Some(vec![DIR])]);
}

#[test]
fn law_29_a_frozen_client_delays_writers_once_and_keeps_what_it_may_have_opened() {
    let mut grantor = promised(TERMS);
    change(&mut grantor, WRITER, WRITE, 1);
    assert_eq!(ask(&mut grantor, TERMS, 9), Some(vec![]), "this renewal does not prolong the wait");
    grantor.tick(KEPT_US - 1);
    assert!(grantor.holds(WRITER, INDEX));
    grantor.tick(KEPT_US);
    change(&mut grantor, WRITER, WRITE, KEPT_US);
    assert!(!grantor.holds(WRITER, INDEX) && may_be_open(&grantor));
    assert_eq!(ask(&mut grantor, TERMS, BARRED_US), None);
    assert!(ask(&mut grantor, TERMS, KEPT_US + BARRED_US).is_some());
}

#[test]
fn nobody_waits_for_a_client_at_rest_on_a_mirror_for_itself_or_for_a_change_of_no_session() {
    let mut resting = promised(TERMS);
    resting.reported(TERMS.connection, &v1::PromiseReport { rests: true, ..Default::default() }, 1);
    assert!(recalls(&change(&mut resting, WRITER, WRITE, 2)) && !may_be_open(&resting));
    let mut mirror = promised(Terms { is_binding: false, ..TERMS });
    assert!(recalls(&change(&mut mirror, WRITER, WRITE, 2)) && may_be_open(&mirror));
    let mut own = promised(TERMS);
    assert!(recalls(&change(&mut own, READER, WRITE, 2)) && own.busy.is_empty());
    let mut expired = promised(TERMS);
    assert!(recalls(&apply(&mut expired, Changes { unawaited: vec![WRITE], ..Changes::default() }, 2)) && may_be_open(&expired));
    assert!([resting, mirror, own, expired].iter().all(|grantor| grantor.holds.is_empty()));
}

#[test]
fn law_29_a_file_that_has_left_its_directory_stays_covered_until_the_recall_is_answered() {
    let mut grantor = promised(TERMS);
    change(&mut grantor, WRITER, Scope::Left { ino: FILE, directory: DIR }, 1);
    change(&mut grantor, OTHER, Scope::Changed { ino: FILE, directory: ELSEWHERE }, 2);
    assert!(grantor.holds(OTHER, INDEX));
}

#[test]
fn law_29_promises_outlive_their_connection_until_the_client_has_returned() {
    let mut grantor = promised(TERMS);
    grantor.closed(TERMS.connection);
    grantor.sweep(1);
    change(&mut grantor, WRITER, WRITE, 1);
    assert!(grantor.holds(WRITER, INDEX) && grantor.awaits_anybody(2));
    grantor.returned(READER, false, LATE_US + 1);
    assert!(!grantor.holds(WRITER, INDEX) && grantor.promises.is_empty() && grantor.barred_until.is_empty());
}

#[test]
fn law_29_a_new_leader_waits_until_each_holder_has_returned_or_its_promises_have_expired() {
    for has_returned in [true, false] {
        let mut grantor = ClientGrantor::default();
        grantor.begin_lead([READER].into(), 0);
        grantor.returned(READER, has_returned, 1);
        grantor.tick(KEPT_US - 1);
        assert_eq!((grantor.holds(WRITER, INDEX), grantor.holders(1).contains(&READER)), (!has_returned, !has_returned));
        grantor.tick(KEPT_US);
        assert!(!grantor.holds(WRITER, INDEX));
    }
}

#[test]
fn a_tree_that_may_leave_a_confined_client_s_reach_is_recalled() {
    let mut grantor = ClientGrantor::default();
    grantor.renew(TERMS, vec![(DIR, vec![ELSEWHERE])], 0);
    assert!(!recalls(&change(&mut grantor, WRITER, Scope::Changed { ino: ELSEWHERE, directory: ELSEWHERE }, 1)));
    assert!(recalls(&change(&mut grantor, WRITER, Scope::Left { ino: ELSEWHERE, directory: Ino::ROOT }, 1)));
    assert!(grantor.holds(WRITER, INDEX));
}

#[test]
fn law_27_a_client_has_a_bounded_table_which_ends_with_its_session() {
    let mut grantor = promised(TERMS);
    let many = (0..CLIENT_PROMISES_MAX as u64).map(|at| (Ino(100 + at), vec![])).collect();
    assert_eq!(grantor.renew(TERMS, many, 0).map(|given| given.len()), Some(CLIENT_PROMISES_MAX - 1));
    grantor.closed(TERMS.connection);
    for at in 0..=changes::EXPOSED_MAX as u64 {
        change(&mut grantor, WRITER, Scope::Changed { ino: Ino(u64::MAX - at), directory: DIR }, KEPT_US);
    }
    grantor.sweep(BARRED_US);
    assert_eq!(grantor.exposed.len(), changes::EXPOSED_MAX);
    grantor.give_up(|session| session == READER);
    grantor.sweep(BARRED_US);
    assert!(grantor.tables.is_empty() && grantor.promises.is_empty() && grantor.exposed.is_empty());
}

#[test]
fn law_29_a_closed_directory_awaits_its_holders_holds_no_reply_and_is_promised_only_after_its_last_change() {
    let mut grantor = promised(TERMS);
    assert!(recalls(&grantor.close(DIR, None, 1)) && !recalls(&grantor.close(DIR, None, 1)));
    assert_eq!(
        [(DIR, KEPT_US - 1), (DIR, KEPT_US), (ELSEWHERE, 1)].map(|(ino, now)| grantor.awaits(ino, now)),
        [true, false, false]
    );
    assert!(!grantor.holds(OTHER, INDEX));
    obey(&mut grantor, 2);
    assert!(!grantor.awaits(DIR, 2));
    for given in [vec![], vec![DIR]] {
        grantor.reopen(DIR);
        assert_eq!(ask(&mut grantor, TERMS, 3), Some(given));
    }
    grantor.begin_lead([OTHER].into(), 10);
    assert!(grantor.awaits(ELSEWHERE, KEPT_US) && !grantor.awaits(ELSEWHERE, KEPT_US + 10));
}

#[test]
fn a_silent_client_keeps_no_file_that_was_made_after_its_promises_had_expired() {
    for made_us in [KEPT_US - 1, KEPT_US] {
        let mut grantor = promised(TERMS);
        apply(&mut grantor, Changes { made: vec![(DIR, FILE)], ..Changes::default() }, made_us);
        change(&mut grantor, WRITER, WRITE, KEPT_US);
        assert_eq!(may_be_open(&grantor), made_us < KEPT_US);
    }
}
