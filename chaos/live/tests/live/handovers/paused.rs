//! A region stands still at the worst moment, and returns when the volume has gone on without it.

use super::*;
use farshore_live::Caller;
use farshore_types::Freeze;
use farshore_wire::handover::HandoverCall;
use std::thread::sleep;
use std::time::Duration;

/// Longer than the leases of sessions, leaders and voters.
const PAUSE: Duration = Duration::from_secs(10);

#[test]
fn law_19_a_primary_that_was_paused_for_longer_than_every_lease_acknowledges_nothing() {
    let world = World::start_with_faults_and(SINGLE, "[clients]\nsession_lease = \"5s\"\n");
    // Unlike a mount, this client stays with the old primary.
    let mut caller = Caller::open(&world, PRIMARY, [1; 16]);
    assert!(caller.is_answered(1, &create("early")));
    wait_follows(&world, MIRROR, PRIMARY);
    // Neither the mirror nor a command leaves a fence in its sockets, so the node must notice the pause by itself.
    world.cut(&["use-a"], &["euw-a"]);
    world.pause_region(PRIMARY);
    let paused = Instant::now();
    world.promote(MIRROR);
    put(&world, MIRROR, "meanwhile");
    sleep(PAUSE.saturating_sub(paused.elapsed()));
    std::thread::scope(|scope| {
        // The request is in the node's socket when it wakes up.
        scope.spawn(|| {
            sleep(Duration::from_millis(500));
            world.resume_region(PRIMARY);
        });
        assert!(!caller.is_answered(2, &create("late")), "the old primary has acknowledged a change");
    });
    assert_eq!(world.standing(PRIMARY).role, Role::Primary, "no fence has reached it");
    world.mend_cuts();
    wait_until("the old primary to give way", || world.standing(PRIMARY), |old| matches!(old.role, Role::Fenced | Role::Mirror));
    assert_eq!(complete_manifest(&world)["operations"], 0);
    run(&world, PRIMARY, "failback demo --to us-east");
    assert_has(&world, PRIMARY, "meanwhile");
    switch_to_a_mirror_that_lacks_a_block(&world);
}

fn switch_to_a_mirror_that_lacks_a_block(world: &World) {
    let switchover = |flags: &str| run(world, PRIMARY, &format!("switchover demo --to eu-west {flags}"));
    run(world, PRIMARY, "replication pause demo");
    put(world, PRIMARY, "skipped");
    let before = world.standing(PRIMARY).lineage;
    let names_the_pause = |dry: &Value| dry["waits_for"].as_str().is_some_and(|why| why.contains("copying is paused"));
    assert_eq!(wait_until("the dry run to name the pause", || switchover("--dry-run"), names_the_pause)["ready"], false);
    let dry = wait_until("the dry run to be ready", || switchover("--dry-run --allow-behind"), |dry| dry["ready"] == true);
    let after = world.standing(PRIMARY);
    assert_eq!((after.role, after.lineage), (Role::Primary, before));
    for report in [dry, switchover("--allow-behind")] {
        assert_eq!(paths(&report["skipped"]), BTreeSet::from(["skipped"]), "{report}");
    }
    assert_eq!(world.standing(MIRROR).role, Role::Primary);
    assert_has(world, MIRROR, "skipped");
    assert_eq!(switchover("")["changed"], false, "the command can be repeated");
}

/// Freezes the primary for a target that is paused before it reads the freeze.
fn freeze_and_lose_the_target(world: &World) {
    let epoch = world.standing(PRIMARY).lineage.head_id();
    let freeze = Freeze { to: world.standing(MIRROR).cluster, allow_behind: true };
    // The primary refuses if it notices the silence first.
    let attempt = || {
        world.pause_region(MIRROR);
        let answer = world.call_handover(PRIMARY, HandoverCall::Freeze { epoch, freeze, dry_run: false });
        answer.inspect_err(|_| world.resume_region(MIRROR))
    };
    wait_until("the primary to freeze", attempt, Result::is_ok).unwrap();
}

#[test]
fn law_21_a_frozen_primary_whose_target_is_lost_opens_only_by_a_failover() {
    let world = World::start(SINGLE);
    put(&world, PRIMARY, "before");
    wait_follows(&world, MIRROR, PRIMARY);
    freeze_and_lose_the_target(&world);
    wait_notice(&world, PRIMARY, "us-east is frozen until eu-west decides");
    let recorded = || std::fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    let (frozen, declared) = (world.standing(PRIMARY).applied, recorded());
    let limited = "embedded://us-east\", limits = { requests_per_second = 500 }";
    world.edit_topology(|text| text.replace("embedded://us-east\"", limited));
    let why = refused(&world, "apply", 1);
    assert!(why.contains("switchover"), "{why}");
    assert_eq!(recorded(), declared);
    world.edit_topology(|_| declared);
    // A repeated command neither thaws the primary nor begins a second attempt.
    let why = refused(&world, "switchover demo --to us-east", 1);
    assert!(why.contains("us-east is frozen") && why.contains("--confirm-dead eu-west"), "{why}");
    let address = world.address("use-a").unwrap();
    assert!(Caller::open_within(&world, &address, [1; 16], PAUSE / 2).is_none(), "a timeout has thawed the primary");
    let still = world.standing(PRIMARY);
    assert_eq!((still.role, still.applied), (Role::Frozen, frozen));

    run(&world, PRIMARY, "failover demo --to us-east --at metadata --confirm-dead eu-west");
    put(&world, PRIMARY, "after");
    // The target finds the freeze in its socket. If it started an epoch now, it would be fenced and would not follow.
    world.resume_region(MIRROR);
    wait_follows(&world, MIRROR, PRIMARY);
    assert_has(&world, MIRROR, "before");
    assert_has(&world, MIRROR, "after");
    assert_eq!(complete_manifest(&world)["operations"], 0);
}
