//! Law 5: whoever in a node reads the state, what cannot be read stops the node with its cause, and is no answer to anybody.

use crate::node::{CAUSE, VOLUME, leader, until, volume};
use farshore_primary::Node;
use farshore_types::SessionInfo;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::v1::{self, client_frame, refused::Kind, server_frame};
use tokio::sync::mpsc;

/// The row that full syncs read, and the row of the volume that a handshake reads before there is one. Nobody else in these tests does.
const FULL_SYNC: &[u8] = b"Ws";
const HOME_VOLUME: &[u8] = b"Pv";

fn stopped_by_the_cause(node: &Node) -> bool {
    node.registry.stop_reason().is_some_and(|why| why.contains(CAUSE))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_5_a_full_sync_that_cannot_read_the_state_stops_the_node() {
    let (node, store) = leader(0, "us").await;
    assert_eq!(node.admin(AdminCall::Format { volume: volume() }).await, AdminAnswer::Done);
    store.fail_reads_of(FULL_SYNC);
    until("the node to stop and say why", || stopped_by_the_cause(&node)).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_5_a_handshake_that_cannot_read_the_state_stops_the_node_and_hides_the_cause() {
    let (node, store) = leader(0, "us").await;
    store.fail_reads_of(HOME_VOLUME);
    let info = SessionInfo { host: "h".to_owned(), mount: String::new(), options: String::new(), bucket: None };
    let hello = v1::Hello {
        header: Some(farshore_wire::header(VOLUME, 0)),
        session: vec![7; 16].into(),
        info: farshore_wire::encode(&info),
        machine: farshore_types::MACHINE_VERSION,
        ..Default::default()
    };
    let (frames, input) = mpsc::channel(1);
    let (output, mut answers) = mpsc::channel(1);
    frames.send(v1::ClientFrame { frame: Some(client_frame::Frame::Hello(hello)) }).await.unwrap();
    node.serve_session(farshore_wire::accept::Caller::LOCAL, input, output).await;
    let Some(server_frame::Frame::Refused(refused)) = answers.recv().await.and_then(|answer| answer.frame) else {
        panic!("the client is refused")
    };
    assert_eq!((refused.kind(), refused.text.contains(CAUSE)), (Kind::NotReady, false), "{refused:?}");
    assert!(stopped_by_the_cause(&node), "{:?}", node.registry.stop_reason());
    node.shutdown().await;
}
