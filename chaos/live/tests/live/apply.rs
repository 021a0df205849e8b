//! A running world follows its topology file: `farshore plan` and `farshore apply` (laws 12, 14, 23).

use farshore_live::load::Load;
use farshore_live::topology::{self, DATA};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, WorldOptions, fuse, process, tree, wait_for};
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminClient;
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 3, block_size: "64KiB" };
const SINGLE: WorldOptions = WorldOptions { nodes: 1, ..SMALL };

/// Returns the steps that `plan` lists, without the restart of the console, which comes with every change.
fn planned(world: &World) -> Vec<String> {
    let plan = world.cli(&["plan", "--json"]).done().json();
    let steps = plan["steps"].as_array().unwrap().iter().map(|step| step["step"].as_str().unwrap().to_owned());
    steps.filter(|step| step != "restart_console").collect()
}

/// Kills `apply` at some moments.
fn interrupt_apply(world: &World) {
    for millis in [30, 120, 300, 700] {
        let mut cut_off = world.command(&["apply"]).spawn().unwrap();
        std::thread::sleep(Duration::from_millis(millis));
        process::signal(cut_off.id(), libc::SIGKILL);
        cut_off.wait().unwrap();
    }
}

/// The same, and then lets it finish.
fn apply_with_interruptions(world: &World) {
    interrupt_apply(world);
    world.cli(&["apply", "--wait"]).done();
    assert!(planned(world).is_empty(), "a repeated plan has nothing to do");
    assert!(world.cli(&["apply"]).done().text().contains("as declared"));
}

#[test]
fn a_region_joins_and_leaves_a_volume_in_use_while_apply_is_killed_and_nobody_remounts() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let near = world.mount(MountSpec { name: "near", region: Some(PRIMARY), ..MountSpec::default() });
    tree::write(&near.join("old"), 30, 200_000, 51);
    let before = fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    assert!(planned(&world).is_empty());
    world.edit_topology(|text| format!("{text}{}", topology::data_region()));
    assert_eq!(planned(&world), ["add_region"]);
    let (cost, blocks) = (&world.cli(&["plan", "--json"]).json()["steps"][0]["cost"], world.blocks(PRIMARY).len() as u64);
    assert!((blocks..2 * blocks).contains(&cost["blocks"].as_u64().unwrap()), "{cost} for {blocks} blocks");
    let other = fs::File::create(world.dir().join("apply.lock")).unwrap();
    other.lock().unwrap();
    assert!(world.cli(&["apply"]).stderr.contains("is at work"));
    other.unlock().unwrap();
    assert!(!world.cli(&["up"]).status.success(), "`up` changes nothing of it by itself");

    let load = Load::slow(near.path());
    apply_with_interruptions(&world);
    load.wait_for_more(3, SOON);
    load.finish();
    wait_for("the new bucket to have every block", 2 * SOON, || {
        (world.blocks(DATA).keys().eq(world.blocks(PRIMARY).keys())).then_some(())
    });
    assert_eq!(world.lag_of(DATA)["role"], "data");

    // The mount that was there before reads what only the new bucket has.
    world.cli(&["replication", "pause", "demo"]).done();
    let far = world.mount(MountSpec { name: "far", region: Some(DATA), flags: &["--no-bgjob"], ..MountSpec::default() });
    tree::write(&far.join("far"), 10, 200_000, 52);
    tree::assert_equal(&far.join("far"), &near.join("far"));

    let written_there = world.blocks(DATA);
    // The region stays as long as blocks may be in its bucket alone. Its mount writes elsewhere from now on.
    world.edit_topology(|_| before.replace("[volume.demo]", "[volume.demo]\nfull_sync = { every = \"1d\" }"));
    assert_eq!(planned(&world), ["restart_nodes", "remove_region"]);
    fs::create_dir(near.join("meanwhile")).unwrap();
    let load = Load::steady(&near.join("meanwhile"));
    wait_for("only blocks to keep the region", SOON, || {
        world.cli(&["apply", "--timeout", "1"]).stderr.contains("may be in the bucket of gcp-us alone").then_some(())
    });
    world.cli(&["replication", "resume", "demo"]).done();
    world.cli(&["apply"]).done();
    assert!(planned(&world).is_empty());
    load.wait_for_more(3, SOON);
    load.finish().assert_in(&far.join("meanwhile"));
    wait_for("the new interval to count", SOON, || {
        (world.replication_of(PRIMARY)["figures"]["full_sync_next_in_seconds"].as_u64()? <= 86_400).then_some(())
    });
    assert!(!world.pids().contains_key("bucket-gcp-us"));
    assert_eq!(world.lag()["regions"].as_array().unwrap().len(), 2);
    // Everything is in the other buckets.
    tree::read(&near.join("far")).unwrap();
    let copied = world.blocks(MIRROR);
    assert!(written_there.keys().all(|block| copied.contains_key(block)));
    tree::write(&far.join("later"), 10, 200_000, 55);
    tree::assert_equal(&far.join("later"), &near.join("later"));
}

#[test]
fn laws_14_and_23_a_mirror_comes_loses_its_nodes_gets_new_ones_and_is_destroyed_while_nobody_remounts() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let near = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    tree::write(&near.join("old"), 20, 200_000, 56);
    let load = Load::slow(near.path());
    let (bucket, port) = (format!("file://{}", world.scratch("ap").display()), world.free_port());
    world.edit_topology(|text| {
        let region = format!("nodes = [{{ name = \"ap-a\", listen = \"127.0.0.1:{port}\" }}]\nbucket = {{ url = \"{bucket}\" }}");
        format!("{}[region.ap]\n{region}\nworker = false\n", text.replace("mirrors = {", "mirrors = { ap = {},"))
    });
    // Only the mount from before can copy for the new cluster.
    apply_with_interruptions(&world);
    let mirror = |words: &[&str]| world.cli(&[&["mirror"], words, &["--region", "ap"]].concat());
    let number = || world.cli(&["mirror", "list", "--json"]).done().json()[1]["cluster"].clone();
    let roster = || world.status()["volumes"][0]["mirrors"].as_array().unwrap().len();
    assert_eq!((number(), roster(), world.lag_of("ap")["recoverable"].is_u64()), (2.into(), 2, true));
    let far = world.mount(MountSpec { name: "far", region: Some("ap"), flags: &["--read-only"], ..MountSpec::default() });
    tree::assert_equal(&near.join("old"), &far.join("old"));

    mirror(&["remove", "--keep-bucket", "--wait"]).done();
    assert_eq!((roster(), world.lag_of("ap")["role"].as_str()), (1, Some("data")));
    assert!(!world.pids().contains_key("ap-a"));
    fs::write(near.join("later"), "from the primary").unwrap();
    wait_for("the mirror's mount to go on", SOON, || fs::read(far.join("later")).ok());

    mirror(&["add", "--node", &format!("ap-a=127.0.0.1:{port}"), "--wait"]).done();
    assert_eq!(number(), 3, "no number is given again");
    let with_mirror = fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    world.pause("ap-a");
    let refused = mirror(&["remove", "--timeout", "1"]);
    assert!(refused.stderr.contains("--destroyed") && roster() == 2, "{refused:?}");
    // The request arrives after all, and the operator takes the removal back.
    world.resume("ap-a");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (client, address) = (AdminClient::new(world.identity(), "demo", SOON), format!("127.0.0.1:{port}"));
    wait_for("the mirror to retire", SOON, || runtime.block_on(client.call(&address, &AdminCall::Retire { cluster: 3 })).ok());
    world.edit_topology(|_| with_mirror);
    world.cli(&["apply", "--wait"]).done();
    assert_eq!((number(), roster()), (4.into(), 2));
    world.kill_node("ap-a");
    mirror(&["remove", "--destroyed"]).done();
    assert_eq!((roster(), planned(&world).len()), (1, 0));
    load.wait_for_more(3, SOON);
    load.finish().assert_in(far.path());
}

#[test]
fn law_12_the_only_bucket_with_some_blocks_is_read_until_the_one_in_its_place_has_them() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = |name| world.mount(MountSpec { name, flags: &["--no-bgjob", "--cache-size", "0"], ..MountSpec::default() });
    let near = mount("near");
    tree::write(&near.join("old"), 20, 200_000, 53);
    // Somebody has copied the bucket with its identity object, and programs write on.
    let copied = std::process::Command::new("cp").arg("-aT").arg(world.bucket_dir(PRIMARY)).arg(world.scratch("new")).status();
    assert!(copied.unwrap().success());
    tree::write(&near.join("old/more"), 5, 200_000, 57);
    let load = Load::slow(near.path());
    let is_old = |line: &str| line.contains(&format!("embedded://{PRIMARY}"));
    let new = format!("bucket = {{ url = \"file://{}\" }}", world.scratch("new").display());
    world.edit_topology(|text| text.lines().map(|line| format!("{}\n", if is_old(line) { &new } else { line })).collect());
    interrupt_apply(&world);
    world.cli(&["apply"]).done();
    load.wait_for_more(3, SOON);
    tree::assert_equal(&near.join("old"), &mount("meanwhile").join("old"));
    world.worker(PRIMARY);
    world.cli(&["apply", "--wait"]).done();
    assert!(!world.pids().contains_key(&format!("bucket-{PRIMARY}")), "nothing is read from the old bucket any more");
    load.wait_for_more(3, SOON);
    world.kill_bucket(MIRROR);
    let fresh = mount("fresh");
    load.finish().assert_in(fresh.path());
    tree::assert_equal(&near.join("old"), &fresh.join("old"));
}

#[test]
fn law_31_a_mount_without_the_keys_of_a_new_bucket_goes_on_and_is_named_and_limits_change_under_it() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let near = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    let load = Load::slow(near.path());
    let own = format!("embedded://{PRIMARY}\"");
    world.edit_topology(|text| text.replace(&own, &format!("{own}, limits = {{ requests_per_second = 500 }}")));
    world.edit_topology(|text| text.replace("eu-west = { }", "eu-west = { rpo_data = \"77s\" }"));
    assert_eq!(planned(&world), ["set_bucket_options"]);
    world.cli(&["apply"]).done();
    let is_objective = |line: &str| line.starts_with("farshore_replication_rpo_target_seconds") && line.ends_with(" 77");
    wait_for("the new objective to count", SOON, || {
        crate::lag::console(&world, "/metrics").lines().any(is_objective).then_some(())
    });
    load.wait_for_more(3, SOON);

    // The new bucket is a part of the mirror's server. Only the operator's command has the variables with its keys.
    let url = format!("{}/more", world.cli(&["config", "--json"]).json()["regions"][1]["address"].as_str().unwrap());
    let keys: serde_json::Value = serde_json::from_slice(&fs::read(world.dir().join("secrets/eu-west.json")).unwrap()).unwrap();
    let [access, secret] = ["access_key", "secret_key"].map(|key| keys[key].as_str().unwrap());
    let enable = ["replication", "enable", "--target", "more", "--bucket", &url, "--credentials", "env=MORE"];
    assert!(world.cli(&enable).stderr.contains("MORE_ACCESS_KEY") && planned(&world).is_empty(), "the file is as it was");
    let enabled = process::run(world.command(&enable).envs([("MORE_ACCESS_KEY", access), ("MORE_SECRET_KEY", secret)]), SOON);
    assert!(enabled.status.success(), "{}", enabled.stderr);
    for verb in ["status", "plan"] {
        wait_for("the mount to be named", SOON, || {
            world.cli(&[verb]).text().contains("no credentials for the bucket of more").then_some(())
        });
    }
    load.wait_for_more(3, SOON);
    let written = load.finish();
    wait_for("the mount to take no copies", SOON, || (world.replication_of("more")["figures"]["workers"] == 0).then_some(()));
    let flags = &["--bucket2", &url, "--access-key2", access, "--secret-key2", secret];
    let far = world.mount(MountSpec { name: "far", region: Some("more"), flags, ..MountSpec::default() });
    wait_for("the mount with keys to fill the bucket", SOON, || {
        let lag = world.lag_of("more");
        (lag["blocks_behind"] == 0 && lag["recoverable"].is_u64()).then_some(())
    });
    written.assert_in(far.path());
    world.cli(&["replication", "pause"]).done();
    fs::write(far.join("only-there"), "for those with keys").unwrap();
    assert_eq!(fs::read(near.join("only-there")).unwrap_err().raw_os_error(), Some(libc::EIO));
    assert!(world.client_logs().contains("more: this client has no credentials for it"), "and the block does not count as lost");
}

#[test]
fn a_mount_whose_region_was_removed_while_it_was_suspended_goes_on() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::made(SINGLE) + &topology::data_region() + "[clients]\nsession_lease = \"2s\"\n");
    let far = world.mount(MountSpec { name: "far", region: Some(DATA), flags: &["--no-bgjob"], ..MountSpec::default() });
    let write = |name: &str| {
        let mut copy = std::process::Command::new("cp");
        assert!(process::run(copy.arg(world.dir().join("world.json")).arg(far.join(name)), SOON).status.success());
    };
    write("before");
    far.pause();
    // Nothing is let go on the word of a bucket that may have been emptied.
    let (bucket, aside) = (world.bucket_dir(PRIMARY), world.scratch("aside").join("bucket"));
    let restart = |from, to| {
        world.kill_bucket(PRIMARY);
        let _ = fs::remove_dir_all(to);
        fs::rename(from, to).unwrap();
        world.start_bucket(PRIMARY);
    };
    restart(&bucket, &aside);
    assert!(world.cli(&["replication", "disable", "--target", DATA]).stderr.contains("only while the bucket of us-east works"));
    restart(&aside, &bucket);
    world.cli(&["replication", "disable", "--target", DATA, "--timeout", "0"]);
    world.worker(PRIMARY);
    apply_with_interruptions(&world);
    far.resume();
    write("after");
    world.cli(&["cat", "demo:/before", "demo:/after"]).done();
}
