//! A mount shows all zones as one tree, and has one session and one history in all of them.

use super::{SMALL, pin, set, start_from, with_zones, zone_of};
use crate::locks::run;
use crate::writeback;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, Shell, World, fuse, topology, tree, wait_for};
use std::fs;
use std::os::unix::fs::DirEntryExt;

fn mount(world: &World, name: &str, region: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, region: Some(region), flags, within: None })
}

fn assert_fails(shell: &mut Shell, line: &str, words: &str) {
    let said = shell.run(line, SOON).unwrap();
    assert!(said.code != 0 && said.lines.concat().contains(words), "{line}: {said:?}");
}

#[test]
fn mounts_of_a_volume_that_gets_zones_show_one_tree() {
    fuse::require_fuse();
    let world = start_from(1, || topology::with_trash(SMALL) + "audit = { keep = \"1d\" }\n");
    let mut near = mount(&world, "near", PRIMARY, &["--durable", "close"]);
    let (far, reader) = (mount(&world, "far", MIRROR, &[]), mount(&world, "reader", MIRROR, &["--read-only"]));
    let (mut here, mut there) = (Shell::start(near.path()), Shell::start(far.path()));
    run(&mut there, "echo old > old; exec 3>> old");
    world.edit_topology(|text| with_zones(text, 3));
    world.operate(PRIMARY, "zone add demo --yes").done();
    [("/z1", 1), ("/z2", 2), ("/z1/back", 0)].into_iter().for_each(|(path, zone)| pin(&world, path, zone));

    run(
        &mut here,
        "for d in z1 z2 z1/back; do mkdir $d/d; done; for n in 1 2; do echo $n | tee z1/d/$n z2/d/$n z1/back/d/$n; done",
    );
    assert_eq!(["z1/d/2", "z2/d/2", "z1/back/d/2"].map(|path| zone_of(far.join(path))), [1, 2, 0]);
    assert_eq!(run(&mut there, "echo new >&3; echo far > z2/d/3; cat z1/back/d/1 z2/d/2"), "1\n2");
    assert_eq!(run(&mut here, "cat old z2/d/3"), "old\nnew\nfar");
    wait_for("statfs to count the inodes of all zones", SOON, || {
        (run(&mut here, "echo $(( $(stat -f -c '%c - %d' .) >= $(find | wc -l) ))") == "1").then_some(())
    });

    junctions_are_renamed_like_directories(&world, &near, &mut here);
    spread_directories_behave_like_others(&world, &near, &mut here);

    run(&mut here, "rm z2/d/3; mv $(find .trash -path '*/zone-2/*-3' -type f) z2/saved");
    assert_eq!(run(&mut here, "cat z2/saved; ls .trash | grep zone"), "far\nzone-1\nzone-2");
    assert!(world.operate(PRIMARY, "ls demo:/.trash/zone-2/..").done().text().contains("zone-1"));
    run(&mut here, "cd .trash");
    near.take_over(&world, MountSpec { name: "near", region: Some(PRIMARY), flags: &["--durable", "close"], within: None });
    assert_eq!(run(&mut here, "echo zone-*"), "zone-1 zone-2");
    world.operate(PRIMARY, "token create demo --read-write --subdir /z2 --out z2.token").done();
    let confined = mount(&world, "confined", PRIMARY, &["--token", "z2.token"]);
    run(&mut Shell::start(confined.path()), "stat -f .; mkdir own; cp saved own/copy; mv own/copy copy");
    assert_eq!(run(&mut there, "cat z2/copy"), "far");
    wait_for("the mirror to show the same tree", SOON, || {
        tree::differences(&tree::read(near.path()).ok()?, &tree::read(reader.path()).ok()?).is_empty().then_some(())
    });
}

fn junctions_are_renamed_like_directories(world: &World, mount: &Mount, shell: &mut Shell) {
    let renamed = |from, to| fs::rename(mount.join(from), mount.join(to)).err().and_then(|error| error.raw_os_error());
    assert_eq!(renamed("z1/back/d/1", "1"), None);
    assert_eq!(run(shell, "seq 30000 > z1/long; cp z1/long long; cp z1/long z2; cmp long z2/long && tail -1 long"), "30000");
    run(shell, "chattr +i z1/back");
    assert_eq!(renamed("z1/back", "z1/d/back"), Some(libc::EPERM));
    run(shell, "chattr -i z1/back");
    assert_eq!(renamed("z1/back", "z1/d/back"), None);
    assert_eq!(world.operate(PRIMARY, "cat demo:/z1/d/back/../../../z2/d/2").done().text().trim(), "2");
}

fn spread_directories_behave_like_others(world: &World, mount: &Mount, shell: &mut Shell) {
    run(shell, "mkdir -m 2775 s; chgrp 2000 s; setfacl -d -m group:3000:rwx s");
    world.operate(PRIMARY, "zone pin demo:/s --spread").done();
    // These names go to the zones of their numbers, modulo 3.
    run(shell, "mkdir $(seq -f s/%g 0 5); touch s/2/f");
    pin(world, "/s/7", 0);
    assert_eq!(["s/0", "s/1", "s/2", "s/7"].map(|path| zone_of(mount.join(path))), [0, 1, 2, 0]);
    assert_eq!(run(shell, "stat -c '%a %g %h' s s/[0-5] | uniq; getfacl -n s/2/f | grep -c 3000"), "2775 2000 9\n2775 2000 2\n1");
    assert_fails(shell, "rmdir s/2", "not empty");
    assert_fails(shell, "mv -T s/1 s/2", "not empty");
    run(shell, "chattr +a s");
    assert_fails(shell, "rmdir s/4", "not permitted");
    run(shell, "chattr -a s; touch s/4/released");
    assert_eq!(run(shell, "mv -T s/2 s/1 && rmdir s/5 && echo s/* s/*/*"), "s/0 s/1 s/3 s/4 s/7 s/1/f s/4/released");
    run(shell, "rm -r s");

    // Neither the pin against the rule nor the rename over a junction has needed a draft or a refused attempt.
    let audit = wait_for("the audit log to reach the removal", SOON, || {
        Some(world.operate(PRIMARY, "audit demo --path /s").done().text()).filter(|said| said.contains("rmdir /s\n"))
    });
    assert_eq!(["mkdir /s/7", "rename /s/2", "/s/.farshore"].map(|words| audit.matches(words).count()), [1, 1, 0], "{audit}");
}

#[test]
fn law_9_a_session_passes_ends_and_goes_stale_in_all_zones_together() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL) + "[clients]\nsession_lease = \"3s\"\n");
    let flags = &["--flip", "--no-bgjob"];
    let (mut first, second) = (mount(&world, "first", MIRROR, flags), mount(&world, "second", MIRROR, flags));
    let (mut one, mut other) = (Shell::start(first.path()), Shell::start(second.path()));

    run(&mut one, "exec 3> z1/lock 4>> z2/log; flock 3; echo one >&4");
    first.take_over(&world, MountSpec { name: "first", region: Some(MIRROR), flags, within: None });
    run(&mut one, "echo two >&4; sync z2/log");
    assert_eq!(run(&mut other, "flock -n z1/lock true || cat z2/log"), "one\ntwo");

    // Law 33: who has lost a lock in one zone changes nothing in another.
    first.pause();
    run(&mut other, "flock z1/lock true");
    first.resume();
    assert_fails(&mut one, "mkdir z2/unlocked", "Input/output error");
    run(&mut one, "exec 3>&- 4>&-");
    wait_for("the mount to take changes again", SOON, || fs::create_dir(first.join("z2/unlocked")).ok());
    assert_eq!(run(&mut one, "exec 4>> z2/log; echo three >&4; sync z2/log; tail -1 z2/log"), "three");

    // Only the first mount sees a change that the failover loses, and only in zone 1.
    run(&mut one, "mkdir z1/own; cd z1/own");
    run(&mut other, "exec 4>> z2/log");
    world.wait_recoverable();
    world.kill_region(MIRROR);
    run(&mut one, "mkdir lost");
    world.kill_region(PRIMARY);
    world.launch_region(MIRROR);
    world.promote(MIRROR);
    assert_fails(&mut one, "echo stale | cat >&4", "Stale file handle");
    assert_eq!(run(&mut other, "echo four >&4; sync z2/log; ls z1/own"), "");
    assert_eq!(fs::read_to_string(first.join("z2/log")).unwrap(), "one\ntwo\nthree\nfour\n");
}

/// Defines `stop()` and `resume()` in Python, for the node of zone 1. The node serves until it has taken the signal, so `stop` waits.
fn python_signals(world: &World) -> String {
    let (pid, stop, resume) = (world.pids()["use-s"], libc::SIGSTOP, libc::SIGCONT);
    format!(
        "import os; stopped = lambda: ') T ' in open('/proc/{pid}/stat').read(); \
         stop = lambda: (os.kill({pid}, {stop}), any(iter(stopped, True))); resume = lambda: os.kill({pid}, {resume})"
    )
}

/// Stops zone 1 twice: before a new file gets its inode number there, and before another one is sent.
fn new_files_hold_up_no_other_zone(world: &World, shell: &mut Shell) {
    let script = format!(
        "{}; import threading, time; os.mkdir('z1/d'); os.mkdir('d'); d = os.open('z1/d', os.O_RDONLY); \
         new = lambda name: os.open(name, os.O_CREAT | os.O_WRONLY, dir_fd=d); first = threading.Thread(target=new, args=['a']); \
         stop(); first.start(); time.sleep(0.1); open('d/a', 'w').close(); resume(); first.join(); \
         new('b'); stop(); os.rename('d/a', 'd/b'); resume()",
        python_signals(world)
    );
    assert_eq!(run(shell, &format!("python3 -c \"{script}\" && echo d/* z1/d/*")), "d/b z1/d/a z1/d/b");
}

#[test]
fn a_dead_zone_holds_up_neither_statfs_nor_listings_nor_the_changes_of_others() {
    fuse::require_fuse();
    let world = start_from(2, || topology::without_mirror(SMALL) + &set(PRIMARY, "use-s", 1));
    let user = mount(&world, "user", PRIMARY, &["--durable", "close"]);
    let (mut shell, mut watcher) = (Shell::start(user.path()), mount(&world, "watcher", PRIMARY, &[]));
    let blocks = |mount: &Mount| writeback::shell(mount, "echo $(( $(timeout 10 stat -f -c '%b - %f' .) ))");
    // While zone 1 is stopped, the first block of `f` waits for its slice id, and `g` needs the only slot for uploads.
    let script = format!(
        "{}; f = open('z1/file', 'wb', 0); f.write(b'x'); stop(); f.write(bytes(20 * 4096 - 1)); \
         g = open('beside', 'wb', 0); g.write(b'x'); os.fsync(g.fileno()); g.truncate(0); resume(); f.close()",
        python_signals(&world)
    );
    let uploader = mount(&world, "uploader", PRIMARY, &["--max-uploads", "1"]);
    run(&mut Shell::start(uploader.path()), &format!("python3 -c \"{script}\""));
    drop(uploader);
    new_files_hold_up_no_other_zone(&world, &mut shell);
    wait_for("both mounts to count zone 1", SOON, || ([blocks(&user), blocks(&watcher)] == ["20\n"; 2]).then_some(()));

    let top = run(&mut shell, "chmod 751 z1; exec 3< z1; stat -c %i z1");
    let keeper = mount(&world, "keeper", PRIMARY, writeback::KEEPING);
    writeback::shell(&keeper, "mkdir z1/kept; sync z1");
    world.kill_node("use-s");
    // The journal in zone 1 has leases, but no changes that these would have to follow.
    writeback::shell(&keeper, "mkdir $(seq -f d/%g 30)");
    // The listing leaves alone what the kernel knows of `z1`.
    assert_eq!(run(&mut shell, "echo *; stat --cached=always -c '%a %s' - <&3"), "beside d z1\n751 4096");
    assert_eq!(writeback::shell(&watcher, "ls -p"), "beside\nd/\nz1/\n");
    assert_eq!(fs::read_dir(watcher.path()).unwrap().last().unwrap().unwrap().ino().to_string(), top);
    assert_eq!(world.operate(PRIMARY, "ls demo:/").done().text().lines().last(), Some("z1"));
    fs::write(watcher.join("file"), [1; 4096]).unwrap();
    assert_eq!([blocks(&user), blocks(&watcher)], ["21\n"; 2]);
    watcher.take_over(&world, MountSpec { name: "watcher", region: Some(PRIMARY), ..MountSpec::default() });
    assert_eq!(blocks(&watcher), "1\n", "the new process has never heard zone 1");

    run(&mut shell, "touch lock");
    let [held, wanted] = [&watcher, &user].map(|mount| fs::File::open(mount.join("lock")).unwrap());
    held.lock().unwrap();
    let listed = world.operate(PRIMARY, "session list demo --json");
    assert!(listed.status.code() == Some(1) && listed.stderr.contains("are incomplete: zone 1"), "{}", listed.stderr);
    let listed = listed.json();
    let holder = listed.as_array().unwrap().iter().find(|it| it["locks"][0]["path"] == "/lock").unwrap();
    world.operate(PRIMARY, &format!("session evict demo {}", holder["id"].as_str().unwrap())).done();
    wait_for("the lock of the evicted session", SOON, || wanted.try_lock().ok());
    drop(held);
    world.up();
    wait_for("zone 1 to count again", SOON, || (blocks(&watcher) == "21\n").then_some(()));
}
