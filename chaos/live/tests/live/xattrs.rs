//! Extended attributes, ACLs, capabilities, flags and birth times, through real mounts and the usual tools.

use farshore_client::internal::fuse::MountControl;
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, wait_for};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const SOON: Duration = Duration::from_secs(120);

/// The output of commands, which must all succeed. `as UID GROUPS COMMAND` runs one as another user, and `refused TEXT COMMAND` expects an error.
pub fn run(directory: &Path, script: &str) -> Vec<String> {
    let functions = r#"as() { u=$1 g=$2; shift 2; setpriv --reuid=$u --regid=$u --groups=$g "$@"; }
        refused() { text=$1; shift; if said=$("$@" 2>&1); then echo "done: $*"; exit 1; fi
            case $said in *"$text"*) ;; *) echo "$*: $said"; exit 1;; esac; }"#;
    crate::space::run(directory, &format!("{functions}\n{script}"))
}

pub fn wait_until_shown(directory: &Path, script: &str, expected: &[String]) {
    wait_for(&format!("`{script}` to print {expected:?}"), SOON, || (run(directory, script) == expected).then_some(()));
}

fn mount(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, flags: &["-o", "allow_other"], ..MountSpec::default() })
}

/// The queries that a mount sends while it does this work.
fn queries(mount: &Mount, work: impl FnOnce()) -> u64 {
    let count = || MountControl::of(mount.path()).unwrap().stats().unwrap().metadata.count;
    let before = count();
    work();
    count() - before
}

/// Earlier kernels do not pass `statx` to a mount.
fn shows_births() -> bool {
    fuse::is_linux_from([6, 6])
}

/// The kernel's times are long, so that the counts do not depend on the machine's speed.
fn plain_files_cost_no_query(world: &World) {
    let unseen = ["unseen", "unseen-too", "unseen-as-well"];
    unseen.iter().for_each(|name| drop(crate::backups::write(world, name)));
    let flags =
        &["-o", "allow_other", "--attr-cache=1h", "--entry-cache=1h", "--dir-entry-cache=1h", "--metadata-cache=0", "--no-bgjob"];
    let mount = world.mount(MountSpec { name: "counted", flags, ..MountSpec::default() });
    // A mount's first write makes it ask for slice ids in the background, which the close waits for.
    fs::write(mount.join("first"), "line\n").unwrap();
    let of_new_file = |name| {
        let mut file = fs::File::create(mount.join(name)).unwrap();
        queries(&mount, || (0..200).for_each(|_| file.write_all(b"line\n").unwrap()))
    };
    // On a busy machine a timer may commit the writes meanwhile. A query of the writes themselves would show each time.
    let of_writes = ["plain", "second", "third"].map(of_new_file).into_iter().min().unwrap();
    run(mount.path(), "stat plain .");
    let script =
        "for i in 1 2 3 4 5 6 7 8 9 10; do getfacl plain; getfattr -d plain; getcap plain; as 1001 1001 test -r plain; done";
    let of_lookups = queries(&mount, || drop(run(mount.path(), script)));
    assert_eq!((of_writes, of_lookups), (0, 0));
    // Every two seconds, a lookup also asks for the access of its directory.
    let of_birth = |name| queries(&mount, || assert_eq!(mount.join(name).metadata().unwrap().created().is_ok(), shows_births()));
    assert_eq!(unseen.map(of_birth).into_iter().min(), Some(1), "the lookup brings the birth time");
    run(mount.path(), "setfattr -n user.a -v 1 plain; stat plain");
    assert_eq!(queries(&mount, || drop(run(mount.path(), script))), 1, "one query brings all attributes");
}

#[test]
fn two_mounts_agree_on_acls_capabilities_and_flags_and_plain_files_cost_nothing() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    plain_files_cost_no_query(&world);
    let (a, b) = (mount(&world, "a"), mount(&world, "b"));
    run(
        a.path(),
        r"mkdir -m 700 team; setfacl -m g:1002:rwx,d:g:1002:rwx team; cd team
        as 1001 1002 sh -c 'umask 077; echo one > file; mkdir dir'; as 1003 1002 sh -c 'echo two >> file; touch dir/more'
        refused 'Permission denied' as 1004 1004 cat file
        chmod g-w file; refused 'Permission denied' as 1003 1002 tee -a file
        chgrp 1005 dir; chmod g+s dir; as 1001 1002,1005 setfacl -m u:5:r dir; test -g dir; as 1001 1002 setfacl -m u:6:r dir; test ! -g dir
        setfattr -n trusted.t -v 1 file; as 1001 1002 getfattr -m - file > ../names; refused '' grep trusted ../names
        refused 'not supported' setfattr -n other.name file
        setfattr -n user.large -v 0s$(head -c 65536 /dev/zero | base64 -w0) file
        test $(getfattr --only-values -n user.large file | wc -c) = 65536",
    );
    let may_read = "as 1003 1002 cat team/file 2> /dev/null || true";
    assert_eq!(run(b.path(), may_read), ["one", "two"]);
    run(a.path(), "setfacl -m u:1003:- team/file");
    wait_until_shown(b.path(), may_read, &[]);

    for change in ["echo >> program", "truncate -s 9 program", "chown 5 program", "fallocate -p -l 1 program"] {
        assert_eq!(
            run(a.path(), "echo text > program; setcap cap_net_raw+ep program; getcap program"),
            ["program cap_net_raw=ep"]
        );
        run(b.path(), change);
        wait_until_shown(a.path(), "getcap program", &[]);
    }
    // The mount that has the file open has answered the kernel's question before the capabilities were set.
    let mut open = fs::OpenOptions::new().write(true).open(b.join("program")).unwrap();
    run(a.path(), "setcap cap_net_raw+ep program");
    open.write_all(b"changed").and_then(|()| open.sync_all()).unwrap();
    wait_until_shown(a.path(), "getcap program", &[]);

    let born =
        run(a.path(), "mkdir logs; echo first > logs/log; chattr +a logs logs/log; chattr +i program; stat -c %.9W logs/log");
    assert!(open.write_all(b"late").and_then(|()| open.sync_all()).is_err(), "a file that was open before is protected too");
    let script = r"for command in 'rm program' 'mv program other' 'ln program other' 'chmod 600 program' 'tee -a program' 'touch program' \
            'setfattr -n user.a program' 'tee logs/log' 'truncate -s 0 logs/log' 'rm logs/log' 'mv logs/new new'; do
            touch logs/new; refused 'not permitted' $command
        done
        echo second >> logs/log; cat logs/log; lsattr -d program logs | tr -d -; stat -c %.9W logs/log; chattr -i program; rm program";
    assert_eq!(run(b.path(), script), ["first", "second", "i program", "a logs", born[0].as_str()]);
    assert_eq!(born[0].parse::<f64>().unwrap() > 1e9, shows_births(), "{born:?}");
}
