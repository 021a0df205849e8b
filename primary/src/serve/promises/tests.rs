//! Runs a grantor against a holder, with times that the tests choose.

use super::grantor::{BARRED_US, LATE_US, TOO_LATE_US};
use super::holder::{HURRIED_US, RENEW_US};
use super::table::{AGE_MAX_US, PROMISES_MAX};
use super::*;
use crate::plant::{PromiseFault, set_promise_fault};
use farshore_meta::{Changes, Passage, Scope};
use farshore_types::{ClusterId, Ino, LogIndex, SessionId};
use farshore_wire::v1;

const EU: ClusterId = ClusterId(1);
/// Sessions that read at the primary, and one that reads in `eu`.
const ALICE: SessionId = SessionId([1; 16]);
const BOB: SessionId = SessionId([2; 16]);
const FAR: SessionId = SessionId([3; 16]);
const DIR: Ino = Ino(7);
const OTHER: Ino = Ino(8);
const FILE: Ino = Ino(9);

/// The two leaders, on a link without delay.
struct Pair {
    grantor: Grantor,
    holder: Holder,
    feed: FeedId,
    recall: v1::Recall,
    index: LogIndex,
    now: u64,
}

impl Pair {
    fn with_promise() -> Pair {
        let mut grantor = Grantor::default();
        let (feed, recall) = (grantor.open(EU), v1::Recall::default());
        let mut pair = Pair { grantor, holder: Holder::default(), feed, recall, index: LogIndex(5), now: 0 };
        assert_eq!(pair.ask(&[DIR]).directories, [DIR.0]);
        pair
    }

    /// Sends a request, and returns the answer, which is still on its way.
    fn mark(&mut self, wanted: &[Ino]) -> v1::Mark {
        let request = self.holder.request(wanted.to_vec(), LogIndex(0), self.now);
        let mark = self.grantor.renew(self.feed, &request.directories, self.now);
        v1::Mark { stamp: request.stamp, index: Some(self.index.0), ..mark }
    }

    fn ask(&mut self, wanted: &[Ino]) -> v1::Mark {
        let mark = self.mark(wanted);
        self.holder.take_mark(&mark);
        mark
    }

    fn apply(&mut self, session: SessionId, scope: Scope) -> Option<ClusterId> {
        self.apply_all(session, &Changes { scopes: vec![(session, scope)], ..Changes::default() })
    }

    /// Adds a name that leads out of the directory. With `is_new` it is that of a new directory.
    fn passage(&mut self, session: SessionId, passage: Passage, is_new: bool) -> Option<ClusterId> {
        let directory = passage.directory;
        let made = Vec::from_iter(passage.subdirectory.filter(|_| is_new).map(|ino| (directory, ino)));
        let scopes = vec![(session, Scope::Changed { ino: directory, directory })];
        self.apply_all(session, &Changes { scopes, made, passages: vec![passage], ..Changes::default() })
    }

    fn apply_all(&mut self, session: SessionId, changes: &Changes) -> Option<ClusterId> {
        self.index = self.index.next();
        let reads_at = |session: SessionId| (session == FAR).then_some(EU);
        self.grantor.applied(self.index, changes, reads_at, self.now);
        self.grantor.blocker(session, reads_at(session), self.index)
    }

    /// Changes the file, and returns the mirror for which the reply waits.
    fn write(&mut self, session: SessionId, directory: Ino) -> Option<ClusterId> {
        self.apply(session, Scope::Changed { ino: FILE, directory })
    }

    /// The mirror gets the recalls, applies all entries, and reports that.
    fn catch_up(&mut self) {
        while let Some(recall) = self.grantor.next_recall(self.feed, &self.recall) {
            self.holder.take_recall(&recall);
            self.recall = recall;
        }
        while let Due::Reached(reached) = self.holder.due(self.index, false, self.now) {
            self.grantor.reached(self.feed, reached, self.now);
        }
    }

    fn pass(&mut self, us: u64) {
        self.now += us;
        self.grantor.tick(self.now);
    }

    /// Lets time pass with renewals.
    fn pass_renewing(&mut self, us: u64) {
        for _ in 0..us / RENEW_US {
            self.pass(RENEW_US);
            self.ask(&[]);
        }
    }

    fn is_promised(&self) -> bool {
        self.holder.is_promised(DIR, self.index, self.now)
    }

    fn waits(&mut self, session: SessionId) -> bool {
        self.grantor.blocker(session, None, self.index).is_some()
    }
}

#[test]
fn law_34_a_writer_waits_once_for_a_directory_and_nobody_else_waits() {
    let mut pair = Pair::with_promise();
    assert!(pair.is_promised() && !pair.holder.is_promised(DIR, LogIndex(4), 0), "a promise holds from its mark on");
    assert_eq!((pair.write(ALICE, OTHER), pair.write(ALICE, DIR), pair.write(BOB, OTHER)), (None, Some(EU), None));
    assert_eq!(pair.grantor.urgent(EU), LogIndex(7));
    assert_eq!(pair.write(BOB, DIR), Some(EU), "the mirror has not obeyed the recall yet");
    pair.catch_up();
    assert!(!pair.waits(ALICE) && !pair.waits(BOB) && !pair.is_promised());
    pair.pass_renewing(BUSY_US / 2);
    assert_eq!(pair.write(ALICE, DIR), None);
    pair.pass_renewing(BUSY_US - RENEW_US);
    assert!(pair.ask(&[DIR]).directories.is_empty(), "the directory is busy");
    pair.pass_renewing(RENEW_US);
    assert_eq!(pair.ask(&[DIR]).directories, [DIR.0]);
}

#[test]
fn law_34_writers_below_a_new_directory_wait_until_the_mirror_has_it_and_no_others_do() {
    let (mut pair, new, below) = (Pair::with_promise(), Ino(20), Ino(21));
    assert_eq!(pair.passage(FAR, Passage { directory: DIR, subdirectory: Some(new) }, true), None);
    assert_eq!(pair.passage(FAR, Passage { directory: new, subdirectory: Some(below) }, true), None);
    assert_eq!((pair.write(BOB, OTHER), pair.write(BOB, new), pair.write(ALICE, below)), (None, Some(EU), Some(EU)));
    pair.catch_up();
    assert!(pair.write(BOB, below).is_none() && pair.is_promised());
}

#[test]
fn law_34_everybody_waits_once_for_a_link_or_a_moved_directory_that_no_recall_has_preceded() {
    for (by, subdirectory) in [(ALICE, None), (FAR, None), (FAR, Some(OTHER))] {
        let (mut pair, passage) = (Pair::with_promise(), Passage { directory: DIR, subdirectory });
        pair.passage(by, passage, false);
        assert_eq!((pair.write(BOB, OTHER), pair.write(FAR, OTHER)), (Some(EU), None));
        pair.catch_up();
        pair.passage(by, passage, false);
        assert!(pair.write(BOB, OTHER).is_none() && !pair.is_promised());
    }
}

#[test]
fn law_39_a_link_waits_no_longer_than_a_reply_for_a_mirror_that_renews_and_never_obeys() {
    let mut pair = Pair::with_promise();
    pair.grantor.withdraw(DIR, 0);
    assert!(pair.grantor.awaits(DIR) && !pair.grantor.awaits(OTHER));
    pair.pass_renewing(LATE_US + KEPT_US + RENEW_US);
    assert!(!pair.grantor.awaits(DIR));
}

#[test]
fn law_39_a_link_below_a_new_directory_ends_the_promise_above_it() {
    let mut pair = Pair::with_promise();
    for (new, blocker) in [(Ino(20), Some(EU)), (Ino(21), None)] {
        pair.passage(FAR, Passage { directory: DIR, subdirectory: Some(new) }, true);
        pair.passage(FAR, Passage { directory: new, subdirectory: None }, false);
        assert_eq!(pair.write(BOB, OTHER), blocker);
        pair.catch_up();
    }
}

#[test]
fn without_reading_streams_nothing_is_sent_and_nothing_is_held() {
    let (mut grantor, mut holder) = (Grantor::default(), Holder::default());
    let feed = grantor.open(EU);
    assert_eq!(holder.due(LogIndex(5), false, 0), Due::Nothing { for_us: None, awaits_entry: false });
    let changes = Changes { scopes: vec![(ALICE, Scope::Changed { ino: FILE, directory: DIR })], ..Changes::default() };
    assert!(!grantor.applied(LogIndex(6), &changes, |_| None, 0));
    assert_eq!((grantor.blocker(ALICE, None, LogIndex(6)), grantor.next_recall(feed, &v1::Recall::default())), (None, None));
    assert!(grantor.is_idle());
}

#[test]
fn law_34_ages_and_promises_count_from_the_request() {
    let mut pair = Pair::with_promise();
    pair.pass(RENEW_US);
    pair.index = LogIndex(6);
    let delayed = pair.mark(&[]);
    pair.pass(5_000_000);
    pair.holder.take_mark(&delayed);
    let ages = [4, 5, 6].map(|applied| pair.holder.age_us(LogIndex(applied), pair.now));
    assert_eq!(ages, [None, Some(5_000_000 + RENEW_US), Some(5_000_000)]);
    assert_eq!([4, 5, 6].map(|applied| pair.holder.marked(LogIndex(applied))), [0, 1, 2]);
    assert!(pair.write(ALICE, DIR).is_none() && !pair.is_promised());
    set_promise_fault(Some(PromiseFault::AgeIgnored));
    assert!(pair.is_promised());
    set_promise_fault(None);
    assert_eq!(pair.ask(&[OTHER]).directories, [OTHER.0]);
    assert!(!pair.is_promised(), "a new series does not revive the promises of the last one");
}

#[test]
fn law_34_the_primary_keeps_a_promise_for_longer_than_the_mirror_trusts_it() {
    let mut pair = Pair::with_promise();
    pair.write(ALICE, DIR);
    pair.pass(PROMISE_US - 1);
    assert!(pair.is_promised() && pair.waits(ALICE));
    pair.pass(1);
    assert!(!pair.is_promised() && pair.waits(ALICE));
    pair.pass(KEPT_US - PROMISE_US);
    assert!(!pair.waits(ALICE) && pair.grantor.is_idle());
}

#[test]
fn law_34_a_new_leader_waits_for_each_entry_until_earlier_promises_have_expired() {
    for (fault, blocker) in [(Some(PromiseFault::NoGrace), None), (None, Some(EU))] {
        set_promise_fault(fault);
        let mut pair = Pair::with_promise();
        pair.grantor = Grantor::default();
        pair.feed = pair.grantor.open(EU);
        pair.grantor.begin_grace(EU, pair.now);
        assert_eq!(pair.write(ALICE, OTHER), blocker);
        pair.catch_up();
        assert!(!pair.waits(ALICE));
        pair.pass(GRACE_US - 1);
        assert_eq!(pair.write(ALICE, OTHER), blocker);
        pair.pass(1);
        assert!(!pair.waits(ALICE) && pair.grantor.is_idle());
    }
}

#[test]
fn law_34_a_mount_of_the_region_ends_no_promise_and_is_held_only_when_it_gives_up() {
    for (fault, is_held) in [(Some(PromiseFault::OwnRepeatNotHeld), false), (None, true)] {
        set_promise_fault(fault);
        let mut pair = Pair::with_promise();
        assert_eq!(pair.write(FAR, DIR), None);
        // The repeated request is in a later entry, and changes nothing.
        pair.index = pair.index.next();
        assert_eq!(pair.waits(FAR), is_held);
        pair.catch_up();
        assert!(!pair.waits(FAR) && pair.is_promised());
    }
}

#[test]
fn law_34_a_file_that_has_left_a_promised_directory_is_covered_until_the_mirror_knows() {
    let mut pair = Pair::with_promise();
    pair.apply(FAR, Scope::Left { ino: FILE, directory: DIR });
    assert_eq!(pair.write(ALICE, OTHER), Some(EU));
    pair.catch_up();
    assert!(pair.write(ALICE, OTHER).is_none() && pair.is_promised());
}

#[test]
fn law_34_a_new_stream_reports_for_the_old_one_and_gets_none_of_its_promises() {
    let mut pair = Pair::with_promise();
    (pair.feed, pair.recall) = (pair.grantor.open(EU), v1::Recall::default());
    pair.holder.new_stream();
    assert!(!pair.is_promised());
    for _ in 0..2 {
        assert_eq!(pair.write(ALICE, DIR), Some(EU), "the mirror's last leader has heard no recall");
        pair.catch_up();
        assert!(!pair.waits(ALICE));
    }
    let before_the_epoch = pair.mark(&[DIR]);
    pair.holder.new_epoch();
    pair.holder.take_mark(&before_the_epoch);
    assert!(!pair.is_promised() && pair.holder.marked(pair.index) == 0);
}

#[test]
fn law_27_a_mirror_that_renews_but_does_not_apply_loses_its_promises_for_a_minute() {
    let mut pair = Pair::with_promise();
    pair.write(ALICE, DIR);
    pair.pass_renewing(LATE_US + KEPT_US - RENEW_US);
    assert!(pair.waits(ALICE) && pair.now > TOO_LATE_US);
    pair.pass(RENEW_US);
    assert!(!pair.waits(ALICE) && !pair.is_promised());
    pair.pass(BARRED_US - 1);
    let mark = pair.ask(&[DIR]);
    assert_eq!((mark.series, pair.holder.marked(pair.index)), (0, mark.stamp), "it still gets marks");
    pair.pass(1);
    assert_eq!(pair.ask(&[DIR]).directories, [DIR.0]);
}

#[test]
fn law_27_promises_are_bounded_in_number_and_in_age() {
    let mut pair = Pair::with_promise();
    let many: Vec<u64> = (100..).take(PROMISES_MAX).collect();
    assert_eq!(pair.grantor.renew(pair.feed, &many, pair.now).directories.len(), PROMISES_MAX - 1);
    pair.pass_renewing(AGE_MAX_US - RENEW_US);
    pair.catch_up();
    assert!(pair.is_promised() && pair.ask(&[OTHER]).directories.is_empty());
    pair.pass_renewing(RENEW_US);
    pair.catch_up();
    assert_eq!(pair.recall.serial, (PROMISES_MAX / DIRECTORIES_MAX) as u64);
    assert_eq!(pair.ask(&[DIR, OTHER]).directories, [DIR.0, OTHER.0], "they were not busy");
}

#[test]
fn queries_that_wait_share_a_request_and_a_directory_is_searched_once() {
    let mut pair = Pair::with_promise();
    let due = |pair: &mut Pair| pair.holder.due(pair.index, true, pair.now);
    assert_eq!(due(&mut pair), Due::Nothing { for_us: Some(RENEW_US), awaits_entry: false });
    for search in [vec![OTHER], vec![]] {
        for directory in [Some(OTHER), None, Some(OTHER)] {
            pair.holder.miss(directory);
        }
        assert_eq!(due(&mut pair), Due::Nothing { for_us: Some(HURRIED_US), awaits_entry: false });
        pair.pass(HURRIED_US);
        assert_eq!(due(&mut pair), Due::Request { missed: vec![OTHER], search });
        assert_eq!(pair.holder.request(vec![DIR, OTHER], pair.index, pair.now).directories, [OTHER.0]);
    }
}
