//! A client that reads in a mirror's region, which still shows names that another region has removed.

use crate::fs::{as_root, errno};
use crate::world::*;
use farshore_client::fs::{Caller, FileSystem, OpenOptions};
use farshore_client::{ClusterEndpoints, Consistency, MetadataChoice, Volume};
use farshore_types::{Ino, Query};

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
    let mut config = world.config("eu-west");
    config.clusters.push(ClusterEndpoints { region: "eu-west".to_owned(), nodes: vec![world.cluster.address.to_string()] });
    config.metadata = MetadataChoice::Region { region: "eu-west".to_owned(), consistency: Consistency::CloseToOpen };
    let far = FileSystem::new(Volume::connect(config).await.unwrap()).as_caller(Caller::root());
    for expected in [0, libc::EEXIST] {
        let created = far.open_with("f", OpenOptions::new().write(true).create_new(true)).await;
        assert_eq!([errno(created), errno(far.create_dir("d").await)], [expected; 2]);
    }
}
