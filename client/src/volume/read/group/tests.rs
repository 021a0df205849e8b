//! A reader and members that misbehave.

use super::*;
use crate::config::ClientConfig;
use farshore_types::{BlockKey, SliceId};
use farshore_wire::pinned::PinnedStream;
use farshore_wire::tls::{Holder as Role, Identity};
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const LENGTH: usize = 1 << 20;

/// Reads a block of ones from the only member of a group, which answers with `body`. Returns whether the read has got it, and
/// whether the member would be asked again.
async fn read_from<F: Future<Output = ()> + Send>(body: impl Fn(PinnedStream) -> F + Send + Sync + 'static) -> [bool; 2] {
    let (key, listener) = (PeerKey::generate().unwrap(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    let member =
        Member { id: 1, weight: 1, address: listener.local_addr().unwrap(), fingerprint: key.fingerprint(), is_away: false };
    let server = tokio::spawn(async move {
        let (mut stream, _) = key.accept(listener.accept().await.unwrap().0).await.unwrap();
        protocol::receive::<Request>(&mut stream).await.unwrap();
        protocol::send(&mut stream, &Reply::Data { sums: vec![] }, &[]).await.unwrap();
        body(stream).await;
    });
    let group = Group {
        name: GroupName { region: "one".into(), name: "g".into() },
        key: PeerKey::generate().unwrap(),
        keeper: Keeper::new(&ClientConfig::new(Identity::sample(Role::Operator), "demo", "one", vec![], vec![]), 0),
        offer: None,
        id: 0.into(),
        directory: None,
        disk: None,
        roster: Arc::new(Roster::default().followed_by(vec![member], Some(0))).into(),
        served: Mutex::default(),
        imports: Arc::default(),
    };
    let block = BlockRef::plain(BlockKey { slice: SliceId(1), index: 0, size: LENGTH as u32 }, crc32c::crc32c(&vec![1; LENGTH]));
    let outcome = [group.read(&block, None, true).await.is_some(), group.may_have(&block)];
    server.abort();
    outcome
}

async fn send(mut stream: PinnedStream, byte: u8, length: usize, pause: Duration) {
    for _ in 0..length >> 10 {
        if stream.write_all(&[byte; 1 << 10]).await.is_err() || stream.flush().await.is_err() {
            return;
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

#[tokio::test]
async fn law_16_a_member_that_sends_wrong_or_few_bytes_or_is_slow_gives_nothing_and_is_left_alone() {
    assert_eq!(read_from(|stream| send(stream, 1, LENGTH, Duration::ZERO)).await, [true, true]);
    assert_eq!(read_from(|stream| send(stream, 2, LENGTH, Duration::ZERO)).await, [false, false]);
    assert_eq!(read_from(|stream| send(stream, 1, LENGTH / 2, Duration::ZERO)).await, [false, false]);
    assert_eq!(read_from(|stream| send(stream, 1, LENGTH, Duration::from_millis(100))).await, [false, false]);
}

#[test]
fn known_members_stay_until_a_list_is_complete() {
    let fingerprint = farshore_wire::pinned::Fingerprint([0; 32]);
    let member = |id: u64| Member { id, weight: 1, address: ([127, 0, 0, 1], id as u16).into(), fingerprint, is_away: false };
    let both = Roster::default().followed_by(vec![member(1), member(2)], Some(7));
    let unsure = both.followed_by(vec![member(2)], None);
    assert!(unsure.members == both.members && Arc::ptr_eq(&unsure.peers[1], &both.peers[1]));
    assert_eq!(unsure.followed_by(vec![member(2)], Some(8)).members, [member(2)]);
}
