use super::demand::{MISSES, WALK};
use super::kept::{CROWDED_US, LOOKUPS_FOR_A_PAGE, PAGE, UNUSED_US};
use super::*;
use farshore_types::{Attr, DirEntry, NodeKind};

const DIR: Ino = Ino(10);
const FILE: Ino = Ino(11);
const OPEN: Query = Query::Open { ino: FILE };
const FROM: LogIndex = LogIndex(5);

fn lookup(name: &str) -> Query {
    Query::Lookup { parent: DIR, name: name.into() }
}

fn file() -> Result<QueryReply, ErrorKind> {
    Ok(QueryReply::Attr(Attr::zero(FILE, NodeKind::File)))
}

fn answer(holder: &mut Holder, query: &Query, result: &Result<QueryReply, ErrorKind>, covers: &[Option<Ino>]) -> bool {
    holder.answered(holder.ticket(query).unwrap(), Answer { query, result, index: FROM, covers }, 0)
}

/// Sends the due request at this time, and grants all of it.
fn renew(holder: &mut Holder, now_us: u64) -> bool {
    let Due::Request(request) = holder.due(now_us) else { return false };
    holder.promised(&v1::Promised { is_renewed: true, directories: request.directories, index: FROM.0 }, true, now_us);
    true
}

/// Returns the number of queries until the directory is promised.
fn earn(holder: &mut Holder, directory: Ino) -> u32 {
    let is_given = |_: &u32| !answer(holder, &OPEN, &file(), &[Some(directory)]) && renew(holder, 0);
    (1..1000).find(is_given).unwrap()
}

fn promised() -> Holder {
    let mut holder = Holder::default();
    holder.connected();
    assert_eq!(earn(&mut holder, DIR), MISSES);
    holder
}

fn with_file() -> Holder {
    let mut holder = promised();
    assert!(answer(&mut holder, &lookup("f"), &file(), &[Some(DIR); 2]));
    holder
}

#[test]
fn law_29_a_promise_counts_from_its_request_and_one_renewal_revives_what_was_kept() {
    let mut holder = with_file();
    assert_eq!(holder.due(1), Due::Nothing(Some(PROMISE_US)), "an idle client does not renew");
    assert_eq!(holder.due(PROMISE_US), Due::Report(v1::PromiseReport { rests: true, ..Default::default() }));
    assert_eq!(holder.due(PROMISE_US), Due::Nothing(None));
    assert_eq!(holder.look(&lookup("f"), PROMISE_US - 1), Look::Soon, "a caller may have read the clock before the report");
    assert!(matches!(holder.due(2 * PROMISE_US), Due::Request(_)));
    holder.promised(&v1::Promised { is_renewed: true, ..Default::default() }, true, 3 * PROMISE_US - 1);
    assert_eq!(holder.look(&lookup("f"), 3 * PROMISE_US - 1), Look::Found(file(), FROM));
    assert_eq!(holder.look(&lookup("f"), 3 * PROMISE_US), Look::Soon);
}

#[test]
fn law_29_the_answer_to_a_recall_names_the_files_that_were_opened() {
    let mut holder = with_file();
    assert_eq!(holder.look(&OPEN, 1), Look::Found(file(), FROM));
    holder.recalled([DIR], 7, 2);
    assert_eq!([OPEN, lookup("f")].map(|query| holder.look(&query, 2)), [Look::Ask, Look::Ask]);
    assert_eq!(holder.due(2), Due::Report(v1::PromiseReport { obeyed: 7, open: vec![FILE.0], ..Default::default() }));
}

#[test]
fn law_29_an_answer_that_is_older_than_its_promise_or_of_an_earlier_connection_is_not_kept() {
    let mut holder = promised();
    let ticket = holder.ticket(&OPEN).unwrap();
    let late = Answer { query: &OPEN, result: &file(), index: LogIndex(FROM.0 - 1), covers: &[Some(DIR)] };
    assert!(!holder.answered(ticket, late, 0));
    holder.disconnected();
    holder.connected();
    earn(&mut holder, DIR);
    assert!(!holder.answered(ticket, Answer { index: FROM, ..late }, 0));
    assert_eq!(holder.look(&OPEN, 0), Look::Ask);
}

#[test]
fn law_29_a_promise_covers_only_the_name_of_a_subdirectory_or_of_a_file_with_two_names() {
    for cover in [None, Some(FILE)] {
        let mut holder = promised();
        answer(&mut holder, &lookup("f"), &file(), &[Some(DIR), cover]);
        assert_eq!([OPEN, lookup("f")].map(|query| holder.look(&query, 0)), [Look::Ask, Look::Ask]);
    }
}

#[test]
fn pages_in_a_row_answer_listings_and_missing_names() {
    let page = |names: &[&str], more| {
        let entry =
            |name: &&str| DirEntry { name: (*name).into(), attr: Attr::zero(Ino(name.as_bytes()[0].into()), NodeKind::File) };
        Ok(QueryReply::Entries { entries: names.iter().map(entry).collect(), more })
    };
    let list = |after: Option<&str>, limit| Query::ReadDir { ino: DIR, after: after.map(Into::into), limit };
    let (mut holder, missing) = (promised(), Look::Found(Err(ErrorKind::NotFound), FROM));
    assert_eq!(holder.list_ahead(&lookup("a"), 0).unwrap().0, list(None, PAGE));
    answer(&mut holder, &list(None, 2), &page(&["b", "d"], true), &[Some(DIR); 3]);
    answer(&mut holder, &list(Some("f"), 2), &page(&["h"], false), &[Some(DIR); 2]);
    assert_eq!(holder.look(&lookup("c"), 0), missing);
    assert_eq!(holder.look(&list(None, 1), 0), Look::Found(page(&["b"], true), FROM));
    assert_eq!([lookup("f"), list(None, 9)].map(|query| holder.look(&query, 0)), [Look::Ask, Look::Ask], "there is a gap");
    let ahead: Vec<Query> = (0..LOOKUPS_FOR_A_PAGE).filter_map(|_| Some(holder.list_ahead(&lookup("f"), 0)?.0)).collect();
    assert_eq!(ahead, [list(Some("d"), PAGE)]);
    answer(&mut holder, &ahead[0], &page(&["f", "h"], false), &[Some(DIR); 3]);
    assert_eq!(holder.look(&list(Some("b"), 3), 0), Look::Found(page(&["d", "f", "h"], false), FROM));
    assert_eq!([lookup("z"), lookup(&"z".repeat(256))].map(|query| holder.look(&query, 0)), [missing, Look::Ask]);
}

#[test]
fn a_client_asks_sooner_in_a_walk_later_after_a_recall_and_never_between_its_own_creates() {
    let mut holder = promised();
    assert!((1..WALK).all(|at| earn(&mut holder, Ino(100 + u64::from(at))) == MISSES));
    assert_eq!(earn(&mut holder, Ino(200)), 1);
    holder.recalled([DIR], 0, 0);
    assert_eq!(earn(&mut holder, DIR), 4 * MISSES);
    for _ in 0..10 {
        answer(&mut holder, &OPEN, &file(), &[Some(Ino(300))]);
        holder.changing(Ino(300));
    }
    assert!(!renew(&mut holder, 0));
}

#[test]
fn law_27_memory_is_bounded_and_unused_promises_go_back() {
    for (names, age_us) in [(1, UNUSED_US), (1000, CROWDED_US)] {
        let mut holder = Holder::default();
        holder.set_capacity(10);
        holder.connected();
        earn(&mut holder, DIR);
        let is_kept = |at: &u32| answer(&mut holder, &lookup(&at.to_string()), &Err(ErrorKind::NotFound), &[Some(DIR)]);
        assert!((1..40).contains(&(0..names).filter(is_kept).count()));
        assert_eq!([age_us / 2, age_us].map(|now_us| holder.kept.make_room(now_us)), [vec![], vec![DIR]]);
        assert!(!holder.kept.is_full());
    }
}

#[test]
fn an_occasional_query_renews_nothing() {
    let mut holder = with_file();
    assert!((2..40).all(|turn| holder.look(&OPEN, turn * DORMANT_US) == Look::Ask && !renew(&mut holder, turn * DORMANT_US)));
    assert_eq!((1..99).find(|_| holder.look(&OPEN, 40 * DORMANT_US) == Look::Soon), Some(WAKING_QUERIES));
}
