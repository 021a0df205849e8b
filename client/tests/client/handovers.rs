//! The volume changes hands under a client.

use crate::server::{BLOCK, Cluster, record, start_epoch};
use crate::world::*;
use bytes::Bytes;
use farshore_client::Volume;
use farshore_client::internal::{ClusterEndpoints, MetadataChoice, export_staged, list_staged};
use farshore_types::{ClusterId, Control, ErrorKind, Freeze, Ino, NewNode, Query, SharedBody};
use std::sync::atomic::Ordering;

fn endpoints(region: &str, cluster: &Cluster) -> ClusterEndpoints {
    ClusterEndpoints { region: region.to_owned(), nodes: vec![cluster.address.to_string()] }
}

fn has(cluster: &Cluster, name: &str) -> bool {
    cluster.state.query(Query::Lookup { parent: Ino::ROOT, name: name.into() }).is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_after_a_planned_start_nothing_is_uploaded_again() {
    let world = World::start().await;
    let (volume, state) = (world.client("us-east").await, &world.cluster.state);
    let (handle, data) = (create(&volume, "a").await, pattern(1, 2 * BLOCK as usize));
    // The first commit leaves the client with slice ids of the first epoch.
    volume.write(&handle, 0, Bytes::from_static(b"first")).await.unwrap();
    volume.fsync(&handle).await.unwrap();
    volume.write(&handle, 0, data.clone().into()).await.unwrap();
    state.apply(SharedBody::Control(Control::Freeze(Freeze { to: ClusterId(1), allow_behind: false })));
    start_epoch(state, 1);
    state.cut_all();
    volume.release(handle).await.unwrap();
    assert!(read_all(&volume, "a").await == data);
    assert_eq!((volume.session().generation(), world.blocks("us-east").await.len()), (1, 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_leaves_a_silent_primary_for_a_newer_one_that_only_the_record_names() {
    let (mut world, next) = (World::start().await, Cluster::start().await);
    let mut named = record();
    named.regions[1].nodes = vec![next.address.to_string()];
    next.state.faults.mirror.store(true, Ordering::Relaxed);
    world.cluster = Cluster::of(named).await;
    let (volume, old) = (world.client("us-east").await, &world.cluster.state);
    write_all(&volume, "before", b"data").await;
    *old.faults.deaf_to.lock().unwrap() = Some(old.only_session());
    start_epoch(&next.state, 1);
    next.state.faults.other_history.store(true, Ordering::Relaxed);
    next.state.faults.mirror.store(false, Ordering::Relaxed);
    let in_doubt = volume.make(Ino::ROOT, b"unheard", NewNode::File, 0o644, 0, 0).await;
    assert!(in_doubt.unwrap_err().is(ErrorKind::SessionLost));
    write_all(&volume, "after", b"data").await;
    assert!(has(&next, "after") && !has(&world.cluster, "after"));
    let ranks = next.state.faults.ranks.lock().unwrap();
    assert!(ranks.iter().all(|rank| rank.failovers == 1 || rank.epoch.cluster == ClusterId(0)), "one is invented: {ranks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_9_a_new_client_that_knows_of_a_failover_passes_the_old_primary_by() {
    let (world, next) = (World::start().await, Cluster::start().await);
    start_epoch(&next.state, 1);
    let mut config = world.config("us-east");
    config.clusters.push(endpoints("eu-west", &next));
    config.rank.failovers = 1;
    write_all(&Volume::connect(config).await.unwrap(), "a", b"data").await;
    assert!(has(&next, "a") && !has(&world.cluster, "a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_leaves_a_mirror_s_silent_leader_for_its_successor() {
    for is_connected in [true, false] {
        let (world, nodes) = (World::start().await, [Cluster::start().await, Cluster::start().await]);
        let members: Vec<String> = nodes.iter().map(|node| node.address.to_string()).collect();
        for node in &nodes {
            node.state.faults.mirror.store(true, Ordering::Relaxed);
            node.state.faults.named_members.lock().unwrap().clone_from(&members);
        }
        let mut config = world.config("eu-west");
        config.clusters.push(endpoints("eu-west", &nodes[0]));
        config.metadata = MetadataChoice::Mirror { region: "eu-west".to_owned() };
        let (reader, old) = (Volume::connect(config).await.unwrap(), &nodes[0].state);
        assert!(reader.lookup(Ino::ROOT, b"a").await.unwrap_err().is(ErrorKind::NotFound));
        old.faults.loses_queries.store(true, Ordering::Relaxed);
        old.faults.loses_hellos.store(true, Ordering::Relaxed);
        if !is_connected {
            old.cut_all();
        }
        assert!(reader.lookup(Ino::ROOT, b"b").await.unwrap_err().is(ErrorKind::NotFound));
        assert!(nodes[1].state.faults.ranks.lock().unwrap().len() >= 2, "a probe has found it before the session's hello");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_of_a_fenced_cluster_go_on_at_the_primary() {
    let (world, own) = (World::start().await, Cluster::start().await);
    write_all(&world.client("us-east").await, "a", b"data").await;
    let mut config = world.config("eu-west");
    config.clusters.push(endpoints("eu-west", &own));
    config.metadata = MetadataChoice::Mirror { region: "eu-west".to_owned() };
    let reader = Volume::connect(config.clone()).await.unwrap();
    assert!(reader.lookup(Ino::ROOT, b"a").await.unwrap_err().is(ErrorKind::NotFound));
    own.state.faults.fenced.store(true, Ordering::Relaxed);
    own.state.cut_all();
    until("another connection", || reader.session().connections() > 1).await;
    assert_eq!(read_all(&reader, "a").await, b"data");
    assert_eq!(read_all(&Volume::connect(config).await.unwrap(), "a").await, b"data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_9_what_a_stale_session_has_written_is_kept_and_reaches_no_file() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.staging_dir = Some(world.cache_dir());
    let (volume, state) = (Volume::connect(config).await.unwrap(), &world.cluster.state);
    write_all(&volume, "a", b"committed").await;
    let stale = open(&volume, "a").await;
    volume.write(&stale, 2, Bytes::from_static(b"stranded")).await.unwrap();
    state.faults.other_history.store(true, Ordering::Relaxed);
    state.cut_all();
    until("a new session", || volume.session().generation() == 2).await;
    assert!(volume.fsync(&stale).await.unwrap_err().is(ErrorKind::Stale));
    let fresh = open(&volume, "a").await;
    assert!(volume.release(stale).await.unwrap_err().is(ErrorKind::Stale));
    volume.write(&fresh, 0, Bytes::from_static(b"C")).await.unwrap();
    volume.release(fresh).await.unwrap();
    until("the report and a free buffer", || !state.staged().is_empty() && volume.buffered_bytes() == 0).await;
    volume.shutdown().await.unwrap();
    assert_eq!(list_staged(&world.cache_dir()).unwrap()[0].path.as_deref(), Some("/a"));
    let exported = export_staged(&world.cache_dir(), &world.path("export"), None).unwrap();
    assert_eq!(std::fs::read(&exported.files[0].file).unwrap(), b"\0\0stranded");
    let next = world.client("us-east").await;
    assert_eq!(next.upload_staged(&world.cache_dir()).await.unwrap().conflicts.len(), 1);
    assert_eq!(read_all(&next, "a").await, b"Committed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_4_when_a_failover_takes_the_version_back_a_newer_operation_fails_and_the_session_goes_on() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    write_all(&volume, "file", b"").await;
    let seen = volume.lookup(Ino::ROOT, b"file").await.unwrap();
    // The client learns of it only after it has sent an operation of version 4.
    world.cluster.state.faults.versions_back.store(1, Ordering::Relaxed);
    assert!(volume.unlink_unchanged(Ino::ROOT, b"file", &seen).await.unwrap_err().is(ErrorKind::Unsupported));
    volume.unlink_unchanged(Ino::ROOT, b"file", &seen).await.unwrap();
    assert_eq!(volume.session().generation(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_4_a_primary_that_serves_a_version_before_the_previous_one_is_refused_by_name() {
    let world = World::start().await;
    world.cluster.state.faults.versions_back.store(2, Ordering::Relaxed);
    let error = Volume::connect(world.config("us-east")).await.err().unwrap().to_string();
    assert!(error.contains("restart its nodes with this program"), "{error}");
}
