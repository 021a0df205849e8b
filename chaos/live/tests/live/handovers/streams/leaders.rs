//! Regions of three nodes: what holds between their mounts while the mirror applies nothing, after killed leaders, and under a token.

use super::*;
use crate::locks::{fcntl, open};

#[test]
fn law_33_locks_open_files_and_tokens_hold_across_regions_through_a_long_outage_and_killed_leaders() {
    fuse::require_fuse();
    let world = World::start_with_faults_and(WorldOptions { nodes: 3, ..SINGLE }, SHORT_LEASE);
    let (results, mut sites) = (world.scratch("results"), [PRIMARY, MIRROR].map(|region| Site::new(&world, region, region, &[])));
    let [near, far] = &mut sites;
    far.wait_reading(IN_REGION);
    ranges_conflict(&near.mount, &far.mount);
    near.run("echo 0 > counter; echo kept > removed; mkdir shared team");
    begin_load(near, &results);
    begin_load(far, &results);
    far.run("exec 5< removed");
    near.run("rm removed");

    for region in [MIRROR, PRIMARY] {
        let leader = world.wait_leader(region);
        far.wait_reading(IN_REGION);
        // The lookup asks for a promise, of which the next leader knows nothing.
        assert!(far.fails(&format!("cat shared/{region}")));
        world.kill_node(&leader);
        exchange(near, far, region);
        world.up();
    }

    far.wait_reading(IN_REGION);
    let stop_tail = |is_stopped| {
        for node in ["euw-a", "euw-b", "euw-c"] {
            world.stop_part(node, Part::Tailer, is_stopped);
        }
    };
    stop_tail(true);
    far.wait_reading(AT_PRIMARY);
    during_outage(|round| exchange(near, far, &format!("late-{round}")));
    stop_tail(false);
    far.wait_reading(IN_REGION);
    exchange(near, far, "back");
    assert_eq!([near.run("cat <&3"), far.run("cat <&3; cat <&5; exec 5<&-")], ["us-east", "eu-west\nkept"]);
    end_load(&mut sites, &results);

    a_confined_mount_takes_locks_until_its_token_is_revoked(&world, &mut sites[0]);
}

fn ranges_conflict(near: &Mount, far: &Mount) {
    let (mine, theirs) = (open(&far.join("ranges")), open(&near.join("ranges")));
    fcntl(&mine, libc::F_SETLK, libc::F_WRLCK, (0, 10)).unwrap();
    fcntl(&theirs, libc::F_OFD_SETLK, libc::F_WRLCK, (10, 10)).unwrap();
    assert_eq!(fcntl(&theirs, libc::F_SETLK, libc::F_RDLCK, (9, 1)), Err(libc::EAGAIN));
    assert_eq!(fcntl(&mine, libc::F_GETLK, libc::F_RDLCK, (5, 0)), Ok((libc::F_WRLCK, 10, 10)));
}

fn is_locked(site: &mut Site<'_>, path: &str) -> bool {
    site.run(&format!("flock -n -E 9 {path} true; echo $?")) == "9"
}

/// Each mount sees at its next open what the other one has closed, and finds the other's lock taken.
fn exchange(near: &mut Site<'_>, far: &mut Site<'_>, name: &str) {
    near.run(&format!("echo near > shared/{name}"));
    assert_eq!(far.run(&format!("cat shared/{name}; echo far >> shared/{name}")), "near", "{name}");
    assert_eq!(near.run(&format!("cat shared/{name}")), "near\nfar", "{name}");
    assert!(is_locked(near, "locked-eu-west") && is_locked(far, "locked-us-east"), "{name}");
}

fn a_confined_mount_takes_locks_until_its_token_is_revoked(world: &World, near: &mut Site<'_>) {
    let create = || run(world, PRIMARY, "token create demo --read-write --subdir /team --out team.token");
    let token = create();
    let mut team = Site::new(world, "team", MIRROR, &["--token", "team.token"]);
    team.wait_reading(IN_REGION);
    assert!(team.fails("cat log") && team.fails("cat counter"));
    near.run("echo near > team/log");
    assert_eq!(team.run("cat log; exec 3>> log; flock 3; ls"), "near\nlog");
    assert!(is_locked(near, "team/log"));
    near.run("flock team/log cat team/log > seen &");
    team.run("echo team >&3; flock -u 3");
    assert_eq!(near.run("wait $!; cat seen"), "near\nteam", "the next holder sees what the last one wrote");

    team.run("flock 3");
    world.operate(PRIMARY, &format!("token revoke demo {}", token["id"].as_str().unwrap())).done();
    // The revoked holder is silent from now on, and loses its lock after a session lease.
    near.run("flock team/log sh -c 'echo after >> team/log'");
    team.run("exec 3>&-; until cat log 2>&1 | grep 'Permission denied'; do sleep 0.1; done");
    assert!(team.fails("mkdir denied"));
    let refused = world.operate(MIRROR, "cat demo:/log --region eu-west --token team.token");
    assert!(!refused.status.success() && refused.stderr.contains("was revoked"), "{}", refused.stderr);

    create();
    team.run("until mkdir -p again; do sleep 0.1; done");
    team.wait_reading(IN_REGION);
    assert_eq!(team.run("cat log"), "near\nteam\nafter");
    assert_eq!(near.run("ls team"), "again\nlog");
}
