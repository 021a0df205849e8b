//! A client that reads in a mirror's region, which still shows names that another region has removed.

use crate::fs::{as_root, errno};
use crate::world::*;
use farshore_client::fs::{Caller, FileSystem, OpenOptions};
use farshore_client::internal::{ClusterEndpoints, MetadataChoice};
use farshore_client::{Consistency, Volume};
use farshore_types::{ErrorKind, Ino, Query};
use std::sync::Arc;

async fn far_client(world: &World) -> Arc<Volume> {
    let mut config = world.config("eu-west");
    config.clusters.push(ClusterEndpoints { region: "eu-west".to_owned(), nodes: vec![world.cluster.address.to_string()] });
    config.metadata = MetadataChoice::Region { region: "eu-west".to_owned(), consistency: Consistency::CloseToOpen };
    Volume::connect(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_primary_decides_whether_a_new_name_exists() {
    let world = World::start().await;
    let (near, state) = (as_root(&world).await, &world.cluster.state);
    near.create_dir("d").await.unwrap();
    near.write("f", "old").await.unwrap();
    for name in ["d", "f"] {
        let lookup = Query::Lookup { parent: Ino::ROOT, name: name.into() };
        let found = state.query(lookup.clone()).unwrap();
        state.faults.old_answers.lock().unwrap().push((lookup, found));
    }
    near.remove_dir("d").await.unwrap();
    near.remove_file("f").await.unwrap();
    let far = FileSystem::new(far_client(&world).await).as_caller(Caller::root());
    for expected in [0, libc::EEXIST] {
        let created = far.open_with("f", OpenOptions::new().write(true).create_new(true)).await;
        assert_eq!([errno(created), errno(far.create_dir("d").await)], [expected; 2]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_34_a_current_lookup_is_one_query_behind_a_barrier() {
    let world = World::start().await;
    let (near, state) = (as_root(&world).await, &world.cluster.state);
    near.write("f", "old").await.unwrap();
    let lookup = Query::Lookup { parent: Ino::ROOT, name: "f".into() };
    let found = state.query(lookup.clone()).unwrap();
    near.remove_file("f").await.unwrap();
    state.faults.old_answers.lock().unwrap().push((lookup.clone(), found));
    let far = far_client(&world).await;
    far.getattr(Ino::ROOT).await.unwrap();
    state.asked.lock().unwrap().clear();
    assert!(far.lookup_current(Ino::ROOT, b"f").await.unwrap_err().is(ErrorKind::NotFound));
    let asked = state.asked.lock().unwrap();
    assert_eq!(Vec::from_iter(asked.iter().filter(|query| matches!(query, Query::Lookup { .. }))), [&lookup]);
}
