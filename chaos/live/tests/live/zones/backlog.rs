//! A mirror's zone waits for another one, with more entries than it may hold.

use super::{SMALL, start_from};
use crate::handovers::{mount_near, wait_until};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{fuse, topology};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::fs::File;
use std::os::fd::AsRawFd;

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
    let catch_up = || world.operate(PRIMARY, &format!("wait demo --region {MIRROR} --timeout 120s")).done();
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
