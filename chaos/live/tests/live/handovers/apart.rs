//! Handovers while the line between the regions is cut or slow.

use super::*;
use farshore_live::{LineSpec, Random, fuse};
use std::fs;

const LARGE: WorldOptions = WorldOptions { nodes: 1, block_size: "256KiB" };
const COMMON: usize = 32 << 20;
const DIFFERENCE: usize = 20 << 20;

#[test]
fn law_19_of_two_primaries_the_old_one_is_fenced_and_comes_back_by_the_difference() {
    fuse::require_fuse();
    let world = World::start_apart(LARGE, LineSpec::default());
    let (near, far, line) = (mount_near(&world, "near"), mount_far(&world), world.line());
    let mut random = Random::new(2);
    write_durably(&near.join("common"), &random.bytes(COMMON)).unwrap();
    let mounts = run(&world, MIRROR, "failover demo --to eu-west --dry-run")["mounts"].to_string();
    assert!(mounts.contains("mount-near") && mounts.contains("mount-far"), "{mounts}");
    for muted in ["both", MIRROR, PRIMARY] {
        let (lost, kept, content) = (format!("lost-{muted}"), format!("kept-{muted}"), random.bytes(DIFFERENCE));
        world.wait_recoverable();
        match muted {
            "both" => line.cut(),
            region => line.cut_from(region),
        }
        let promote = || run(&world, MIRROR, "failover demo --to eu-west --at metadata --accept-divergence");
        let lose = || write_durably(&near.join(&lost), b"lost").unwrap();
        // With one way left, either the fence may still arrive at the old primary, or its entries at the new one.
        if muted == PRIMARY {
            lose();
            promote();
        } else {
            promote();
            lose();
        }
        wait_writable(&far);
        write_durably(&far.join(&kept), &content).unwrap();
        assert_eq!(world.standing(MIRROR).role, Role::Primary);
        assert!(muted == PRIMARY || world.standing(PRIMARY).role == Role::Primary);

        let crossed = || (line.carried_from(PRIMARY) + line.carried_from(MIRROR)) as usize;
        let before = crossed();
        line.mend();
        wait_role(&world, PRIMARY, Role::Fenced);
        let manifest = complete_manifest(&world);
        assert_eq!(paths(&manifest["lines"]), BTreeSet::from([lost.as_str()]), "{manifest}");
        let back = run(&world, PRIMARY, "failback demo --to us-east");
        let (moved, allowed) = (crossed() - before, DIFFERENCE..=DIFFERENCE + DIFFERENCE / 20);
        assert!(allowed.contains(&moved), "{moved} bytes have crossed for a difference of {DIFFERENCE}: {back}");
        assert!(allowed.contains(&(back["bytes_moved"].as_u64().unwrap() as usize)), "{back}");
        assert_eq!(back["bytes_diverged"], DIFFERENCE, "{back}");
        wait_writable(&near);
        assert!(fs::read(near.join(&kept)).unwrap() == content, "{kept} differs");
        wait_for("the lost file to be gone", SOON, || (!near.join(&lost).exists()).then_some(()));
        run(&world, PRIMARY, "manifest dismiss demo --yes");
    }
}

#[test]
fn law_21_a_primary_goes_on_when_writes_outrun_the_line_and_when_it_restarts_alone() {
    fuse::require_fuse();
    let world = World::start_apart(SINGLE, LineSpec { bytes_per_second: Some(64 << 10), ..LineSpec::default() });
    let near = mount_near(&world, "near");
    world.wait_recoverable();
    let before = world.standing(PRIMARY).lineage;
    // The line needs two minutes for this.
    write_durably(&near.join("large"), &Random::new(3).bytes(8 << 20)).unwrap();
    wait_until("the mirror to owe it", || world.standing(MIRROR), |mirror| mirror.bytes_behind > 4 << 20);
    let why = refused(&world, "switchover demo --to eu-west --timeout 3s", 1);
    assert!(why.contains("eu-west is not near enough") && why.contains("nothing is frozen"), "{why}");
    let after = world.standing(PRIMARY);
    assert_eq!((after.role, after.frozen, after.lineage), (Role::Primary, None, before));
    write_durably(&near.join("refused"), b"goes on").unwrap();

    world.line().cut();
    world.kill_node("use-a");
    world.start_region(PRIMARY);
    write_durably(&near.join("alone"), b"goes on").unwrap();
    wait_notice(&world, PRIMARY, "us-east serves although eu-west has not confirmed");
    world.line().set(LineSpec::default());
    world.line().mend();
    wait_until("the notice to end", || notices(&world, PRIMARY), |notices| notices == "[]");
}
