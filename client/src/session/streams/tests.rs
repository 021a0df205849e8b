//! Tests the two streams without a network. Each rule that has a planted fault is also shown to fail with it.

use super::*;
use farshore_types::EpochId;

const US: ClusterId = ClusterId(1);
const EU: ClusterId = ClusterId(2);
const FIRST: SessionId = SessionId([1; 16]);
const LEVEL: Option<Duration> = Some(Duration::from_millis(90));
const LATE: Option<Duration> = Some(Duration::from_secs(60));

fn rank(failovers: u32, number: u64, cluster: ClusterId) -> Rank {
    Rank { failovers, epoch: EpochId { number, cluster } }
}

/// A client in the region of `EU`, and its clock.
struct Client {
    streams: Streams<&'static str>,
    now_us: u64,
}

impl Client {
    fn unconnected(consistency: Consistency) -> Client {
        Client { streams: Streams::new(FIRST, EU, consistency, rank(0, 1, US)), now_us: 0 }
    }

    /// Both streams are connected, and the region is up to date at index 10.
    fn new(consistency: Consistency, fault: Option<Fault>) -> Client {
        let mut client = Client::unconnected(consistency);
        fault.into_iter().for_each(|fault| client.streams.plant(fault));
        assert!(client.connect_writing(FIRST, rank(0, 1, US)));
        client.connect_reading(rank(0, 1, US));
        client.report(10, LEVEL);
        assert_eq!(client.names_at(), Some(Source::Region));
        client
    }

    fn connect_writing(&mut self, session: SessionId, rank: Rank) -> bool {
        self.streams.writing_lost();
        let hello = self.streams.writing_hello();
        self.streams.writing_welcomed(hello, WritingWelcome { session, rank })
    }

    /// Returns whether the caches are dropped.
    fn connect_reading(&mut self, rank: Rank) -> bool {
        self.streams.reading_lost();
        let hello = self.streams.reading_hello().unwrap();
        self.streams.reading_welcomed(hello, rank)
    }

    fn report(&mut self, applied: u64, age: Option<Duration>) {
        self.streams.region_reported(LogIndex(applied), age, self.now_us);
    }

    /// Lets time pass, in which the region keeps reporting this position, or is silent.
    fn pass(&mut self, time: Duration, position: Option<(u64, Option<Duration>)>) {
        for _ in 0..time.as_millis() / TICK.as_millis() {
            self.now_us += TICK.as_micros() as u64;
            position.into_iter().for_each(|(applied, age)| self.report(applied, age));
            self.streams.tick(self.now_us);
        }
    }

    fn reply(&mut self, index: u64, reply: &'static str) -> Option<&'static str> {
        self.streams.replied(LogIndex(index), reply, self.now_us)
    }

    fn source_of(&self, class: QueryClass) -> Option<Source> {
        self.streams.route(class, self.now_us).map(|route| route.source)
    }

    fn names_at(&self) -> Option<Source> {
        self.source_of(QueryClass::Names)
    }

    /// Whether an answer of the region from the state at `index` would reach a program.
    fn reads_region_at(&mut self, index: u64) -> bool {
        let question = self.streams.question(QueryClass::Names);
        self.streams.region_answered(question, LogIndex(index), self.now_us)
    }

    /// The region stays at index 10 and grows old, until the client reads at the primary.
    fn leave_late_region(&mut self) {
        self.pass(REGION_PATIENCE + TICK, Some((10, LATE)));
        assert!(self.streams.is_writing_outdated() && self.streams.writing_hello().reads_at.is_none());
        assert!(self.connect_writing(FIRST, rank(0, 1, US)));
        assert_eq!((self.names_at(), self.streams.is_detoured()), (Some(Source::Primary), true));
    }
}

#[test]
fn law_29_both_streams_have_one_id_and_the_reading_stream_follows_a_new_session() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    let before = client.streams.reading_hello().unwrap();
    assert_eq!(before.session, FIRST);
    assert!(client.connect_writing(FIRST, rank(0, 1, US)));
    assert_eq!(client.streams.reading_hello(), Some(before), "the same session keeps its reading stream");
    let second = SessionId([2; 16]);
    assert!(client.connect_writing(second, rank(0, 1, US)));
    assert_eq!((client.streams.reading_hello().unwrap().session, client.names_at()), (second, None));
    assert!(!client.streams.reading_welcomed(before, rank(0, 1, US)), "a welcome under the old id does not count");
    assert!(client.connect_reading(rank(0, 1, US)));
    client.report(10, LEVEL);
    assert_eq!(client.names_at(), Some(Source::Region));
}

#[test]
fn two_streams_become_one_in_the_new_primarys_region_and_two_again_when_it_hands_over() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    assert!(client.connect_writing(FIRST, rank(0, 2, EU)));
    client.pass(2 * RETURN_AFTER, None);
    assert_eq!((client.streams.reading_hello(), client.streams.is_detoured()), (None, false));
    assert_eq!((client.reply(20, "made"), client.names_at()), (Some("made"), Some(Source::Primary)));
    assert!(!client.streams.is_writing_outdated());

    assert!(client.connect_writing(FIRST, rank(0, 3, US)));
    assert!(!client.connect_reading(rank(0, 3, US)), "it only watches the region");
    client.pass(TICK, Some((21, LEVEL)));
    assert_eq!((client.streams.source(), client.streams.writing_hello().reads_at), (Source::Region, Some(EU)));
    assert!(client.streams.is_writing_outdated() && client.connect_reading(rank(0, 3, US)));
}

#[test]
fn law_29_the_regions_invalidations_count_for_as_long_as_it_is_the_source() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    assert!(client.streams.obeys_region());
    client.leave_late_region();
    assert!(!client.streams.obeys_region());
    assert!(!Client::new(Consistency::CloseToOpen, Some(Fault::OnlyPrimaryInvalidates)).streams.obeys_region());
}

#[test]
fn a_change_returns_when_the_region_has_it_and_answers_keep_their_order() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    assert_eq!([(12, "commit"), (9, "repeated"), (14, "rename")].map(|(index, reply)| client.reply(index, reply)), [None; 3]);
    assert_eq!((client.streams.awaited(), client.streams.has_released()), (Some(LogIndex(14)), false));
    client.report(13, LEVEL);
    assert_eq!(client.streams.take_released(), ["commit", "repeated"]);
    assert!(!client.reads_region_at(11), "that state lacks the commit");
    client.report(14, LEVEL);
    assert_eq!((client.streams.take_released(), client.streams.awaited()), (vec!["rename"], None));

    let mut planted = Client::new(Consistency::CloseToOpen, Some(Fault::RepliesNotHeld));
    assert!(planted.reply(12, "commit").is_some() && planted.reads_region_at(11));
}

#[test]
fn a_change_that_has_waited_a_second_is_sent_again_on_a_connection_that_does_not_wait() {
    for consistency in [Consistency::CloseToOpen, Consistency::Region] {
        let mut client = Client::new(consistency, None);
        assert_eq!(client.reply(12, "commit"), None);
        client.pass(REGION_PATIENCE - TICK, Some((10, LEVEL)));
        assert!(!client.streams.is_writing_outdated());
        client.pass(TICK, Some((10, LEVEL)));
        assert!(client.streams.is_writing_outdated() && client.streams.writing_hello().reads_at.is_none());
        assert!(client.connect_writing(FIRST, rank(0, 1, US)));
        client.pass(REGION_PATIENCE, Some((10, LATE)));
        assert_eq!((client.reply(12, "commit"), client.streams.take_released()), (Some("commit"), vec![]));
        client.pass(TICK, Some((12, LATE)));
        let is_back = client.streams.source() == Source::Region;
        assert_eq!(is_back, consistency == Consistency::Region, "only this consistency returns to a late region");
    }
}

#[test]
fn law_27_too_many_held_answers_end_the_wait() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    assert!((0..HELD_MAX).all(|_| client.reply(12, "commit").is_none()) && !client.streams.is_writing_outdated());
    assert!(client.reply(12, "commit").is_none() && client.streams.is_writing_outdated());
}

#[test]
fn law_9_reads_return_to_the_region_only_from_the_highest_index_seen_and_without_caches() {
    for fault in [None, Some(Fault::SeenForgotten)] {
        let mut client = Client::new(Consistency::CloseToOpen, fault);
        client.leave_late_region();
        client.pass(RETURN_AFTER - TICK, Some((40, LEVEL)));
        client.pass(TICK, Some((40, LATE)));
        client.pass(RETURN_AFTER, Some((40, LEVEL)));
        assert!(client.streams.primary_answered(QueryClass::Names, LogIndex(50)), "the ten seconds have begun again");
        client.pass(TICK, Some((40, LEVEL)));
        assert!(!client.streams.primary_answered(QueryClass::Names, LogIndex(60)), "the region could not be held to this one");
        let drops_caches = client.connect_reading(rank(0, 1, US));
        client.report(45, LEVEL);
        assert_eq!((drops_caches, client.reads_region_at(45)), (fault.is_none(), fault.is_some()));
        assert!(client.reads_region_at(50));
    }
}

#[test]
fn the_regions_age_grows_while_it_is_silent_and_an_unproven_age_is_too_old() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    client.pass(4 * TICK, None);
    assert_eq!(client.names_at(), Some(Source::Region));
    client.pass(TICK, None);
    assert!(client.names_at().is_none() && !client.reads_region_at(10), "90 ms old, half a second ago");
    client.report(10, None);
    assert_eq!(client.names_at(), None);
    client.pass(TICK, Some((10, LEVEL)));
    assert_eq!((client.names_at(), client.streams.is_writing_outdated()), (Some(Source::Region), false));
    client.now_us += 60_000_000;
    client.pass(TICK, None);
    assert_eq!(
        (client.names_at(), client.streams.is_writing_outdated()),
        (None, false),
        "a suspension is not the region's fault"
    );
}

#[test]
fn law_9_a_region_that_has_not_rewound_is_not_read_after_a_failover() {
    let (old, new) = (rank(0, 1, US), rank(1, 2, ClusterId(3)));
    for fault in [None, Some(Fault::EpochIgnored)] {
        let mut client = Client::new(Consistency::Region, fault);
        assert!(client.connect_writing(FIRST, new));
        assert_eq!(client.reply(9, "in the new history").is_some(), fault.is_some());
        assert_eq!(client.reads_region_at(10), fault.is_some());
        client.connect_reading(new);
        client.report(9, LEVEL);
        assert_eq!(client.streams.take_released().len(), usize::from(fault.is_none()));
    }
    let mut client = Client::new(Consistency::Region, None);
    client.streams.history_left();
    client.connect_reading(old);
    client.report(10, LEVEL);
    assert!(!client.reads_region_at(10) && client.streams.writing_hello().history.is_none());
}

#[test]
fn law_9_the_primary_checks_all_that_the_region_has_answered() {
    let new = rank(1, 2, ClusterId(3));
    let mut client = Client::new(Consistency::Region, None);
    let hello = client.streams.writing_hello();
    assert!(client.reads_region_at(10), "while the hello is on its way");
    assert!(!client.streams.writing_welcomed(hello, WritingWelcome { session: FIRST, rank: new }));
    assert_eq!((client.streams.writing_hello().seen, client.names_at()), (LogIndex(10), None));

    let mut client = Client::new(Consistency::Region, None);
    client.connect_reading(new);
    client.pass(2 * REGION_PATIENCE, Some((10, LEVEL)));
    assert!(client.streams.is_writing_outdated() && client.names_at().is_none(), "the region is in a newer epoch");
    assert!(!client.connect_writing(FIRST, rank(0, 1, US)) && client.connect_writing(FIRST, new));
    assert_eq!(client.names_at(), Some(Source::Region));
}

#[test]
fn without_the_primary_open_files_are_read_on_and_the_consistency_region_reads_everything() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    assert!(client.streams.question(QueryClass::Names).is_fresh);
    client.pass(REGION_PATIENCE + TICK, Some((10, LATE)));
    client.streams.writing_lost();
    assert_eq!(client.source_of(QueryClass::OpenFile), None, "the primary may yet answer");
    client.pass(PRIMARY_PATIENCE, Some((10, LATE)));
    assert_eq!((client.source_of(QueryClass::OpenFile), client.names_at()), (Some(Source::Region), None));
    client.streams.set_consistency(Consistency::Region);
    assert_eq!(client.streams.route(QueryClass::Names, client.now_us), Some(Route { source: Source::Region, is_fresh: false }));

    for consistency in [Consistency::CloseToOpen, Consistency::Region] {
        let mut new = Client::unconnected(consistency);
        new.connect_reading(rank(0, 1, US));
        new.pass(2 * REGION_PATIENCE, Some((10, None)));
        assert_eq!(new.reads_region_at(10), consistency == Consistency::Region);
    }
}

#[test]
fn an_answer_of_the_primary_to_a_referred_query_holds_the_region_to_its_index() {
    let mut client = Client::new(Consistency::CloseToOpen, None);
    assert!(client.streams.primary_answered(QueryClass::Primary, LogIndex(30)) && client.names_at().is_some());
    assert!(client.streams.primary_answered(QueryClass::Referred, LogIndex(20)));
    assert_eq!((client.names_at(), client.streams.awaited()), (None, Some(LogIndex(20))));
}

#[test]
fn a_client_that_has_taken_over_a_session_reads_nothing_older_than_the_other_process() {
    let mut client = Client::new(Consistency::Region, None);
    client.streams.adopted(rank(0, 1, US), LogIndex(20));
    assert!(!client.reads_region_at(19) && client.reads_region_at(20));
}

#[test]
fn a_denied_client_asks_the_primary() {
    let mut client = Client::new(Consistency::Region, None);
    client.streams.denied();
    client.pass(2 * RETURN_AFTER, Some((10, LEVEL)));
    assert_eq!(client.names_at(), Some(Source::Primary));
}
