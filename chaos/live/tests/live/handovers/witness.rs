//! `fencing = "witness"`, with the witness in a directory that both regions reach.

use super::*;
use crate::zones;
use farshore_live::{Caller, LineSpec, fuse, topology};
use farshore_types::BucketUrl;
use farshore_wire::admin_client::AdminClient;
use std::fs;
use std::time::Duration;

/// Longer than a lease, and than a primary under `fencing = "operator"` waits for the others.
const LEASE: Duration = Duration::from_secs(9);

/// Keys of the volume's section, which is the topology's last one.
fn keys(witness: &Path, automatic: &str) -> String {
    let url = format!("file://{}", witness.display());
    format!("fencing = \"witness\"\nwitness = {{ url = \"{url}\" }}\nautomatic_failover = \"{automatic}\"\n")
}

#[track_caller]
fn assert_no_bid(world: &World) {
    let mirror = world.standing(MIRROR);
    assert_eq!((mirror.role, mirror.promised.failovers), (Role::Mirror, 0), "{mirror:?}");
}

/// The line is cut, so only the witness's promise and the end of the leases can stop the primary at `address`.
fn promote_beside_a_living_primary(world: &World, address: &str) {
    world.inside(PRIMARY, || {
        let mut caller = Caller::open_within(world, address, [1; 16], SOON).expect("the primary serves");
        assert!(caller.is_answered(1, &create("early")));
        world.promote(MIRROR);
        assert!(!caller.is_answered(2, &create("late")), "two primaries acknowledge");
    });
    assert_eq!([PRIMARY, MIRROR].map(|region| world.standing(region).role), [Role::Primary; 2], "no fence has crossed");
}

#[test]
fn law_19_under_a_witness_a_cut_moves_nothing_and_a_killed_region_is_replaced_by_itself() {
    fuse::require_fuse();
    let witness = tempfile::tempdir().unwrap();
    let world = World::start_apart_with(SINGLE, &keys(witness.path(), "on"), LineSpec::default());
    let far = mount_far(&world);
    wait_follows(&world, MIRROR, PRIMARY);
    let address = world.address("use-a").unwrap();
    world.line().cut();
    std::thread::sleep(2 * LEASE);
    wait_notice(&world, PRIMARY, "us-east gets no lease from eu-west");
    put(&world, PRIMARY, "during");
    assert_no_bid(&world);
    promote_beside_a_living_primary(&world, &address);
    world.line().mend();
    run(&world, PRIMARY, "failback demo --to us-east");
    put(&world, PRIMARY, "back");
    world.wait_recoverable();

    world.kill_region(PRIMARY);
    wait_role(&world, MIRROR, Role::Primary);
    wait_writable(&far);
    assert_has(&world, MIRROR, "back");
}

#[test]
fn law_19_a_dry_run_only_gives_notice_and_a_primary_without_a_majority_stays_closed() {
    let base = tempfile::tempdir().unwrap();
    let (witness, aside) = (base.path().join("witness"), base.path().join("aside"));
    fs::create_dir(&witness).unwrap();
    let world = World::start_with(SINGLE, &keys(&witness, "dry-run"));
    put(&world, PRIMARY, "before");
    wait_follows(&world, MIRROR, PRIMARY);
    let address = world.address("use-a").unwrap();
    world.pause_region(PRIMARY);
    wait_notice(&world, MIRROR, "eu-west would take over now");
    assert_no_bid(&world);

    fs::rename(&witness, &aside).unwrap();
    fs::write(&witness, "no directory").unwrap();
    let why = refused(&world, FAILOVER, 1);
    assert!(why.contains("needs the votes"), "{why}");
    assert_no_bid(&world);
    world.kill_region(MIRROR);
    world.resume_region(PRIMARY);
    assert!(Caller::open_within(&world, &address, [1; 16], LEASE).is_none(), "the primary serves with its own vote alone");
    wait_notice(&world, PRIMARY, "us-east does not serve: it has no leases");
    fs::remove_file(&witness).unwrap();
    fs::rename(&aside, &witness).unwrap();
    put(&world, PRIMARY, "after");
    outbid_a_lost_candidate(&world, &witness);
}

/// Leaves the witness as a candidate does that has won its vote and is lost then. No cluster that answers knows of that promise.
fn outbid_a_lost_candidate(world: &World, witness: &Path) {
    let object = format!("demo/farshore_witness_{}", world.status()["volumes"][0]["uuid"].as_str().unwrap());
    let url = BucketUrl::parse(&format!("file://{}", witness.display())).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let bucket = farshore_objects::open(&url, None).await.unwrap();
        // The primary swaps the object every 2 s, and may come first.
        loop {
            let (bytes, meta) = bucket.get(&object).await.unwrap();
            let mut record: Value = serde_json::from_slice(&bytes).unwrap();
            record["promised"] = serde_json::json!({ "failovers": 1, "cluster": 1 });
            if bucket.put_if_same(&object, record.to_string().into(), &meta.tag.unwrap()).await.unwrap().is_some() {
                return;
            }
        }
    });
    wait_notice(world, PRIMARY, "us-east was outbid");
    assert_eq!(run(world, PRIMARY, "failover demo --to us-east --confirm-dead eu-west")["changed"], true);
    put(world, PRIMARY, "outbid");
}

#[test]
fn law_20_an_automatic_failover_leaves_no_file_without_its_blocks() {
    let witness = tempfile::tempdir().unwrap();
    let world = World::start_with(SINGLE, &keys(witness.path(), "on"));
    world.worker(MIRROR);
    put(&world, PRIMARY, "copied");
    world.wait_recoverable();
    world.stop_workers();
    put(&world, PRIMARY, "owed");
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    wait_role(&world, MIRROR, Role::Primary);
    assert_has(&world, MIRROR, "copied");
    assert!(!world.operate(MIRROR, "ls demo:/owed").status.success());
    assert!(paths(&run(&world, MIRROR, "manifest show demo")["lines"]).contains("owed"));
}

/// Waits until zone 1 rests on all nodes. The calls for leases keep zone 0 of the mirror awake.
fn wait_resting(world: &World) {
    let nodes = ["use-a", "use-b", "use-c", "euw-a", "euw-b", "euw-c"].map(|name| world.address(name).unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(async { AdminClient::new(world.identity(), "demo@1", SOON) });
    let healths = || runtime.block_on(client.health_of_all(&nodes));
    wait_until("zone 1 to rest", healths, |all| all.iter().all(|it| it.as_ref().is_ok_and(|it| it.is_resting)));
}

#[test]
fn law_42_resting_zones_on_three_nodes_outlive_a_leader_and_follow_a_switchover_and_the_witness() {
    let witness = tempfile::tempdir().unwrap();
    let world = zones::start_from(2, || topology::made(WorldOptions { nodes: 3, ..SINGLE }) + &keys(witness.path(), "on"));
    let leaders = zones::listed(&world, "/clusters/0/leader");
    wait_resting(&world);
    world.kill_node(leaders[1].as_str().unwrap());
    put(&world, PRIMARY, "z1/woken");
    world.worker(PRIMARY);
    run(&world, PRIMARY, "switchover demo --to eu-west --timeout 60s");
    put(&world, MIRROR, "z1/moved");
    world.operate(MIRROR, "wait demo --region us-east --data --timeout 60s").done();

    world.kill_region(MIRROR);
    wait_role(&world, PRIMARY, Role::Primary);
    put(&world, PRIMARY, "z1/back");
    ["z1/woken", "z1/moved", "z1/back"].iter().for_each(|name| assert_has(&world, PRIMARY, name));
}
