//! Commands that cannot get what they need say what it is and why, and end at their `--timeout`.

use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{World, WorldOptions, process};
use std::time::Duration;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
/// Far above the timeouts here, and below the minute for which a command usually waits for a cluster.
const ENDS_WITHIN: Duration = Duration::from_secs(50);

#[track_caller]
fn fails(world: &World, line: &str, code: i32, says: &[&str]) -> String {
    let ended = process::run(&mut world.command(&line.split(' ').collect::<Vec<_>>()), ENDS_WITHIN);
    assert_eq!(ended.status.code(), Some(code), "{line}: {}", ended.stderr);
    says.iter().for_each(|words| assert!(ended.stderr.contains(words), "{line} does not say {words:?}: {}", ended.stderr));
    ended.stderr
}

#[test]
fn with_a_region_dead_each_command_ends_at_its_timeout_and_names_what_it_waited_for() {
    let world = World::start(SINGLE);
    world.kill_region(MIRROR);
    fails(&world, "node remove euw-a --timeout 1", 1, &["waiting for the leader of eu-west", "refused", "repeat the command"]);
    world.operate(PRIMARY, "token create demo --read-only --out unmirrored.token").done();
    fails(&world, "wait demo --region eu-west --timeout 1", 3, &["waiting for eu-west"]);
    world.start_region(MIRROR);
    world.pause_region(MIRROR);
    world.edit_topology(|text| format!("{text}\n[log]\ncheckpoint_entries = 1000\n"));
    fails(&world, "apply --timeout 2", 1, &["time is over", "waiting for the nodes of eu-west before the restart of euw-a"]);
    world.kill_region(MIRROR);
    world.kill_region(PRIMARY);
    std::thread::scope(|scope| {
        for verb in ["apply", "plan", "heal", "token list demo", "ls demo:/"] {
            let (world, line) = (&world, format!("{verb} --timeout 6s"));
            scope.spawn(move || {
                let said = fails(world, &line, 1, &["time is over", "of waiting for the primary", "refused"]);
                assert!(said.lines().any(|line| line.starts_with("waiting for the primary: ")), "it is silent meanwhile: {said}");
            });
        }
    });
}

#[test]
fn without_a_primary_upgrade_fails_and_up_succeeds_only_for_a_region_whose_own_cluster_runs() {
    let world = World::start(SINGLE);
    world.operate(PRIMARY, "upgrade --dry-run").done();
    world.kill_region(PRIMARY);
    std::thread::scope(|scope| {
        for verb in ["upgrade --yes", "upgrade --dry-run --json"] {
            let (world, line) = (&world, format!("{verb} --timeout 1"));
            scope.spawn(move || fails(world, &line, 1, &["the volume does not serve", PRIMARY]));
        }
    });
    world.kill_region(MIRROR);
    let started = world.try_start_region(MIRROR).done();
    assert!(started.stderr.contains("the region runs, but the volume does not serve"), "{}", started.stderr);
    world.lose_node("euw-a");
    let said = fails(&world, "up --region eu-west --timeout 1", 1, &[MIRROR]);
    assert!(!said.contains("the region runs"), "{said}");
}

#[test]
fn without_a_majority_a_change_of_the_members_says_what_it_waits_for_and_ends() {
    let world = World::start(WorldOptions { nodes: 3, ..SINGLE });
    ["use-b", "use-c"].iter().for_each(|name| world.kill_node(name));
    let refusal = "us-east has no majority, so its members cannot change";
    fails(&world, "node remove use-c", 1, &["waiting for a majority of the nodes of us-east: missing: ", refusal]);
    let said = fails(&world, "node remove use-c --timeout 0s", 1, &[refusal, "farshore node recover use-a"]);
    assert!(!said.contains("waiting for a majority"), "it has waited beyond its timeout: {said}");
}

#[test]
fn with_a_client_s_token_an_operator_s_command_says_why_it_is_refused() {
    let world = World::start(SINGLE);
    world.operate(PRIMARY, "token create demo --read-write --out client.token").done();
    for verb in
        ["locate --only-in us-east", "staged list", "upgrade --dry-run", "switchover --to eu-west", "manifest show", "status"]
    {
        let said = fails(&world, &format!("{verb} --token client.token"), 1, &["refuses this command: this is for operators"]);
        assert!(!said.contains("no cluster") && !said.contains("is silent"), "{verb}: {said}");
    }
    assert_eq!(world.operate(PRIMARY, "status --token client.token").text(), "", "no node is shown as down");
    let limited = world.operate(PRIMARY, "replication limit --target eu-west --bandwidth 100").done();
    assert!(limited.text().contains("limited to 100 B/s") && limited.stderr.contains("has no unit"), "{limited:?}");
}

#[test]
fn status_stops_waiting_for_a_silent_region_that_the_other_one_does_not_hear() {
    let world = World::start(SINGLE);
    for (silent, other) in [(MIRROR, PRIMARY), (PRIMARY, MIRROR)] {
        world.pause_region(silent);
        let said = world.cli(&["status"]).text();
        assert!(said.contains(&format!("no answer, and {other} does not hear it")), "{said}");
        world.resume_region(silent);
        world.wait_recoverable();
    }
}

#[test]
fn a_client_whose_clock_is_a_year_behind_is_told_to_set_it() {
    let world = World::start_faulty(|| farshore_live::topology::with_trash(SINGLE), None);
    world.operate(PRIMARY, "token create demo --read-only --out reader.token").done();
    let token = world.scratch("").join("reader.token");
    for more in [&["--token", token.to_str().unwrap()][..], &[]] {
        let mut command = world.command(&[&["ls", "demo:/"], more].concat());
        let said = process::run(command.env("FAULTS_AHEAD", (-365 * 86_400).to_string()), ENDS_WITHIN).stderr;
        assert!(said.contains("set the clock") && !said.contains("new one"), "{said}");
    }
}
