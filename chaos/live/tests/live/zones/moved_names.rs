//! The tools that work with names follow directories that have moved, or that visit another zone (law 44).

use super::features::{Site, column};
use super::{SMALL, start_from};
use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{now, windows};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{World, topology};
use farshore_meta::kv::{Lmdb, Store};
use farshore_meta::{PlantedFault, plant_fault};
use farshore_types::SliceId;
use farshore_types::zone::ZoneId;
use std::fs;
use std::sync::mpsc::{TryRecvError, channel};

#[test]
fn the_trash_snapshots_dumps_and_backups_follow_a_tree_that_has_moved() {
    let mut site = Site::start(&backup_to(MIRROR));
    site.sh("mkdir -p p/a/b p/own/sub; for f in a/early a/b/f a/b/g own/sub/f; do echo $f > p/$f; done; ln p/a/b/f p/a/link");
    site.run("token create demo --read-write --subdir /p/own --out own.token");
    site.run("clone demo:/p/a/b/f demo:/shared");
    site.run("snapshot create demo:/p before");
    site.sh("rm p/a/early p/a/link p/own/sub/f");
    site.run("zone move demo:/p --to 1");
    site.run("snapshot create demo:/p between");
    site.sh("rm p/a/b/g");
    site.run("zone move demo:/p --to 2");

    let wait = "wait demo:/p --region eu-west --data --timeout";
    assert_eq!(site.world.operate(PRIMARY, &format!("{wait} 1s")).status.code(), Some(3), "nobody copies blocks yet");
    site.world.worker(MIRROR);
    site.run(&format!("{wait} 1m"));
    assert_eq!(site.json("trash empty demo --yes --token own.token")["count"], 1);
    copies_have_the_tree_and_its_trash(&site);
    the_trash_of_three_zones_comes_back(&mut site);
    snapshots_come_back_in_place(&mut site);
    site.run("fsck demo");
}

fn copies_have_the_tree_and_its_trash(site: &Site) {
    let (_, made_us) = now();
    site.run("dump demo demo.dump");
    site.run("load loaded demo.dump --primary us-east");
    wait_busy(&site.world, "a moment with all files", || windows(&site.world).last().is_some_and(|window| window.1 > made_us));
    let (moment, moment_us) = now();
    site.run("format restored --primary us-east --no-doctor");
    wait_busy(&site.world, "the moment to be listed", || is_listed(&site.world, moment_us));
    site.run(&format!("restore demo --as restored --at {moment}"));
    for volume in ["demo", "loaded", "restored"] {
        assert_eq!(["p/a/b/f", "shared"].map(|path| site.run(&format!("cat {volume}:/{path}"))), ["a/b/f\n"; 2]);
        assert_eq!(column(&site.json(&format!("trash list {volume}:/p"))["entries"], "path"), ["/p/a/b/g", "/p/a/early"]);
    }
    assert_eq!(site.run("cat restored:/.snapshots/between/p/a/b/g"), "a/b/g\n");
}

fn the_trash_of_three_zones_comes_back(site: &mut Site) {
    site.run("trash restore demo:/p/a/link");
    assert_eq!(site.sh("stat -c %h p/a/b/f; rm p/a/link"), "2");
    // The root stays in its zone, so the directory is there when it loses the file.
    site.sh("echo guest > guest; mv guest p/a/b/; rm p/a/b/guest");
    site.run("snapshot create demo:/p after-a-visit");
    site.sh("rm -r p");
    let removed = ["/p/a", "/p/a/b", "/p/a/b/f", "/p/a/b/g", "/p/a/b/guest", "/p/a/early"];
    assert_eq!(column(&site.json("trash list demo:/p/a")["entries"], "path"), removed);
    site.run("trash restore demo:/p --all");
    assert_eq!(site.sh("cat p/a/b/* p/a/early"), "a/b/f\na/b/g\nguest\na/early");
}

fn snapshots_come_back_in_place(site: &mut Site) {
    site.run("snapshot schedule demo:/p daily --every 1d --keep 1");
    assert_eq!(column(&site.json("snapshot list demo")["snapshots"], "path"), ["/p"]);
    site.run("snapshot restore demo between --path /p/a --to /p/again");
    assert_eq!(site.sh("cat p/again/b/*"), "a/b/f\na/b/g");
    site.run("snapshot restore demo before --replace");
    assert_eq!(site.sh("echo p/* p/a/b/* .restoring*; stat -c %h p/a/link"), "p/a p/own p/a/b/f p/a/b/g .restoring*\n2");
    assert_eq!(site.run("cat demo:/sub/f --token own.token"), "own/sub/f\n");
}

#[test]
fn walks_and_fsck_are_exact_during_moves_and_fsck_finds_what_two_zones_disagree_on() {
    let world = start_from(3, || topology::without_mirror(SMALL));
    let run = |line: &str| world.operate(PRIMARY, line).done();
    let (files, local) = (["/p/a/b/f", "/p/a/b/z", "/p/a/f", "/p/f"], world.scratch(""));
    fs::create_dir_all(local.join("p/a/b/g/0")).unwrap();
    files.iter().for_each(|path| fs::write(local.join(&path[1..]), path).unwrap());
    // These become so many that a page of the walk ends between the two files of `b`.
    (0..64).for_each(|number| fs::write(local.join(format!("p/a/b/g/0/{number}")), "").unwrap());
    run("cp -r p demo:/");
    for (from, to) in [("g/0", "g/"), ("g", "g")] {
        (1..4).for_each(|number| drop(run(&format!("clone demo:/p/a/b/{from} demo:/p/a/b/{to}{number}"))));
    }
    std::thread::scope(|scope| {
        let (moving, ended) = channel::<()>();
        scope.spawn(move || {
            for (path, zone) in [("p/a/b", 1), ("p", 2), ("p/a", 0), ("p", 0), ("p", 1)] {
                run(&format!("zone move demo:/{path} --to {zone}"));
            }
            drop(moving);
        });
        while ended.try_recv() == Err(TryRecvError::Empty) {
            let blocks = &run("info demo:/p --blocks --json").json()["blocks"];
            assert_eq!((column(blocks, "file"), blocks.as_array().unwrap().len()), (files.to_vec(), files.len()));
            run("fsck demo --metadata-only");
        }
    });

    let block = world.blocks(PRIMARY).into_keys().next().unwrap();
    let slice = SliceId(block.split('_').next().unwrap().parse().unwrap());
    plant(&world, slice);
    let faults = || world.operate(PRIMARY, "fsck demo --metadata-only --json").json()["metadata"]["faults"].take();
    let expected = [
        &*format!("zone 0: slice {slice} is not kept for zone 1, which has borrowed it"),
        &format!("zone 0: slice {slice} records 0 references, and has 0"),
        "zone 1: the directory has no name in zone 0, so no path leads to it",
        "zone 2: the directory is missing, although it has a name in zone 0",
    ];
    assert_eq!(column(&faults(), "what"), expected);
    // To zone 0 the slice looks leaked, although a file of zone 1 has it.
    assert!(faults().as_array().unwrap().iter().any(|fault| fault["repairable"] == true));
    for line in ["fsck demo --metadata-only --repair", "gc demo --delete"] {
        let output = world.operate(PRIMARY, line);
        assert_ne!(output.status.code(), Some(2), "{line}: {}", output.stderr);
        assert_eq!(column(&faults(), "what"), expected, "{line}");
    }
    files.iter().for_each(|path| assert_eq!(run(&format!("cat demo:{path}")).text(), *path));
}

/// Lets zone 0 lose a loan, and lets the junction `/z1` name a wrong zone, while their node is down.
fn plant(world: &World, slice: SliceId) {
    world.down();
    let store = Lmdb::open(&world.dir().join("nodes/use-a/state")).unwrap();
    let mut kv = store.write().unwrap();
    let junction = farshore_meta::resolve(&*kv, b"/z1").unwrap().unwrap().ino;
    plant_fault(&mut *kv, PlantedFault::JunctionTo(junction, ZoneId(2))).unwrap();
    plant_fault(&mut *kv, PlantedFault::LostLoan(slice)).unwrap();
    kv.commit().unwrap();
    drop(store);
    world.up();
}
