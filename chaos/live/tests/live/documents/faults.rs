//! Runbooks whose fault no line of a drill can cause. The drill writes a file, the test causes the fault, and then the page's lines run.

use super::{PRIMARY, WorldEnvironment, page};
use crate::disks::{move_to_disk, small_disk, wait_equal, write_until_stopped};
use crate::handovers::refused;
use crate::journals::{KEPT, lose_client, wait_lost};
use crate::restart::get;
use crate::zones::{listed, pin, set, with_zones};
use farshore_live::world::SOON;
use farshore_live::{World, document, fuse, play, require_loop_disks, wait_for};
use std::path::Path;

/// Executes a runbook after `cause`, and checks that the drill's mount still reads and writes. Returns what `cause` has returned too.
fn rehearse_after<T>(name: &str, nodes: usize, cause: impl FnOnce(&World) -> T) -> (WorldEnvironment, T) {
    fuse::require_fuse();
    let name = format!("runbooks/{name}.md");
    let mut page = document::runbook(Path::new(&name), &page(&name)).unwrap_or_else(|failure| panic!("{failure}"));
    let drill = std::mem::take(&mut page.drill);
    let mut environment = WorldEnvironment::new(&drill, nodes, true);
    play::play(&mut environment, &page.file, &drill).unwrap_or_else(|failure| panic!("{failure}"));
    let fault = cause(&environment.world);
    play::rehearse(&mut environment, &page).unwrap_or_else(|failure| panic!("{failure}"));
    std::fs::write(environment.mounts[0].join("new"), "written afterwards").unwrap();
    assert_eq!(get(&environment.world, "old"), b"kept\n");
    assert_eq!(get(&environment.world, "new"), b"written afterwards");
    (environment, fault)
}

#[test]
fn the_runbook_certificate_expired_works() {
    rehearse_after("certificate-expired", 1, |world| {
        // A node does not take a certificate that has expired already.
        let tls = world.dir().join("tls");
        world.operate(PRIMARY, &format!("certificate node all --expires 15s --out {}", tls.display())).done();
        wait_for("the certificate to expire", SOON, || {
            world.cli(&["status"]).text().contains("its certificate expired at").then_some(())
        });
    });
}

#[test]
fn the_runbook_client_lost_works() {
    let (environment, ()) = rehearse_after("client-lost", 1, |world| drop(wait_lost(world, &lose_client(world, "lost"))));
    assert_eq!(get(&environment.world, "lost/file"), KEPT);
}

#[test]
fn the_runbook_set_lost_works() {
    let (environment, ()) = rehearse_after("set-lost", 1, |world| {
        world.edit_topology(|text| with_zones(text, 2) + "\n" + &set(PRIMARY, "use-s", 1));
        world.operate(PRIMARY, "apply --no-doctor").done();
        pin(world, "/placed", 1);
        world.wait_recoverable();
        world.lose_node("use-s");
        pin(world, "/unmirrored", 0);
        let said = refused(world, "node replace use-s --with use-s --timeout 2s", 1);
        assert!(said.contains("zone 1 in us-east") && said.contains("set-lost.md"), "{said}");
        let status = world.cli(&["status"]).text();
        assert!(status.contains("0 of 1 node can vote") && status.contains("set-lost.md"), "{status}");
        let said = refused(world, "failover demo --to eu-west --at metadata --confirm-dead us-east --timeout 5s", 1);
        assert!(said.contains("set-lost.md") && !said.contains("switchover"), "{said}");
        let said = refused(world, "failback demo --to us-east --timeout 1s", 1);
        assert!(said.contains("zone 1 of us-east has no leader") && said.contains("set-lost.md"), "{said}");
    });
    assert_eq!(listed(&environment.world, "/clusters/0/leader")[1], "use-s");
    assert_eq!(listed(&environment.world, "/placed")[1][0], "/placed");
}

#[test]
fn the_runbook_disk_full_works() {
    require_loop_disks();
    let (environment, _disk) = rehearse_after("disk-full", 3, |world| {
        let disk = move_to_disk(world, "use-b", |point| small_disk(world, point));
        disk.fill();
        write_until_stopped(world, "use-b");
        disk
    });
    wait_equal(&environment.world);
    assert_eq!(get(&environment.world, "round0"), b"acknowledged by the others");
}
