//! A zone has more entries than it can apply for now.

use super::{SMALL, start_from};
use crate::handovers::{mount_near, run, wait_until};
use crate::locks;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Shell, fuse, process, topology, wait_for};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::time::Duration;

const BACKLOG_BYTES: usize = 40 << 20;

#[test]
fn law_28_a_zone_that_waits_for_another_still_hears_its_primary() {
    fuse::require_fuse();
    let world = start_from(2, || {
        let node = format!("{{ name = \"euw-x\", listen = \"127.0.0.1:{}\" }}", topology::free_port());
        format!("{}[region.eu-west.sets.more]\nzones = [1]\nnodes = [{node}]\n", topology::made(SMALL))
    });
    let mount = mount_near(&world, "near");
    let file = File::create(mount.join("file")).unwrap();
    let catch_up = || world.operate(PRIMARY, &format!("wait demo --region {MIRROR} --metadata --timeout 120s")).done();
    catch_up();
    world.kill_node("euw-x");
    let value = vec![7_u8; 60_000];
    for _ in 0..BACKLOG_BYTES / value.len() {
        // SAFETY: the name ends with a zero, and the value has this length.
        assert_eq!(unsafe { libc::fsetxattr(file.as_raw_fd(), c"user.a".as_ptr(), value.as_ptr().cast(), value.len(), 0) }, 0);
    }
    let committed = |region: &str| match world.call(region, AdminCall::Lag) {
        Ok(AdminAnswer::Lag(lag)) => lag.regions.iter().find(|line| line.region == PRIMARY).unwrap().committed.unwrap(),
        other => panic!("{other:?}"),
    };
    let last = committed(PRIMARY);
    wait_until("a heartbeat from after the last entry", || committed(MIRROR), |heard| *heard >= last);
    world.up();
    catch_up();
}

#[test]
fn law_33_sessions_join_and_end_under_slow_cuts_which_stop_after_the_last_change() {
    fuse::require_fuse();
    let world = start_from(2, || topology::without_mirror(SMALL));
    let (holder, writer) = (mount_near(&world, "holder"), mount_near(&world, "writer"));
    let (mut holding, mut writing) = (Shell::start(holder.path()), Shell::start(writer.path()));
    locks::run(&mut holding, "mkdir z1/joined a b c d e f go; exec 3> lock; flock 3");
    let sessions = run(&world, PRIMARY, "session list demo");
    let session = sessions.as_array().unwrap().iter().find(|it| it["kind"] == "writer" && it["pid"] == holder.pid()).unwrap();
    // Each entry now takes longer than the time between two cuts.
    world.kill_node("use-a");
    process::succeed(world.command(&["up"]).env("FARSHORE_BENCH_APPLY_RATE", "4"), SOON);
    locks::run(&mut writing, "fill() { while [ -d go ]; do mkdir $1/$((n += 1)); done; }; for d in ?; do fill $d & done");
    wait_for("a backlog in zone 0", SOON, || writer.join("a/2").exists().then_some(()));
    // The session joins zone 1 only now.
    locks::run(&mut writing, "mkdir z1/late; fill z1 & true");

    world.operate(PRIMARY, &format!("session evict demo {}", session["id"].as_str().unwrap())).done();
    let lock = File::open(writer.join("lock")).unwrap();
    wait_for("the lock of the evicted session", SOON, || lock.try_lock().ok());

    fs::remove_dir(writer.join("go")).unwrap();
    locks::run(&mut writing, "wait");
    wait_for("the cuts to stop", SOON, || {
        let before = world.standing(PRIMARY).applied;
        std::thread::sleep(Duration::from_secs(2));
        (world.standing(PRIMARY).applied == before).then_some(())
    });
}
