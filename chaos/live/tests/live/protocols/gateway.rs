//! `farshore gateway` with boto3 and rclone. The cases are in `s3_cases.py`.

use super::{ONE_NODE, Server, cases, client, make_tokens, run_example, succeed, write_through_mishaps};
use crate::compression::metric;
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, fuse};

const CASES: &str = "s3_cases.py";

#[test]
fn objects_are_files_and_two_regions_agree_on_them() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let _mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let [here, there] = [PRIMARY, MIRROR].map(|region| Server::start(&world, "gateway", region, &[]));
    cases(&world, CASES, "Objects", &[&here, &there]);
    assert!(metric(&here.metrics, &["farshore_server_requests_total", "protocol=\"s3\"", "status=\"412\""]) > 0);
}

#[test]
fn top_directories_are_buckets_over_tls_and_uploads_expire() {
    let (world, _keys) = crate::encryption::encrypted_world("");
    let make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
                -out tls.crt -keyout tls.key";
    succeed(&world, client(&world, "openssl").args(make.split_whitespace()));
    let flags = ["--multi-buckets", "--upload-expiry", "3s", "--tls-certificate", "tls.crt", "--tls-key", "tls.key"];
    cases(&world, CASES, "Buckets", &[&Server::start(&world, "gateway", PRIMARY, &flags)]);
}

/// A gateway looks for idle uploads when it starts. Its successor lists them, because signatures need a right clock.
#[test]
fn law_6_a_gateway_whose_clock_is_a_month_ahead_removes_no_upload() {
    let world = World::start_with_faults(ONE_NODE);
    cases(&world, CASES, "Begun", &[&Server::start(&world, "gateway", PRIMARY, &[])]);
    let ahead = (30 * 24 * 3600).to_string();
    let _wrong = Server::of(&world, world.command(&["gateway", "demo"]).env("FAULTS_AHEAD", ahead));
    cases(&world, CASES, "StillOpen", &[&Server::start(&world, "gateway", PRIMARY, &[])]);
}

#[test]
fn keys_have_the_rights_of_their_tokens() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    std::fs::create_dir(mount.join("team")).unwrap();
    make_tokens(&world, &[("team", "--read-write --subdir /team"), ("reader", "--read-only"), ("appender", "--append")]);
    world.operate(PRIMARY, "quota set demo --path /team --capacity 1MiB").done();
    let made = world.operate(PRIMARY, "token create demo --read-write --out tokens/gone.token --json").done().json();
    let keys = world.operate(PRIMARY, "token keys tokens/gone.token").done().stdout;
    std::fs::write(world.scratch("").join("gone.keys"), keys).unwrap();
    let server = Server::start(&world, "gateway", PRIMARY, &["--tokens", "tokens"]);
    cases(&world, CASES, "Tokens", &[&server]);
    world.operate(PRIMARY, &format!("token revoke demo {}", made["id"].as_str().unwrap())).done();
    cases(&world, CASES, "Revoked", &[&server]);
}

#[test]
fn malformed_oversized_and_slow_requests_are_refused_and_a_killed_upload_leaves_the_old_object() {
    let world = World::start(ONE_NODE);
    let [one, other] = [PRIMARY; 2].map(|region| Server::start(&world, "gateway", region, &[]));
    cases(&world, CASES, "Limits", &[&one]);
    cases(&world, CASES, "Killed", &[&one, &other]);
}

#[test]
fn a_killed_gateway_a_killed_leader_and_a_switchover_lose_no_acknowledged_object() {
    write_through_mishaps("gateway", CASES);
}

#[test]
fn law_35_an_upload_whose_part_a_failover_has_lost_replaces_nothing() {
    let world = World::start(ONE_NODE);
    crate::backups::write(&world, "kept");
    world.worker(MIRROR);
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    cases(&world, CASES, "PartWithoutCopy", &[&Server::start(&world, "gateway", PRIMARY, &[])]);
    crate::handovers::wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    let promoted = world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done().text();
    assert!(promoted.contains("~kept/00001"), "the upload is named by its key: {promoted}");
    world.operate(MIRROR, "config demo --bucket us-east=eu-west").done();
    cases(&world, CASES, "PartIsLost", &[&Server::start(&world, "gateway", MIRROR, &[])]);
}

#[test]
fn the_example_of_the_page_runs() {
    run_example("access/GATEWAY.md", "9000");
}
