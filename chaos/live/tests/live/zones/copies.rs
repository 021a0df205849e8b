//! Snapshots and clones of trees that span zones (law 45).

use super::features::{Site, column};
use super::{SMALL, listed, pin, set, start_from};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, WorldOptions, fuse, process, topology, wait_for};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{TryRecvError, channel};

const TAKING_TURNS: [&str; 3] = ["z1", "z2", "z2/moving"];

/// How many files the writer has made, of which none may be missing.
fn unbroken(root: &Path) -> usize {
    let entries = TAKING_TURNS.iter().flat_map(|directory| fs::read_dir(root.join(directory)).unwrap());
    let mut numbers = Vec::<usize>::from_iter(entries.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok()));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..numbers.len()), "{}", root.display());
    numbers.len()
}

#[test]
fn law_45_a_snapshot_has_one_moment_of_all_zones_through_moves_a_killed_leader_and_a_switchover() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(WorldOptions { nodes: 3, ..SMALL }));
    let mount = world.mount(MountSpec { within: Some(15 * SOON), ..MountSpec::default() });
    let (root, made, run) = (mount.path(), &AtomicUsize::new(0), |line: &str| world.operate(PRIMARY, line).done());
    fs::create_dir(root.join("z2/moving")).unwrap();
    std::thread::scope(|scope| {
        let (_writing, ended) = channel::<()>();
        scope.spawn(move || {
            for number in (0..).take_while(|_| ended.try_recv() == Err(TryRecvError::Empty)) {
                std::os::unix::fs::symlink("-", root.join(format!("{}/{number}", TAKING_TURNS[number % 3]))).unwrap();
                made.store(number + 1, SeqCst);
            }
        });
        for round in 0..4 {
            run(&format!("zone move demo:/z2/moving --to {} --no-wait", round % 2));
            let (before, leader) = (made.load(SeqCst), world.wait_leader(PRIMARY));
            let taking = scope.spawn(move || run(&format!("snapshot create demo {round}")));
            wait_for("the snapshot to begin", SOON, || run("snapshot list demo --json").json()["snapshots"].get(round).map(drop));
            if round == 2 {
                world.kill_node(&leader);
                world.up();
            } else if round == 3 {
                run(&format!("switchover demo --to {MIRROR}"));
            }
            taking.join().unwrap();
            assert!(unbroken(&root.join(format!(".snapshots/{round}"))) >= before);
        }
    });
    run("fsck demo");
    (0..4).for_each(|round| drop(run(&format!("snapshot delete demo {round}"))));
    run("fsck demo");
}

#[test]
fn law_45_a_tree_in_three_zones_is_cloned_scheduled_and_restored_within_its_quota_and_token() {
    let mut site = Site::start("");
    let describe = |path: &str| format!("(cd {path}; find . -printf '%P %m %n %T@\\n' | sort; cat d/deep/back/f)");
    site.sh("mkdir small; ln z1/d/deep/f z1/d/deep/link; chmod 750 z1/d/deep");
    let (before, blocks) = (site.sh(&describe("z1")), site.world.blocks(PRIMARY));
    assert_eq!(site.json("clone --preserve demo:/z1 demo:/copy")["inodes"], 7);
    assert_eq!((site.sh(&describe("copy")), site.world.blocks(PRIMARY)), (before.clone(), blocks));

    site.run("quota set demo:/small --inodes 6");
    let inodes = listed(&site.world, "/used_inodes");
    site.refused("clone demo:/z1 demo:/small/copy", "(/small) has too little room");
    wait_for("all zones to remove their parts", SOON, || (listed(&site.world, "/used_inodes") == inodes).then_some(()));

    site.run("snapshot schedule demo daily --every 1d --keep 1");
    let taken = wait_for("the schedule's snapshot", SOON, || {
        Some(site.json("snapshot list demo")["snapshots"].clone()).filter(|all| column(all, "state") == ["ready"])
    });
    let name = column(&taken, "name")[0];
    assert_eq!((site.sh(&describe(&format!(".snapshots/{name}/z1"))), taken[0]["inodes"].as_u64()), (before.clone(), Some(17)));
    assert!(!listed(&site.world, "/placed").to_string().contains(".snapshots"));

    site.run("token create demo --read-write --subdir /z1/d --out d.token");
    site.run("quota set demo:/z1/d --inodes 99");
    site.run("clone demo:/ demo:/deep/own --token d.token");
    assert_eq!(site.run("cat demo:/deep/own/deep/back/f --token d.token"), "old\n");
    assert_eq!(site.json("quota get demo:/z1/d")["used_inodes"], 11);
    site.run("zone pin demo:/z1/d/deep --spread");
    let restore = format!("snapshot restore demo {name} --path /z1 --replace");
    an_interrupted_restore_puts_pinned_directories_back(&mut site, &restore);
    // The pins below are those from before this kill.
    drop(restore_until_a_pin_has_left(&site, &restore));
    site.run(&restore);
    assert_eq!(site.sh("getfattr -m trusted . z1 z1/d"), "");
    assert_eq!((site.sh(&describe("z1")), site.json("quota get demo:/z1/d")["used_inodes"].as_u64()), (before, Some(5)));
    site.sh("rm -r copy z1.replaced-*");
    assert_eq!(listed(&site.world, "/pinned"), json!([["/z1/d/deep/back"], ["/z1", "/z1/d"], ["/z1/d/deep", "/z2"]]));
    assert_eq!(listed(&site.world, "/spreading"), json!([[], [], ["/z1/d/deep"]]));
    site.refused("zone pin demo:/.snapshots --to 0", "never move");
    site.run("fsck demo");
}

fn restore_until_a_pin_has_left(site: &Site, restore: &str) -> process::Running {
    let pinned = listed(&site.world, "/pinned");
    let mut command = site.world.command(&Vec::from_iter(restore.split(' ')));
    let running = process::Running(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    wait_for("a pinned directory to leave its zone", SOON, || (listed(&site.world, "/pinned") != pinned).then_some(()));
    running
}

fn an_interrupted_restore_puts_pinned_directories_back(site: &mut Site, restore: &str) {
    let pinned = listed(&site.world, "/pinned");
    let mut running = restore_until_a_pin_has_left(site, restore);
    assert!(process::signal(running.0.id(), libc::SIGINT));
    wait_for("the command to end", SOON, || running.0.try_wait().unwrap());
    let said = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
    // The signal may have come too late. Only the tree that was there before has `own`.
    let is_replaced = !site.sh("ls z1/d/deep").contains("own");
    assert!(is_replaced != said.contains("remove the restored copy /z1.replaced-"), "{said}");
    let (_, after_signal) = said.split_once("if you kill it now").unwrap_or_default();
    assert!(is_replaced || after_signal.contains("may lack files and pins until you repeat"), "{said}");
    site.sh("rm -r z1.replaced-*");
    assert_eq!(listed(&site.world, "/pinned"), pinned);
}

#[test]
fn snapshots_leave_the_console_s_sizes_exact_and_a_restore_to_a_new_place_needs_only_its_own_zones() {
    let world = start_from(2, || topology::without_mirror(SMALL) + &set(PRIMARY, "use-s", 1));
    pin(&world, "/own", 0);
    // The snapshots have more parts than the console adds up.
    (0..7).for_each(|number| pin(&world, &format!("/part-{number}"), 1));
    (0..5).for_each(|number| drop(world.operate(PRIMARY, &format!("snapshot create demo {number}")).done()));
    let tree = crate::lag::console(&world, "/api/v1/tree");
    assert_eq!(tree.matches(r#""at_least":false"#).count(), 9, "{tree}");
    world.kill_node("use-s");
    let said = world.operate(PRIMARY, "snapshot restore demo 0 --path /own --to /again").done();
    assert!(said.stderr.contains("it is not known whether"), "{}", said.stderr);
    world.up();
}
