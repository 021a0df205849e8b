//! The effects of a mount's options: a subdirectory, limits, the times of caches, access times, root squash and the log.

use crate::mount_host::on_a_host;
use farshore_client::internal::MountStats;
use farshore_client::internal::fuse::MountControl;
use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, process, wait_for};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

fn mount(world: &World, name: &str, flags: &str) -> Mount {
    world.mount(MountSpec { name, flags: &flags.split_whitespace().collect::<Vec<_>>(), ..MountSpec::default() })
}

fn names(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn stats(mount: &Mount) -> MountStats {
    MountControl::of(mount.path()).unwrap().stats().unwrap()
}

#[test]
fn a_subdirectory_is_a_whole_mount_with_tokens_mirrors_commands_staging_and_a_switchover() {
    let world = World::start(SINGLE);
    let whole = mount(&world, "whole", "");
    let part = mount(&world, "part", "--subdir team/a/ --entry-cache 1h --attr-cache 1h");
    write_durably(&whole.join("secret"), b"outside").unwrap();
    write_durably(&part.join("file"), b"inside").unwrap();
    assert_eq!(fs::read(whole.join("team/a/file")).unwrap(), b"inside");
    assert_eq!(names(part.path()), ["file"]);
    // Only an invalidation for the mount's root can remove the name from the kernel within the hour.
    fs::write(part.join("gone"), b"").unwrap();
    fs::remove_file(whole.join("team/a/gone")).unwrap();
    wait_for("the name to go", SOON, || (!part.join("gone").exists()).then_some(()));

    fs::rename(whole.join("team/a"), whole.join("team/b")).unwrap();
    fs::create_dir(whole.join("team/a")).unwrap();
    let info = |path: &str| world.cli(&["info", path]).done().text();
    assert!(info(text(&part.join("file"))).contains("demo:/team/b/file") && info(text(part.path())).contains("demo:/team/b"));
    let warmed = world.cli(&["warmup", text(part.path()), "--json"]).done().json();
    assert_eq!(warmed["files"], 1, "{warmed}");

    world.scratch("tokens");
    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out tokens/team").done();
    let confined = mount(&world, "confined", "--token tokens/team --subdir /../b");
    assert_eq!(names(confined.path()), ["file"]);
    confined.unmount();

    let removed = mount(&world, "removed", "--subdir /team/a --no-bgjob");
    fs::remove_dir(whole.join("team/a")).unwrap();
    assert!(fs::write(removed.join("file"), b"").is_err() && names(removed.path()).is_empty());
    removed.unmount();

    world.wait_recoverable();
    let far = mount(&world, "far", "--region eu-west --read-only --subdir /team/b");
    assert_eq!(fs::read(far.join("file")).unwrap(), b"inside");
    for (flags, why) in [("--read-only --subdir /none", "cannot make it"), ("--subdir /secret", "not a directory")] {
        let refused = world.operate(PRIMARY, &format!("mount demo refused {flags}"));
        assert!(refused.status.code() == Some(1) && refused.stderr.contains(why), "{}", refused.stderr);
    }

    let staging = mount(&world, "staging", "--subdir /team/b --soft 2s --no-bgjob");
    world.kill_bucket(PRIMARY);
    assert!(write_durably(&staging.join("staged"), b"late").is_err());
    assert!(process::signal(staging.pid(), libc::SIGTERM) && !staging.ended().success());
    world.start_bucket(PRIMARY);
    world.cli(&["staged", "upload", "demo", "--cache-dir", text(&world.scratch("cache-staging"))]).done();
    assert_eq!(fs::read(whole.join("team/b/staged")).unwrap(), b"late");

    world.cli(&["switchover", "demo", "--to", MIRROR]).done();
    write_durably(&part.join("after"), b"moved").unwrap();
    wait_for("the file in the other region", SOON, || fs::read(far.join("after")).ok().filter(|read| read == b"moved"));
}

/// The kernel's lookups and requests for attributes, and the queries to the cluster, that `work` causes.
fn cost(mount: &Mount, work: impl Fn()) -> [u64; 3] {
    let control = MountControl::of(mount.path()).unwrap();
    let counts = || {
        let stats = control.stats().unwrap();
        [stats.operations["lookup"].count, stats.operations["getattr"].count, stats.metadata.count]
    };
    work();
    work();
    // A mount counts a request after it has answered it, so the last one of a round may be counted in the next. The rounds leave no
    // gap, in which that one would be counted for neither.
    let (mut before, mut costs) = (counts(), vec![]);
    wait_for("three rounds of the same cost", SOON, || {
        (0..10).for_each(|_| work());
        // On a busy machine that would happen in every other round.
        std::thread::sleep(Duration::from_millis(20));
        let after = counts();
        let cost = [0, 1, 2].map(|at| after[at] - before[at]);
        println!("a round has cost {cost:?}");
        before = after;
        costs.push(cost);
        costs.ends_with(&[cost; 3]).then_some(cost)
    })
}

fn caches_save_requests_for_as_long_as_asked(world: &World, writer: &Mount) {
    fs::create_dir(writer.join("dir")).unwrap();
    write_durably(&writer.join("cached"), b"one").unwrap();
    let long = mount(
        world,
        "long",
        "--no-bgjob --attr-cache 3600 --entry-cache 1h --dir-entry-cache 0 --open-cache 1h --metadata-cache 0",
    );
    let short = mount(world, "short", "--no-bgjob --attr-cache 0 --entry-cache 0 --dir-entry-cache 1h --metadata-cache 0");
    let stat = |mount: &Mount, name| cost(mount, || assert!(mount.join(name).exists()));
    let open = |mount: &Mount| cost(mount, || drop(File::open(mount.join("cached")).unwrap()));
    assert_eq!((stat(&long, "cached"), stat(&long, "dir")[0], open(&long)), ([0; 3], 10, [0; 3]));
    let (file, dir) = (stat(&short, "cached"), stat(&short, "dir"));
    assert!(file[0] == 10 && dir[0] == 0 && dir[1] >= 10 && open(&short)[2] >= 10, "{file:?} {dir:?}");
    // The default would have expired after this pause.
    std::thread::sleep(Duration::from_millis(1100));
    let before = stats(&long).operations["lookup"].count;
    assert_eq!(fs::read(long.join("cached")).unwrap(), b"one");
    assert_eq!(stats(&long).operations["lookup"].count, before);

    // A lock revalidates at once. Without one, the change shows when its invalidation has arrived.
    for round in 0..20 {
        let (content, file) = ("x".repeat(round + 4), File::options().write(true).open(writer.join("cached")).unwrap());
        let mut reader = File::open(long.join("cached")).unwrap();
        file.lock().unwrap();
        (&file).write_all(content.as_bytes()).unwrap();
        file.unlock().unwrap();
        reader.lock_shared().unwrap();
        assert_eq!(std::io::read_to_string(&mut reader).unwrap(), content);
        reader.unlock().unwrap();
    }
    write_durably(&writer.join("cached"), b"two").unwrap();
    wait_for("the new content", SOON, || (fs::read(long.join("cached")).unwrap() == b"two").then_some(()));
    let held = File::open(long.join("cached")).unwrap();
    fs::remove_file(writer.join("cached")).unwrap();
    wait_for("the name to go", SOON, || File::open(long.join("cached")).err());
    assert_eq!(std::io::read_to_string(held).unwrap(), "two", "an open from the cache keeps a removed file");
}

fn reads_change_access_times_as_asked(world: &World, plain: &Mount) {
    let times = |name| {
        let found = File::open(plain.join(name)).unwrap().metadata().unwrap();
        (found.accessed().unwrap(), found.ctime(), found.ctime_nsec())
    };
    write_durably(&plain.join("read"), b"content").unwrap();
    // An unmount sends the last accesses.
    let after_a_read = |flags| {
        let reader = mount(world, "reader", flags);
        fs::read(reader.join("read")).unwrap();
        reader.unmount();
        let fresh = mount(world, "fresh", "--no-bgjob --read-only");
        let found = fs::metadata(fresh.join("read")).unwrap();
        (found.accessed().unwrap(), found.ctime(), found.ctime_nsec())
    };
    let first = times("read");
    assert_eq!(after_a_read("--no-bgjob"), first);
    let relative = after_a_read("--no-bgjob -o relatime");
    assert!(relative.0 > first.0 && (relative.1, relative.2) == (first.1, first.2), "{first:?} {relative:?}");
    assert_eq!(after_a_read("--no-bgjob --atime-mode relatime"), relative);
    let strict = mount(world, "strict", "--no-bgjob --atime-mode strictatime --attr-cache 1h");
    let accessed = |name| fs::metadata(strict.join(name)).unwrap().accessed().unwrap();
    let dir = accessed("dir");
    assert!(fs::read(strict.join("read")).is_ok() && names(&strict.join("dir")).is_empty());
    wait_for("both access times", SOON, || (accessed("read") > relative.0 && accessed("dir") > dir).then_some(()));
}

/// A limit only makes a transfer slower, so the least duration holds on any machine.
fn traffic_and_memory_keep_to_their_limits(world: &World) {
    const LEAST: Duration = Duration::from_millis(1500);
    let data: Vec<u8> = (0..2 << 20).map(|at: u32| (at % 251) as u8).collect();
    let writer = mount(world, "up", "--no-bgjob --upload-limit 8 --buffer-size 1 --max-uploads 1");
    let (began, mut file) = (Instant::now(), File::create(writer.join("large")).unwrap());
    file.write_all(&data).unwrap();
    assert!(stats(&writer).buffered_bytes <= 1 << 20);
    file.sync_all().unwrap();
    assert!(began.elapsed() >= LEAST, "2 MiB were sent in {:?}", began.elapsed());
    drop(file);
    let (reader, began) = (mount(world, "down", "--no-bgjob --download-limit 1MB/s"), Instant::now());
    assert!(fs::read(reader.join("large")).unwrap() == data);
    assert!(began.elapsed() >= LEAST, "2 MiB were received in {:?}", began.elapsed());
}

#[test]
fn cache_times_access_times_and_limits_take_effect() {
    let world = World::start(SINGLE);
    let plain = mount(&world, "plain", "--no-bgjob");
    caches_save_requests_for_as_long_as_asked(&world, &plain);
    reads_change_access_times_as_asked(&world, &plain);
    traffic_and_memory_keep_to_their_limits(&world);
}

const HOST: &str = r#"cp -a /etc etc && : >etc/fstab && chmod 640 etc/fstab && chgrp 7 etc/fstab && mount --bind etc /etc
nobody() { (cd files && setpriv --reuid 65534 --regid 65534 --clear-groups "$@"); }
says 'bound it with --writeback-size' farshore mount demo files --max-uploads=50 --upload-delay=1h --update-fstab
says 'write --soft' mount -f -t farshore -o io-retries=3 demo files
says 'read-only mount cannot' farshore mount demo files -d -o ro,atime-mode=relatime
says 'where the volume is to be mounted' farshore mount demo files -d --log files/log
[ ! -s /etc/fstab ]

farshore mount demo files -d --update-fstab --subdir /app --log my.log --max-uploads=50 -o allow_other,no-bgjob,suid,dev | grep my.log
grep "_netdev,subdir=/app,log=$PWD/my.log,.*max-uploads=50,.*suid,dev 0 0" /etc/fstab
[ "$(stat -c %a:%g /etc/fstab)" = 640:7 ]
(umask 077; farshore mount demo closed -d --subdir /closed -o no-bgjob)
[ "$(stat -c %a closed)" = 700 ]
farshore umount closed
cp /usr/bin/id files/id && chmod 4755 files/id && mknod files/null c 1 3
mkdir -m 700 files/private && echo secret >files/private/file
mkdir -m 1777 files/shared && echo theirs >files/shared/theirs
# The value is cap_dac_read_search+ep. The host has no setcap, because its /sbin is replaced.
cp /usr/bin/cat files/cat && setfattr -n security.capability -v 0x0100000204000000000000000000000000000000 files/cat
privileged() { [ "$(nobody ./id -u)" = 0 ]; echo nothing >files/null; [ "$(nobody ./cat private/file)" = secret ]; }
privileged
farshore umount files
rm my.log
mount "$PWD/files"
privileged
[ -f my.log ]
farshore umount files

farshore mount demo files --subdir /app --log front.log --root-squash 1234:5678 -o allow_other,no-bgjob >out 2>&1 &
for _ in $(seq 600); do grep -q 'is mounted on' out && break; sleep 0.1; done
[ "$(nobody ./id -u)" = 65534 ]
says 'Permission denied' cat files/null
says 'Permission denied' nobody ./cat private/file
echo mine >files/shared/mine && mkdir files/shared/dir && mv files/shared/mine files/shared/dir && chmod 600 files/shared/dir/mine
[ "$(stat -c %u:%g files/shared/dir files/shared/dir/mine | uniq)" = 1234:5678 ]
grep theirs files/shared/theirs
for denied in 'cat files/private/file' 'ls files/private' 'touch files/new' 'mkdir files/new' 'rm -f files/id' \
    'truncate -s 0 files/shared/theirs' 'mv files/shared/dir files/dir' 'ln files/shared/dir/mine files/link'; do
    says 'Permission denied' $denied
done
for denied in 'rm -f files/shared/theirs' 'chmod 777 files/id' 'chown 0 files/shared/dir' 'mknod files/shared/disk b 8 0' \
    'mv -f files/shared/dir/mine files/shared/theirs' 'setfattr -n trusted.a files/shared/dir' 'setfacl -m u:7:w files/id'; do
    says 'not permitted' $denied
done
nobody touch shared/other
[ "$(stat -c %u files/shared/other)" = 65534 ]
rm -r files/shared/dir
kill $! && wait $!
grep unmounting front.log
[ "$(grep -c unmounting out)" = 0 ]
"#;

#[test]
fn suid_dev_a_log_and_root_squash_take_effect_also_from_fstab() {
    on_a_host(&World::start(SINGLE), HOST);
}
