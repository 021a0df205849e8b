//! Nodes that run and serve nobody: every command says so, with the cause, and none advises a failover (law 28).

use super::looks::assert_banner;
use super::{ONE, browser, log_in};
use farshore_live::process::Running;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, WorldOptions, wait_for};
use std::fs;
use std::process::Stdio;

/// Waits until the command fails with this code and says all these words.
#[track_caller]
fn assert_fails(world: &World, line: &str, code: i32, words: &[&str]) {
    let said = wait_for(&format!("`{line}` to exit with {code} and say {words:?}"), SOON, || {
        let output = world.operate(PRIMARY, line);
        let said = output.text() + &output.stderr;
        (output.status.code() == Some(code) && words.iter().all(|word| said.contains(word))).then_some(said)
    });
    assert!(!said.contains("region-lost"), "{said}");
}

#[test]
fn law_28_no_command_is_content_with_a_primary_whose_directories_were_emptied() {
    let mut page = browser();
    let world = World::start(WorldOptions { nodes: 3, ..ONE });
    log_in(&mut page, &world, &[]);
    for node in ["use-a", "use-b"] {
        world.kill_node(node);
    }
    for node in ["use-a", "use-b"] {
        fs::remove_dir_all(world.dir().join("nodes").join(node)).unwrap();
    }
    // It starts the nodes, and then waits for a leader while the other commands are asked.
    let log = world.scratch("").join("up.log");
    let mut up = world.command(&["up"]);
    let mut up = Running(up.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap()).spawn().unwrap());
    let cause = ["us-east", "has no leader", "1 of 3 nodes can vote", "use-a", "use-b", ": its directory was empty", "node-lost"];
    for (line, code) in [
        ("status", 1),
        ("status --check", 4),
        ("lag", 1),
        ("lag --check", 4),
        ("mirror list", 1),
        ("doctor", 1),
        ("staged list", 1),
    ] {
        assert_fails(&world, line, code, &cause);
    }
    assert_banner(&mut page, "no-leader", "bad", &cause);
    assert_eq!(wait_for("`up` to give up", 3 * SOON, || up.0.try_wait().unwrap()).code(), Some(1));
    let said = fs::read_to_string(log).unwrap();
    assert!(cause.iter().all(|word| said.contains(word)), "{said}");
}

#[test]
fn nodes_whose_certificates_have_expired_say_so_and_serve_again_with_new_ones() {
    let mut page = browser();
    let world = World::start(ONE);
    log_in(&mut page, &world, &[]);
    let renew = |lifetime: &str| {
        world.operate(PRIMARY, &format!("certificate node all --out for-{lifetime} --expires {lifetime}")).done();
        for file in ["node.key", "node.pem"] {
            fs::copy(world.scratch(&format!("for-{lifetime}")).join(file), world.dir().join("tls").join(file)).unwrap();
        }
    };
    // A node does not take a certificate that has expired already.
    renew("15s");
    let cause = ["UNTRUSTED", "use-a: its certificate expired at 20", "farshore certificate node"];
    assert_fails(&world, "status", 1, &cause);
    assert_fails(&world, "lag", 1, &cause);
    assert_fails(&world, "doctor", 1, &cause[2..]);
    assert!(world.node("euw-a").unwrap()["error"].as_str().unwrap().contains("its certificate expired"));
    assert_banner(&mut page, "certificates", "bad", &["certificate", "expired", "Runbook: certificate-expired"]);
    renew("100d");
    wait_for("`status` to be content", SOON, || world.cli(&["status"]).status.success().then_some(()));

    world.operate(PRIMARY, "certificate client me --operator --out mine --expires 2s").done();
    assert_fails(&world, "status --token mine/operator.token", 1, &["expired", "certificate client NAME --operator --out DIR"]);
    world.operate(PRIMARY, "certificate client me --operator --out mine").done();
    world.operate(PRIMARY, "token list --token mine/operator.token").done();
}
