//! Tests what the registry tells clients, and what it remembers of them.

use super::*;
use crate::host::OsHost;
use crate::serve::ingress::away::CLIENTS_MAX;
use farshore_meta::Changes;

const ALICE: SessionId = SessionId([1; 16]);
const BOB: SessionId = SessionId([2; 16]);

fn connect(registry: &ClientRegistry, session: SessionId, machine: u32) -> mpsc::Receiver<ServerFrame> {
    let (out, frames) = mpsc::channel(8);
    let info = SessionInfo { host: "h".into(), mount: "/m".into(), options: String::new(), bucket: None };
    registry.connect(session, Kind::Writer, info, "us-east".to_owned(), (&[], machine), out);
    frames
}

fn touched_by(by: SessionId, ino: u64) -> Applied {
    let touched = vec![(Some(by), Touched::Inode(Ino(ino)))];
    Applied { index: LogIndex(9), outcomes: vec![], changes: Changes { touched, ..Changes::default() } }
}

#[test]
fn law_29_who_hears_an_answer_has_heard_what_others_did_before() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let mut frames = connect(&registry, ALICE, 0);
    registry.record_reading((5..=7).map(|ino| (ALICE, Ino(ino))));
    registry.applied(&touched_by(BOB, 5));
    registry.applied(&touched_by(BOB, 8));
    registry.send(ALICE, Frame::Welcome(v1::Welcome::default()));
    registry.send(ALICE, Frame::Replies(v1::Replies::default()));
    registry.applied(&touched_by(ALICE, 6));
    registry.send(ALICE, Frame::Answers(v1::Answers::default()));
    registry.applied(&touched_by(BOB, 7));
    registry.send_invalidations(ALICE);
    registry.send_invalidations(ALICE);
    assert_eq!(received(&mut frames), ["welcome", "[5] at 9", "replies", "answers", "[7] at 9"]);
}

/// The frames that a client was sent, as text.
fn received(frames: &mut mpsc::Receiver<ServerFrame>) -> Vec<String> {
    let mut received = vec![];
    while let Ok(ServerFrame { frame: Some(frame), .. }) = frames.try_recv() {
        received.push(match frame {
            Frame::Welcome(_) => "welcome".to_owned(),
            Frame::Replies(_) => "replies".to_owned(),
            Frame::Answers(_) => "answers".to_owned(),
            Frame::Invalidations(message) => format!("{:?} at {}", message.inodes, message.log_index),
            other => panic!("{other:?}"),
        });
    }
    received
}

#[test]
fn law_29_what_a_client_holds_open_or_made_or_is_asked_for_it_hears_of() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let (out, mut frames) = mpsc::channel(8);
    let info = SessionInfo { host: "h".into(), mount: "/m".into(), options: String::new(), bucket: None };
    registry.connect(ALICE, Kind::Writer, info, "us-east".to_owned(), (&[3], 0), out);
    registry.record_mkdir(ALICE, Ino(6), Ino(5));
    registry.open(ALICE, Ino(6));
    registry.close(ALICE, Ino(6));
    registry.open(ALICE, Ino(7));
    registry.close(ALICE, Ino(7));
    (2..=7).for_each(|ino| registry.applied(&touched_by(BOB, ino)));
    registry.send_invalidations(ALICE);
    assert_eq!(received(&mut frames), ["[3, 5, 6, 7] at 9"], "7 was open just now");
    let recalled = Event::Recalled { holder: ALICE, directory: Ino(4) };
    let changes = Changes { events: vec![recalled], ..Changes::default() };
    registry.applied(&Applied { index: LogIndex(10), outcomes: vec![], changes });
    registry.send_invalidations(ALICE);
    assert_eq!(received(&mut frames), ["[4] at 10"], "its lease may be older than its connection");
    registry.disconnect(ALICE, registry.connection(ALICE).unwrap());
    let mut frames = connect(&registry, ALICE, 0);
    (2..=7).for_each(|ino| registry.applied(&touched_by(BOB, ino)));
    registry.send_invalidations(ALICE);
    assert_eq!(received(&mut frames), ["[7] at 9"], "a new connection begins with what it says it has open");
}

#[test]
fn law_27_what_a_client_made_is_kept_until_it_has_no_name() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let mut frames = connect(&registry, ALICE, 0);
    registry.record_mkdir(ALICE, Ino(6), Ino(5));
    registry.record_mkdir(ALICE, Ino(7), Ino(5));
    registry.open(ALICE, Ino(7));
    for ino in [6, 7, 8] {
        let removed = touched_by(BOB, ino).changes;
        let changes = Changes { events: vec![Event::Orphaned(Ino(ino))], ..removed };
        registry.applied(&Applied { index: LogIndex(9), outcomes: vec![], changes });
    }
    registry.send_invalidations(ALICE);
    assert_eq!(received(&mut frames), ["[6, 7] at 9"], "she hears of their end");
    let kept =
        |of: fn(&Client) -> &BTreeSet<Ino>| of(&registry.inner().clients[&ALICE]).iter().map(|ino| ino.0).collect::<Vec<_>>();
    assert_eq!((kept(|client| &client.made), kept(|client| &client.opens)), (vec![5], vec![7]));
    assert_eq!([5, 6, 7].map(|ino| registry.inner().cache_tracker.pinned_by(Ino(ino)).len()), [1, 0, 1]);
}

#[test]
fn law_29_a_change_between_a_read_and_its_answer_is_invalidated_first() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let mut frames = connect(&registry, ALICE, 0);
    registry.applied(&touched_by(ALICE, 4));
    registry.applied(&touched_by(BOB, 5));
    registry.record_cached(ALICE, [Ino(4), Ino(5), Ino(6)], LogIndex(8));
    registry.send(ALICE, Frame::Answers(v1::Answers::default()));
    assert_eq!(received(&mut frames), ["[5] at 8", "answers"]);
    registry.record_cached(ALICE, [Ino(5)], LogIndex(8));
    registry.send(ALICE, Frame::Answers(v1::Answers::default()));
    assert_eq!(received(&mut frames), ["answers"], "it has heard of that");
}

#[test]
fn law_11_what_a_client_holds_open_outlives_its_connection_but_not_its_session_or_the_leadership() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let goes = |session| registry.disconnect(session, registry.connection(session).unwrap());
    let holders = || registry.holders(&[Ino(7), Ino(8)]).into_iter().collect::<Vec<_>>();
    let mut frames = vec![connect(&registry, ALICE, 0)];
    registry.open(ALICE, Ino(7));
    goes(ALICE);
    assert_eq!(holders(), [(Ino(7), vec![ALICE])]);
    assert!(registry.last_heard(ALICE).is_some());
    frames.push(connect(&registry, ALICE, 0));
    assert_eq!(holders(), [], "a new connection begins with what it says it has open");
    registry.open(ALICE, Ino(8));
    goes(ALICE);
    let changes = Changes { events: vec![Event::SessionEnded(ALICE)], ..Changes::default() };
    registry.applied(&Applied { index: LogIndex(9), outcomes: vec![], changes });
    assert_eq!((holders(), registry.last_heard(ALICE)), (vec![], None));
    frames.push(connect(&registry, BOB, 0));
    registry.open(BOB, Ino(8));
    goes(BOB);
    registry.refuse_all(&v1::Refused::default());
    assert_eq!((holders(), registry.last_heard(BOB)), (vec![], None), "he may have opened other files at the next leader");
}

#[test]
fn law_27_the_client_that_is_away_for_the_longest_is_forgotten_at_the_bound() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let session = |n: usize| SessionId((n as u128).to_be_bytes());
    for n in 0..=CLIENTS_MAX {
        drop(connect(&registry, session(n), 0));
        registry.disconnect(session(n), registry.connection(session(n)).unwrap());
    }
    assert_eq!([0, 1, CLIENTS_MAX].map(|n| registry.last_heard(session(n)).is_some()), [false, true, true]);
}
