//! The first answers to a mirror, without consensus.

use super::*;
use crate::consensus::raft::log::{Flushed, LogFailure, Record};
use crate::consensus::raft::{MemoryLog, PeerCall};
use crate::fake;
use farshore_types::{Chain, RaftIndex};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::sync::atomic::Ordering;

/// The first `count` answers to a mirror that has applied the entries up to `cursor`, or fewer if the stream ends before.
async fn answers(node: &crate::Node, cursor: u64, count: usize) -> Vec<Out> {
    let header = Some(farshore_wire::header("v", 0));
    let (chain, lineage) = (Chain::default().0.to_vec().into(), encode(&Lineage::default()));
    let start = TailStart { header, cluster: 1, cursor, chain, lineage, nodes: vec![] };
    let (frames, input) = mpsc::channel(1);
    frames.send(TailFrame { frame: Some(In::Start(start)) }).await.unwrap();
    let (output, mut fed) = mpsc::channel::<ChangelogFrame>(count);
    let collect = async {
        let mut answers = vec![];
        while answers.len() < count
            && let Some(frame) = fed.recv().await
        {
            answers.extend(frame.frame);
        }
        answers
    };
    // The feed of a mirror that is up to date never ends.
    let feed = async {
        node.feed.serve_tail(input, output).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        answers = collect => answers,
        () = feed => vec![],
    }
}

async fn answer(node: &crate::Node, cursor: u64) -> Out {
    answers(node, cursor, 1).await.remove(0)
}

fn why(answer: Out) -> Option<Why> {
    if let Out::Refused(refused) = answer { Some(refused.kind()) } else { None }
}

#[tokio::test]
async fn only_the_primarys_leader_feeds_and_only_mirrors_of_its_history() {
    let (node, consensus) = fake::node(0);
    assert_eq!(why(answer(&node, 0).await), Some(Why::Fenced), "it has no volume yet");
    assert_eq!(node.admin(AdminCall::Format { volume: fake::volume() }).await, AdminAnswer::Done);
    assert!(matches!(answer(&node, 0).await, Out::Beat(beat) if beat.committed == 3), "the start, the version and the record");
    assert_eq!(why(answer(&node, 9).await), Some(Why::Fork));
    let change = farshore_types::RegionChange::RetireCluster { cluster: ClusterId(1) };
    assert_eq!(node.admin(AdminCall::Region { change }).await, AdminAnswer::Done);
    assert_eq!(why(answer(&node, 0).await), Some(Why::Retired), "a mirror that was called destroyed has come back");
    consensus.leads.store(false, Ordering::Relaxed);
    assert_eq!(why(answer(&node, 0).await), Some(Why::NotLeader));
}

/// A log that cannot be read.
struct Damaged(MemoryLog);

impl RaftLog for Damaged {
    fn read(&self, from: RaftIndex, _: RaftIndex, _: usize) -> Result<Vec<Record>, LogFailure> {
        Err(LogFailure(format!("entry {from} is damaged")))
    }

    fn append(&self, records: Vec<Record>, done: Flushed) {
        self.0.append(records, done);
    }

    fn truncate_after(&self, index: RaftIndex) -> Result<(), LogFailure> {
        self.0.truncate_after(index)
    }

    fn purge(&self, upto: RaftIndex) -> Result<(), LogFailure> {
        self.0.purge(upto)
    }

    fn last(&self) -> RaftIndex {
        self.0.last()
    }

    fn flushed(&self) -> RaftIndex {
        self.0.flushed()
    }

    fn bytes_above(&self, index: RaftIndex) -> u64 {
        self.0.bytes_above(index)
    }

    fn retained_bytes(&self) -> u64 {
        self.0.retained_bytes()
    }

    fn load_small(&self, name: &str) -> Result<Option<Vec<u8>>, LogFailure> {
        self.0.load_small(name)
    }

    fn store_small(&self, name: &str, bytes: &[u8]) -> Result<(), LogFailure> {
        self.0.store_small(name, bytes)
    }

    fn failure(&self) -> Option<LogFailure> {
        self.0.failure()
    }

    fn forget_failure(&self) -> Result<(), LogFailure> {
        self.0.forget_failure()
    }
}

async fn on_a_damaged_log() -> crate::Node {
    let (node, _) = fake::node_on(0, Arc::new(Damaged(MemoryLog::default())));
    assert_eq!(node.admin(AdminCall::Format { volume: fake::volume() }).await, AdminAnswer::Done);
    assert_eq!(node.registry.stop_reason(), None);
    node
}

#[tokio::test]
async fn law_24_a_damaged_log_stops_the_node_and_costs_a_mirror_no_snapshot() {
    let node = on_a_damaged_log().await;
    let refusals: Vec<Why> = answers(&node, 0, 2).await.into_iter().filter_map(why).collect();
    assert_eq!(refusals, [Why::NotLeader], "the mirror goes on with the next leader");
    assert!(node.registry.stop_reason().is_some_and(|why| why.contains("is damaged")));
}

#[tokio::test]
async fn law_24_a_damaged_log_stops_the_node_that_a_peer_asks_for_entries() {
    let node = on_a_damaged_log().await;
    let ask = v1::EntriesAsk { from: 1, to: 2 }.encode_to_vec();
    let refusal = node.peers.answer(PeerCall::Entries, &ask).unwrap_err();
    assert!(!refusal.to_string().contains("is damaged"), "the cause is for this node's operator: {refusal}");
    assert!(node.registry.stop_reason().is_some_and(|why| why.contains("is damaged")));
}
