//! A mirror whose state differs from its primary's says so and stops claiming to be one (law 2): two clusters of one node
//! each in this process, over the real nodes, tail and judge.

use crate::lines::Line;
use crate::node::{self, applied, digest, make, request, until};
use farshore_meta::kv::{Space, StorageError, Store};
use farshore_meta::{PlantedFault, plant_fault};
use farshore_primary::raft::MemoryLog;
use farshore_primary::{Node, local};
use farshore_types::{Ino, Op};
use std::sync::Arc;
use std::time::Duration;

fn diverged(node: &Node) -> bool {
    local::diverged(&*node.state.store().read().unwrap()).unwrap().is_some()
}

async fn two_clusters() -> (Arc<Node>, Arc<Node>, node::FailingStore) {
    let (us, eu, store) = node::two_clusters(MemoryLog::default()).await;
    node::follow(&eu, Arc::new(Line::to(&us)));
    (us, eu, store)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_2_a_mirror_that_differs_says_so_and_is_not_recoverable() {
    let (us, eu, store) = two_clusters().await;
    request(&us, 1, vec![make("kept")]).await;
    request(&us, 2, vec![make("lost")]).await;
    until("the mirror to have all", || applied(&eu) == applied(&us)).await;
    assert!(!diverged(&eu));
    // The mirror loses a row and its digest follows, as by a bug in apply. So neither side is damaged.
    let mut kv = store.write().unwrap();
    plant_fault(&mut *kv, PlantedFault::LostEntry(Ino::ROOT, "lost")).unwrap();
    kv.commit().unwrap();
    request(&us, 3, vec![Op::Unlink { parent: Ino::ROOT, name: b"lost".to_vec() }]).await;
    until("the difference to be found", || diverged(&eu)).await;
    let figures = eu.figures().unwrap();
    assert!(figures.diverged && figures.recoverable.is_none() && figures.data_synced.is_none(), "{figures:?}");
    let before = applied(&eu);
    request(&us, 4, vec![make("later")]).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(applied(&eu), before, "it follows no longer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_2_a_mirror_that_does_not_differ_compares_and_goes_on() {
    let (us, eu, _) = two_clusters().await;
    for at in 1..=300 {
        request(&us, at, vec![make(&format!("file-{at}"))]).await;
    }
    until("the mirror to have all", || applied(&eu) == applied(&us)).await;
    assert_eq!(digest(&us), digest(&eu));
    assert!(!diverged(&eu));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_2_only_the_side_that_has_lost_a_row_stops() {
    for wrong in 0..2 {
        let (us, eu, _) = two_clusters().await;
        request(&us, 1, vec![make("lost")]).await;
        until("the mirror to have all", || applied(&eu) == applied(&us)).await;
        let nodes = [&us, &eu];
        {
            let mut kv = nodes[wrong].state.store().write().unwrap();
            let key = kv.scan(Space::Shared, b"e", Some(b"f")).unwrap().next().unwrap().unwrap().0.to_vec();
            kv.delete(Space::Shared, &key).unwrap();
            kv.commit().unwrap();
        }
        request(&us, 2, vec![Op::Unlink { parent: Ino::ROOT, name: b"lost".to_vec() }]).await;
        until("the damaged node to stop", || nodes[wrong].registry.stop_reason().is_some()).await;
        assert!(StorageError::is_corruption(&nodes[wrong].registry.stop_reason().unwrap()));
        assert_eq!(nodes[1 - wrong].registry.stop_reason(), None);
        assert!(!diverged(&eu));
    }
}
