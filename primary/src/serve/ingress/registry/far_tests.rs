//! Tests which replies the registry withholds for mirrors, and what it tells reading streams.

use super::*;
use crate::host::OsHost;
use crate::plant::{PromiseFault, set_promise_fault};
use crate::serve::ingress::Route;
use crate::serve::promises::FeedId;
use farshore_meta::{Changes, Scope};
use farshore_types::ClusterId;

const ALICE: SessionId = SessionId([1; 16]);
const BOB: SessionId = SessionId([2; 16]);
const EU: ClusterId = ClusterId(1);
const DIR: Ino = Ino(7);

fn connect(registry: &ClientRegistry, session: SessionId, route: Route) -> mpsc::Receiver<ServerFrame> {
    let (out, frames) = mpsc::channel(8);
    let info = SessionInfo { host: "h".into(), mount: "/m".into(), options: String::new(), bucket: None };
    let (connection, _) = registry.connect(session, Kind::Writer, info, "us".to_owned(), (&[], 2), out);
    registry.set_route(session, connection, route);
    frames
}

/// A registry that has promised [`DIR`] to `eu`.
fn with_promise() -> (ClientRegistry, FeedId) {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let feed = registry.open_feed(EU, "eu");
    assert_eq!(registry.grantor(|grantor, now| grantor.renew(feed, &[DIR.0], now)).directories, [DIR.0]);
    (registry, feed)
}

fn change(registry: &ClientRegistry, index: u64, by: SessionId, ino: Ino) {
    let (touched, scopes) = (vec![(Some(by), Touched::Inode(ino))], vec![(by, Scope::Changed { ino, directory: ino })]);
    registry.applied(&Applied {
        index: LogIndex(index),
        outcomes: vec![],
        changes: Changes { touched, scopes, ..Changes::default() },
    });
}

fn reply(registry: &ClientRegistry, index: u64, to: SessionId) {
    registry.send_replies(to, None, LogIndex(index), vec![v1::Reply { log_index: index, ..v1::Reply::default() }]);
}

fn received(frames: &mut mpsc::Receiver<ServerFrame>) -> Vec<String> {
    let text = |frame: Frame| match frame {
        Frame::Replies(all) => format!("replies {:?}", all.replies.iter().map(|reply| reply.log_index).collect::<Vec<_>>()),
        Frame::Invalidations(message) => format!("inodes {:?}", message.inodes),
        Frame::Position(position) => format!("position {}", position.applied),
        other => panic!("{other:?}"),
    };
    std::iter::from_fn(|| frames.try_recv().ok()?.frame).map(text).collect()
}

#[test]
fn law_34_only_the_session_that_made_the_change_waits_and_it_hears_again_what_overtook_its_reply() {
    let (registry, feed) = with_promise();
    let (mut alice, mut bob) = (connect(&registry, ALICE, Route::Direct), connect(&registry, BOB, Route::Direct));
    for (index, by, ino) in [(5, ALICE, DIR), (6, ALICE, Ino(8)), (7, BOB, Ino(8))] {
        change(&registry, index, by, ino);
        reply(&registry, index, by);
    }
    registry.reached(feed, v1::Reached { applied: 4, recall: 0 });
    registry.send_invalidations(ALICE);
    assert_eq!((received(&mut alice), received(&mut bob)), (vec!["inodes [8]".to_owned()], vec!["replies [7]".to_owned()]));
    registry.reached(feed, v1::Reached { applied: 5, recall: 0 });
    registry.send_invalidations(ALICE);
    assert_eq!(received(&mut alice), ["replies [5, 6]", "inodes [8]"]);
}

#[test]
fn law_34_a_repeat_on_a_new_connection_waits_for_the_change_that_it_repeats() {
    for (route, fault) in [(Route::Direct, PromiseFault::RepeatNotHeld), (Route::Writing(EU), PromiseFault::OwnRepeatNotHeld)] {
        for fault in [Some(fault), None] {
            set_promise_fault(fault);
            let (registry, feed) = with_promise();
            let mut first = connect(&registry, ALICE, route);
            change(&registry, 5, ALICE, DIR);
            reply(&registry, 5, ALICE);
            assert_eq!(received(&mut first).is_empty(), route == Route::Direct);
            assert_eq!(registry.active_writers().is_empty(), route == Route::Direct);
            let mut second = connect(&registry, ALICE, Route::Direct);
            reply(&registry, 6, ALICE);
            assert_eq!(received(&mut second).is_empty(), fault.is_none());
            registry.reached(feed, v1::Reached { applied: 5, recall: 0 });
            assert_eq!(received(&mut second) == ["replies [6]"], fault.is_none());
        }
    }
}

#[test]
fn law_29_a_reading_stream_hears_the_changes_of_others_before_the_position_that_has_them() {
    let registry = ClientRegistry::new(Arc::new(OsHost));
    let mut frames = connect(&registry, ALICE, Route::Reading);
    registry.send_first_position(ALICE, LogIndex(4));
    registry.record_reading([(ALICE, DIR), (ALICE, Ino(8))]);
    for (index, by, ino) in [(5, ALICE, DIR), (6, BOB, Ino(8)), (7, ALICE, DIR)] {
        change(&registry, index, by, ino);
        registry.await_index(ALICE, LogIndex(6));
    }
    assert_eq!(received(&mut frames), ["position 4", "position 5", "inodes [8]", "position 6"]);
    registry.send_positions();
    assert!(received(&mut frames) == ["position 7"] && registry.has_reading_streams());
}
