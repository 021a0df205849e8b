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
fn with_a_client_s_token_an_operator_s_command_says_why_it_is_refused() {
    let world = World::start(SINGLE);
    world.operate(PRIMARY, "token create demo --read-write --out client.token").done();
    for verb in [
        "info demo:/",
        "staged list",
        "upgrade --dry-run",
        "wait demo --region eu-west",
        "switchover --to eu-west",
        "manifest show",
        "lag",
    ] {
        let said = fails(&world, &format!("{verb} --token client.token"), 1, &["refuses this command: this is for operators"]);
        assert!(!said.contains("no cluster") && !said.contains("is silent"), "{verb}: {said}");
    }
    let limited = world.operate(PRIMARY, "replication limit --target eu-west --bandwidth 100").done();
    assert!(limited.text().contains("limited to 100 B/s") && limited.stderr.contains("has no unit"), "{limited:?}");
}
