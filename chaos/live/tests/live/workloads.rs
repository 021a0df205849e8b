//! Other people's programs at work on mounts: stress-ng, git, rsync, and a build in an overlay.

use crate::space::{on_overlay, run};
use farshore_live::world::MIRROR;
use farshore_live::{Mount, MountSpec, World, WorldOptions, process, tree};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;

/// The stressors of stress-ng's class `filesystem` that must run and pass.
const STRESSORS: &str = "access chattr chdir chmod chown copy-file dentry dir dirdeep dirmany dnotify fallocate fcntl file-ioctl \
    filename flock fpunch fsize hdd inode-flags inotify lease locka lockf lockofd mknod rename sync-file touch utime xattr";
/// The rest of the class, with the reason why it is left out.
const LEFT_OUT: [(&str, &str); 8] = [
    ("bind-mount binderfs", "mounts other file systems"),
    ("dup eventfd", "uses no file of the mount"),
    ("fstat getdent handle open procfs", "works on /dev, /proc, /sys or /tmp"),
    ("fanotify io link symlink", "uses every mount of the machine"),
    ("verity", "needs fs-verity, which a mount does not have"),
    ("iomix", "drops the caches of the whole machine"),
    ("ioprio", "changes the I/O priority of all processes of its user"),
    ("fiemap", "needs FIEMAP, which a mount does not have"),
];
const STRESS_WITHIN: Duration = Duration::from_secs(280);

fn start() -> (World, Mount) {
    let world = World::start(WorldOptions { nodes: 1, block_size: "1MiB" });
    let mount = world.mount(MountSpec { name: "a", flags: &["--allow-other"], ..MountSpec::default() });
    (world, mount)
}

fn second(world: &World) -> Mount {
    world.mount(MountSpec { name: "b", ..MountSpec::default() })
}

/// A mount in the other region that has all that was written.
fn mirror(world: &World) -> Mount {
    world.wait_recoverable();
    world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() })
}

/// Runs stress-ng on a mount, and returns the stressors that ran, each with the number of rounds that it has completed.
fn stress_ng(mount: &Mount, options: &str) -> BTreeMap<String, u64> {
    let mut command = Command::new("stress-ng");
    command.current_dir(mount.path()).arg("--temp-path").arg(mount.path());
    let ended = process::run(command.args(["--verify", "--metrics-brief", "--stdout"]).args(options.split(' ')), STRESS_WITHIN);
    let printed = String::from_utf8_lossy(&ended.stdout) + ended.stderr.as_str();
    // The exit status is 0 also if a stressor has skipped itself.
    assert!(ended.status.success() && !printed.contains(" fail: ") && !printed.contains("skip"), "{printed}");
    let counted = printed.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "metrc:", _, name, rounds, ..] => Some((name.to_owned(), rounds.parse().ok()?)),
        _ => None,
    });
    counted.collect()
}

#[test]
#[ignore = "needs stress-ng, which `./verify --all posix` installs"]
fn the_stressors_of_stress_ng_find_no_fault() {
    let (_world, mount) = start();
    let wanted: BTreeSet<&str> = STRESSORS.split_whitespace().collect();
    let left_out: Vec<&str> = LEFT_OUT.iter().flat_map(|(names, _)| names.split(' ')).collect();
    // A stressor of another version might act on the whole machine, so none runs before it is in a list.
    let class = run(mount.path(), "stress-ng --class 'filesystem?' | cut -d: -f2").join(" ");
    let unknown: Vec<&str> = class.split_whitespace().filter(|name| !wanted.contains(name) && !left_out.contains(name)).collect();
    assert!(unknown.is_empty(), "add these to STRESSORS or to LEFT_OUT: {unknown:?}");

    // The files are small, because the buckets may lie in memory.
    let sizes = "--hdd-bytes 16M --fallocate-bytes 16M --copy-file-bytes 128M --sync-file-bytes 16M";
    let ran =
        stress_ng(&mount, &format!("--class filesystem --sequential 2 --timeout 2 {sizes} --exclude {}", left_out.join(",")));
    assert_eq!(ran.keys().map(String::as_str).collect::<BTreeSet<_>>(), wanted);
    // One round of these takes longer than two seconds, and they verify only at its end.
    let rounds = stress_ng(&mount, "--filename 1 --filename-ops 1 --xattr 1 --xattr-ops 1 --timeout 120");
    assert_eq!(rounds.values().filter(|count| **count > 0).count(), 2, "{rounds:?}");
    assert_eq!(run(mount.path(), "ls -A"), [""; 0]);
    mount.unmount();
}

/// Makes git independent of the machine's configuration.
const GIT: &str = "export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1 EMAIL=test@example.net
    export GIT_AUTHOR_NAME=test GIT_COMMITTER_NAME=test";

#[test]
#[ignore = "is long; `./verify --all posix` runs it"]
fn a_git_repository_is_worked_on_from_two_mounts_and_is_whole_in_the_mirror() {
    let (world, mount) = start();
    let git = |directory: &std::path::Path, script: &str| run(directory, &format!("{GIT}\n{script}"));
    let origin = world.scratch("origin");
    tree::write(&origin, 140, 30_000, 1);
    git(&origin, "ln -s d0/f0 link; chmod +x d1/f1; git init -q -b main; git add .; git commit -qm first");

    let work = format!(
        "git clone -q --no-local {} clone; cd clone; git status --porcelain
        git switch -qc side; git mv d2 moved; git rm -qr d3; git commit -qm side; git switch -q main
        for round in 1 2 3; do for file in d4/*; do echo $round >> $file; done; git commit -qam $round; done
        git merge -q --no-edit side; git gc -q --prune=now; git status --porcelain",
        origin.display()
    );
    assert_eq!(git(mount.path(), &work), [""; 0], "git finds changes that nobody has made");

    let check = "git fsck --strict --full; git --no-optional-locks status --porcelain; git rev-list --count HEAD";
    let other = second(&world);
    assert_eq!(git(&other.join("clone"), check), ["6"]);
    git(&other.join("clone"), "echo new > new; git add new; git commit -qm new; git gc -q --prune=now");
    let far = mirror(&world);
    assert_eq!(git(&far.join("clone"), check), ["7"]);
    git(&origin, &format!("git pull -q --ff-only {} main; rm -r .git", far.join("clone").display()));
    run(&origin, &format!("diff -r --no-dereference --exclude .git . {}", mount.join("clone").display()));
}

#[test]
#[ignore = "is long; `./verify --all posix` runs it"]
fn rsync_copies_everything_and_then_finds_no_difference_in_either_region() {
    let (world, mount) = start();
    let source = world.scratch("source");
    tree::write(&source, 140, 100_000, 2);
    run(
        &source,
        "ln d0/f0 d1/hard; ln -s d0/f0 soft; ln -s nowhere dangling; mkfifo pipe; mknod null c 1 3; mkdir empty
        truncate -s 200M sparse; printf data | dd of=sparse bs=1 seek=100M conv=notrunc status=none
        chown -hR 3000:3001 d2 soft; chmod 6755 d2/f2; chmod 1777 empty; chmod 2750 d3; chmod 0 d3/f3
        setfacl -R -m user:3000:rX,group:3001:rw d4; setfacl -d -m group:3001:rwx d4
        setfattr -n user.colour -v blue d5 d5/*; setfattr -n trusted.mark -v 0x00ff d6/f6; setcap cap_net_raw=ep d1/f1
        touch -d '1960-01-01 00:00:00.123456789' d0/f7; touch -h -d '2040-01-01' dangling",
    );
    // The window of -1 compares times to the nanosecond.
    let rsync = "rsync -aAXH --sparse --numeric-ids --delete --modify-window=-1";
    let copy = |more: &str, to: &Mount| run(&source, &format!("{rsync} {more} ./ {}/", to.join("copy").display()));
    let compare = |with: &Mount| copy("--checksum --itemize-changes --dry-run", with);
    copy("", &mount);
    assert_eq!(compare(&mount), [""; 0]);

    run(&source, "echo more >> d0/f0; rm -r d6; mv d5/f5 d5/renamed; setfattr -x user.colour d5; setfacl -b d4/f4");
    assert!(compare(&mount).len() >= 5, "the comparison misses changes");
    copy("", &mount);
    for mount in [&mount, &second(&world), &mirror(&world)] {
        assert_eq!(compare(mount), [""; 0], "{}", mount.path().display());
        let kibibytes = run(&mount.join("copy"), "du -k sparse | cut -f 1")[0].parse::<u64>().unwrap();
        assert!(kibibytes <= 1024, "the sparse file takes {kibibytes} KiB");
    }
}

/// Writes a program of 41 C files, with its Makefile.
const PROJECT: &str = r##"mkdir -p merged tree/src; cd tree; echo '#define FACTOR 1' > src/factor.h
    for n in $(seq 40); do
        printf '#include "factor.h"\nint part%s(void) { return FACTOR * %s; }\n' $n $n > src/part$n.c
        echo "int part$n(void); sum += part$n();"
    done > calls.h
    printf '#include <stdio.h>\nint main(void) { int sum = 0;\n#include "calls.h"\nprintf("%%d\\n", sum); }\n' > main.c
    printf 'CFLAGS = -O1 -g -MMD\nprogram: main.o parts.a\n\t$(CC) -o $@ $^\n-include src/*.d\n' > Makefile
    printf 'parts.a: $(patsubst %%.c,%%.o,$(wildcard src/*.c))\n\t$(AR) rcs $@ $^\n' >> Makefile"##;

#[test]
#[ignore = "is long; `./verify --all posix` runs it"]
fn make_builds_in_an_overlay_on_a_mount_and_another_mount_rebuilds_only_what_has_changed() {
    let (world, mount) = start();
    let lower = world.scratch("lower");
    run(mount.path(), "mkdir upper scratch");
    run(&lower, PROJECT);
    // It prints how many files were compiled, and then the program's result.
    let build = "make -j 4 > log; grep -c -e ' -c ' log; ./program";
    assert_eq!(on_overlay(&lower, &mount, build), ["41", "820"]);
    let changes = format!(
        "make -q; ./program
        sed -i 's/FACTOR \\* 40/0/' src/part40.c; {build}
        echo '#define FACTOR 2' > src/factor.h; {build}; make -q"
    );
    assert_eq!(on_overlay(&lower, &second(&world), &changes), ["820", "1", "780", "40", "1560"]);
    assert_eq!(run(&lower, "find tree -name '*.o' -o -name program"), [""; 0], "the lower layer was written");
}
