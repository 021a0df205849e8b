//! Trees move while they are in use, and programs rename and link between zones (law 44).

use super::{SMALL, listed, pin, start_from, with_zones};
use crate::handovers::wait_until;
use crate::locks::run;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{
    LineSpec, Mount, MountSpec, Random, Shell, World, WorldOptions, differential, fuse, topology, tree, wait_for,
};
use farshore_types::Ino;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, TryRecvError, channel};
use std::time::Duration;

fn mount(world: &World, name: &str, region: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, region: Some(region), flags, within: Some(Duration::from_secs(1200)) })
}

fn move_to(world: &World, path: &str, zone: u16) -> Value {
    world.operate(PRIMARY, &format!("zone move demo:{path} --to {zone} --json")).done().json()
}

/// Goes down from a directory at random, with a liking for what was changed last.
pub fn any_below(mut directory: PathBuf, random: &mut Random) -> PathBuf {
    loop {
        let entries =
            fs::read_dir(&directory).into_iter().flatten().flatten().filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
        let mut below = Vec::from_iter(entries.filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()))));
        below.sort();
        let Some((_, next)) = below.iter().rev().take(1 + random.below(3) as usize).next_back() else { return directory };
        directory.clone_from(next);
        if random.below(3) == 0 {
            return directory;
        }
    }
}

/// Moves directories between the first four zones while `work` runs, and checks the volume afterwards.
pub fn under_moves<T>(world: &World, work: impl FnOnce() -> T) -> T {
    let (seen, (working, ended)) = (mount(world, "mover", PRIMARY, &["--read-only"]), channel::<()>());
    let mover = move || {
        let (mut random, mut moved) = (Random::new(44), 0);
        while ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
            let directory = any_below(seen.path().to_owned(), &mut random);
            let path = format!("demo:/{}", directory.strip_prefix(seen.path()).unwrap().display());
            // The directory may be gone by now.
            let said = world.cli(&["zone", "move", &path, "--to", &random.below(4).to_string(), "--json"]);
            moved += u32::from(said.status.success() && said.json()["inodes"] != 0);
        }
        moved
    };
    let (done, moved) = std::thread::scope(|scope| {
        let (mover, working) = (scope.spawn(mover), working);
        let done = work();
        drop(working);
        (done, mover.join().unwrap())
    });
    println!("{moved} trees have moved meanwhile");
    assert!(moved > 0);
    world.cli(&["fsck", "demo"]).done();
    done
}

pub fn four_zones() -> World {
    World::start_from(|| super::with_zones(&topology::without_mirror(SMALL), 4))
}

#[test]
fn random_operations_answer_as_on_a_local_directory_while_directories_move() {
    fuse::require_fuse();
    let (world, seed) = (four_zones(), farshore_live::from_env("FARSHORE_SEED", 44));
    under_moves(&world, || {
        for (at, flags) in [&[][..], &["--durable", "close"], &["--writeback"]].into_iter().enumerate() {
            let (name, operations) = (format!("tested-{at}"), farshore_live::from_env("FARSHORE_OPERATIONS", 600) as usize);
            let mount = mount(&world, &name, PRIMARY, flags);
            fs::create_dir(mount.join(&name)).unwrap();
            let compared =
                differential::run(&mount.join(&name), &world.scratch(&format!("local-{at}")), seed + at as u64, operations);
            compared.unwrap_or_else(|what| panic!("{flags:?}: {what}; run it again with FARSHORE_SEED={seed}"));
            mount.unmount();
        }
    });
}

/// Runs `in_use.py` on `t` meanwhile.
fn in_use(world: &World, [one, other]: [&Mount; 2], work: impl FnOnce()) {
    let (mut program, signals) = (Command::new("python3"), world.scratch("signals"));
    program.args(["-c", include_str!("in_use.py")]).args([one.join("t"), other.join("t")]).arg(&signals);
    let program = program.stdout(Stdio::piped()).spawn().unwrap();
    wait_for("the programs to begin", SOON, || one.join("t/c/published").exists().then_some(()));
    work();
    fs::write(signals.join("stop"), "").unwrap();
    let ended = program.wait_with_output().unwrap();
    assert!(ended.status.success(), "{}", world.client_logs());
}

#[test]
fn law_44_a_tree_moves_under_open_mapped_and_locked_files_through_a_killed_leader_and_a_switchover() {
    fuse::require_fuse();
    let world = World::start_from(|| super::with_zones(&topology::made(WorldOptions { nodes: 3, ..SMALL }), 3));
    let (one, other) = (mount(&world, "one", PRIMARY, &[]), mount(&world, "other", MIRROR, &[]));
    let (mut shell, describe) =
        (Shell::start(one.path()), "find t/old -printf '%p %i %n %T@ %C@\\n' | sort; cat t/old/*/* | cksum");
    run(&mut shell, "mkdir -p t/a/b t/c t/old/x t/old/y; seq 40000 > t/old/x/f; ln t/old/x/f t/old/y/f");
    let (before, blocks) = (run(&mut shell, describe), world.blocks(PRIMARY));
    assert_eq!(move_to(&world, "/t", 1)["inodes"], 8);
    assert_eq!((run(&mut shell, describe), world.blocks(PRIMARY)), (before.clone(), blocks));
    in_use(&world, [&one, &other], || {
        for (path, zone) in [("/t", 2), ("/t/a", 0), ("/t/a/b", 1), ("/t", 0)] {
            move_to(&world, path, zone);
        }
        let queue = || {
            (1..=8).for_each(|at| drop(world.operate(PRIMARY, &format!("zone move demo:/t --to {} --no-wait", at % 3)).done()))
        };
        let leader = world.wait_leader(PRIMARY);
        queue();
        world.kill_node(&leader);
        world.up();
        queue();
        world.operate(PRIMARY, "switchover demo --to eu-west").done();
    });
    let moves = || world.cli(&["zone", "list", "demo", "--json"]).json()["moves"].clone();
    wait_for("the moves to end", 3 * SOON, || (moves() == json!([])).then_some(()));
    assert_eq!((listed(&world, "/placed"), run(&mut shell, describe)), (json!([[], [], ["/t"]]), before));
    world.cli(&["fsck", "demo"]).done();
}

fn errno(from: impl AsRef<Path>, to: impl AsRef<Path>) -> Option<i32> {
    fs::rename(from, to).err().and_then(|error| error.raw_os_error())
}

#[test]
fn law_44_renames_and_links_cross_zones_and_make_no_loop() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL));
    let (one, other) = (mount(&world, "one", PRIMARY, &[]), mount(&world, "other", PRIMARY, &["--writeback"]));
    let (mut shell, reader) = (Shell::start(one.path()), mount(&world, "reader", MIRROR, &["--read-only"]));
    run(&mut shell, "mkdir -p z1/a/in z2/b/in; echo new > z1/f; echo old > z2/f; exec 3< z2/f");
    let ino = one.join("z1/f").metadata().unwrap().ino();
    assert_eq!([errno(one.join("z1/f"), one.join("z2/f")), errno(other.join("z2/f"), other.join("f"))], [None; 2]);
    assert_eq!(run(&mut shell, "ln f z1/a/g; cat z1/a/g - <&3; stat -c '%i %h' f; rm z1/a/g"), format!("new\nold\n{ino} 2"));
    let unnamed = "import os; f = os.open('z1', os.O_TMPFILE | os.O_RDWR); os.write(f, b'x'); \
        os.link(f'/proc/self/fd/{f}', 'x', dst_dir_fd=os.open('z2', 0))";
    assert_eq!(run(&mut shell, &format!("python3 -c \"{unnamed}\"; cat z2/x; echo")), "x");
    move_to(&world, "/z1", 1);
    wait_for("the visitors to return", SOON, || (listed(&world, "/placed") == json!([[], ["/z1"], ["/z2"]])).then_some(()));

    // Each mount's kernel sees nothing wrong with its own rename.
    for _ in 0..5 {
        let renames =
            [(&one, "z1/a", "z2/b/in/a"), (&other, "z2/b", "z1/a/in/b")].map(|(at, from, to)| (at.join(from), at.join(to)));
        let errors = std::thread::scope(|scope| {
            renames.each_ref().map(|(from, to)| scope.spawn(move || errno(from, to))).map(|it| it.join().unwrap())
        });
        let ([None, Some(error)] | [Some(error), None]) = errors else { panic!("{errors:?}") };
        assert!([libc::EINVAL, libc::ENOENT].contains(&error), "{errors:?}");
        let (from, to) = &renames[usize::from(errors[0].is_some())];
        fs::rename(to, from).unwrap();
    }

    trees_of_several_zones_are_renamed_past_a_quota(&world, one.path(), &mut shell);
    wait_for("the mirror to show the same tree", SOON, || {
        tree::differences(&tree::read(one.path()).ok()?, &tree::read(reader.path()).ok()?).is_empty().then_some(())
    });
    world.cli(&["fsck", "demo"]).done();
}

fn trees_of_several_zones_are_renamed_past_a_quota(world: &World, root: &Path, shell: &mut Shell) {
    let used = || world.operate(PRIMARY, "quota list demo --json").done().json()["quotas"][0]["used_inodes"].take();
    let await_placed = |placed: Value| wait_until("the visitors to return", || listed(world, "/placed"), |now| *now == placed);
    run(shell, "rm -r z1/a z2/b; mkdir -p z2/q z1/t/part/in; touch z1/t/part/in/f");
    let rename = |from: &str, to: &str| errno(root.join(from), root.join(to));
    move_to(world, "/z1/t/part", 0);
    world.operate(PRIMARY, "quota set demo:/z2/q --inodes 3").done();
    assert_eq!(rename("z1/t", "z2/q/t"), Some(libc::EDQUOT));
    world.operate(PRIMARY, "quota set demo:/z2/q --inodes 5").done();
    assert_eq!(rename("z1/t", "z2/q/t"), None);
    await_placed(json!([["/z2/q/t/part"], ["/z1", "/z2/q/t"], ["/z2"]]));
    assert_eq!(run(shell, "mkdir z2/q/t/part/g z2/q/t/part/h 2>/dev/null; echo z2/q/t/part/?"), "z2/q/t/part/g");
    assert_eq!(rename("f", "z2/q/f"), Some(libc::EDQUOT));

    // The root visits no zone, so the whole tree must come to it.
    assert_eq!(rename("z2/q/t", "t"), None);
    await_placed(json!([["/t/part"], ["/t", "/z1"], ["/z2"]]));
    wait_until("the quota to be empty", used, |used| *used == 0);
    assert_eq!(rename("f", "z2/q/f"), None);
    wait_until("the quota to count the file", used, |used| *used == 1);
    move_to(world, "/z2", 2);
    world.operate(PRIMARY, "quota set demo:/z2/q --inodes 999").done();
    // A rename that finds a zone busy tries again, and each attempt brings 32 levels.
    run(shell, &format!("mkdir -p t{}", "/d".repeat(100)));
    assert_eq!(rename("t", "z2/q/t"), Some(libc::EXDEV));
    // A directory that shares a hard link with the tree comes without its subdirectories.
    assert_eq!(run(shell, "mkdir z1/small; touch z1/small/f; mv t/d z1/deep"), "");
    move_to(world, "/z1", 1);
    assert_eq!(run(shell, "ln z1/small/f z1/deep/f; mv z1/small small"), "");
    assert_eq!(rename("small", "z2/q/small"), None);
    run(shell, "mv z1 z2/q");
}

#[test]
fn law_44_a_moved_file_lives_while_anybody_holds_it_open_and_its_blocks_go_afterwards() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL) + "[clients]\nsession_lease = \"3s\"\n");
    let remover = mount(&world, "remover", PRIMARY, &[]);
    let mut shell = Shell::start(remover.path());
    run(&mut shell, "mkdir d; for n in 0 1 2 3; do echo $n > d/$n; done");
    world.operate(PRIMARY, "token create demo --read-write --subdir /d --out d.token").done();
    let (confined, reader) =
        (mount(&world, "confined", PRIMARY, &["--token", "d.token"]), mount(&world, "reader", MIRROR, &["--read-only"]));
    let mut passed = mount(&world, "passed", PRIMARY, &[]);
    world.wait_recoverable();
    let held = [confined.join("0"), reader.join("d/1"), passed.join("d/2")].map(|path| fs::File::open(path).unwrap());
    move_to(&world, "/d", 1);
    move_to(&world, "/d", 2);
    run(&mut shell, "rm d/*");
    passed.take_over(&world, MountSpec { name: "passed", region: Some(PRIMARY), ..MountSpec::default() });
    wait_for("the block of the closed file to go", 4 * SOON, || (world.blocks(PRIMARY).len() < 4).then_some(()));
    assert_eq!(held.map(|file| std::io::read_to_string(file).unwrap()), ["0\n", "1\n", "2\n"]);
    wait_for("the other blocks to go", 4 * SOON, || world.blocks(PRIMARY).is_empty().then_some(()));
}

#[test]
fn commands_find_a_quota_whose_directory_keeps_moving() {
    let line = LineSpec { delay: Duration::from_millis(30), ..LineSpec::default() };
    let world = World::start_apart_from(|| with_zones(&topology::made(SMALL), 3), line);
    pin(&world, "/top", 1);
    let quota = world.operate(PRIMARY, "quota set demo --path /top --inodes 4321 --json").done().json();
    let directory = Ino(quota["id"].as_u64().unwrap());
    std::thread::scope(|scope| {
        // These ask from the other region, so the directory moves several times between two of their calls.
        let lines = ["quota list demo --json", "quota get demo --path /top --json"].into_iter().cycle().take(32);
        let asking = Vec::from_iter(lines.map(|line| scope.spawn(|| world.operate(MIRROR, line).done().text())));
        for zone in [2, 1].into_iter().cycle().take_while(|_| !asking.iter().all(|it| it.is_finished())) {
            // The command would wait for the other region's nodes at each call.
            let mut call = AdminCall::Move { directory, to: ZoneId(zone), pins: true };
            while let AdminAnswer::Moves { moves, .. } =
                wait_for("zone 0 to answer", SOON, || world.call(PRIMARY, call.clone()).ok())
                && moves.iter().any(|it| it.end.is_none())
            {
                call = AdminCall::Moves;
            }
        }
        for said in asking.into_iter().map(|it| it.join().unwrap()) {
            assert!(said.contains("4321"), "{said}");
        }
    });
}

#[test]
fn commands_find_a_path_whose_directory_changes_its_zone_between_their_calls() {
    fuse::require_fuse();
    let line = LineSpec { delay: Duration::from_millis(15), ..LineSpec::default() };
    let world = World::start_apart_from(|| with_zones(&topology::made(SMALL), 3), line);
    pin(&world, "/top", 1);
    let near = mount(&world, "near", PRIMARY, &[]);
    fs::create_dir(near.join("top/d")).and_then(|()| fs::write(near.join("top/file"), "")).unwrap();
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    // Each asks the cluster of the other region, which leaves time for a move between two calls.
    let commands = [
        (MIRROR, "zone move demo:/top/d --cancel", "no move of this directory"),
        (PRIMARY, "replication write-off demo:/top/file --target eu-west --undo", "0 blocks"),
    ];
    for round in 0..12 {
        std::thread::scope(|scope| {
            for (region, line, expected) in commands {
                let world = &world;
                scope.spawn(move || {
                    let said = world.operate(region, line);
                    let said = said.text() + &said.stderr;
                    assert!(said.contains(expected), "{said}");
                });
            }
            std::thread::sleep(Duration::from_millis(25) * u32::from(round));
            move_to(&world, "/top", 2 - round % 2);
        });
    }
    let refused = world.operate(PRIMARY, "zone move demo:/top/file --to 2");
    assert!(refused.stderr.contains("has no directory"), "{}", refused.stderr);
    let missing = world.operate(PRIMARY, "replication write-off demo:/top/none --target eu-west --undo").text();
    assert!(missing.contains("the volume has no /top/none"), "{missing}");
}

#[test]
fn the_console_counts_a_tree_while_it_moves() {
    fuse::require_fuse();
    let world = start_from(3, || topology::without_mirror(SMALL));
    let near = mount(&world, "near", PRIMARY, &[]);
    fs::create_dir_all(near.join("z1/d")).and_then(|()| fs::write(near.join("z1/d/file"), [7; 1000])).unwrap();
    let get = crate::lag::logged_in(&world);
    let console = |path| wait_until("the console to know the primary", || get(path), |said| !said.contains("is the primary"));
    for round in 0..20 {
        std::thread::scope(|scope| {
            let mover = scope.spawn(|| move_to(&world, "/z1/d", 2 - round % 2));
            while !mover.is_finished() {
                // The root, and `z1/d` in hexadecimal.
                for tree in ["/api/v1/tree", "/api/v1/tree?path=7a31/64"].map(console) {
                    assert_eq!(tree.matches(r#""bytes":1000"#).count(), 1, "{tree}");
                }
            }
        });
    }
    let missing = console("/api/v1/tree?path=7a31/6e6f");
    assert!(missing.contains("no z1/no;") && !missing.contains("/@"), "{missing}");
}

#[test]
fn a_move_ends_although_a_program_keeps_bringing_directories_into_its_tree_and_names_those_that_stay() {
    fuse::require_fuse();
    let world = start_from(3, || topology::without_mirror(SMALL));
    let near = mount(&world, "near", PRIMARY, &[]);
    let (outside, tree) = (near.join("z1"), near.join("z2"));
    let stayed = || {
        let mut moved = world.operate(PRIMARY, "zone move demo:/z2 --to 2 --json").json();
        moved["stayed"].take().as_array().unwrap().clone()
    };
    let (bringing, ended) = channel::<()>();
    let bring = move || {
        for name in (0..).map(|number: u32| number.to_string()).take_while(|_| ended.try_recv() == Err(TryRecvError::Empty)) {
            // A directory that is renamed keeps its zone.
            fs::create_dir(outside.join(&name)).and_then(|()| fs::rename(outside.join(&name), tree.join(&name))).unwrap();
        }
    };
    let named = std::thread::scope(|scope| {
        let _bringing = (bringing, scope.spawn(bring));
        wait_until("a move that gives up", stayed, |stayed| !stayed.is_empty())
    });
    for directory in &named {
        assert!(directory["path"].as_str().unwrap().starts_with("/z2/") && directory["zone"] != 2, "{directory}");
        assert!(directory["reason"].as_str().unwrap().starts_with("programs keep bringing"), "{directory}");
    }
    assert_eq!(stayed(), [Value::Null; 0]);
    assert_eq!(listed(&world, "/placed")[2], json!(["/z2"]));
    world.cli(&["fsck", "demo"]).done();
}
