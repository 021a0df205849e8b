//! Commands do what they say, in spite of odd files, and leave nothing behind when they are broken off.

use crate::demo::processes_of;
use farshore_live::process::{self, Ended};
use farshore_live::{World, WorldOptions, binary, fuse, wait_for};
use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Runs a command whose last words are any bytes.
fn run(world: &World, arguments: &[&str], bytes: &[&[u8]]) -> Ended {
    let mut command = world.command(arguments);
    command.args(bytes.iter().map(|word| OsStr::from_bytes(word)));
    process::run(&mut command, SOON)
}

/// A tree with a socket, a FIFO, a link, and names that are no text.
fn odd_tree(root: &Path) {
    fs::create_dir_all(root.join("sub")).unwrap();
    for number in 0..40 {
        fs::write(root.join(format!("sub/{number}")), vec![number; 1000 * usize::from(number)]).unwrap();
    }
    drop(UnixListener::bind(root.join("socket")).unwrap());
    let fifo = std::ffi::CString::new(root.join("fifo").as_os_str().as_bytes()).unwrap();
    // SAFETY: the path is a C string that lives until the call returns.
    assert_eq!(unsafe { libc::mkfifo(fifo.as_ptr(), 0o640) }, 0);
    symlink("sub/1", root.join("link")).unwrap();
    fs::write(root.join(OsStr::from_bytes(b"caf\xe9")), "latin").unwrap();
    fs::write(root.join("esc\u{1b}[2J"), "screen").unwrap();
    fs::write(root.join("taken"), "in the way there").unwrap();
    fs::set_permissions(root.join("sub"), PermissionsExt::from_mode(0o750)).unwrap();
}

fn assert_copied(from: &Path, to: &Path) {
    let about = |path: PathBuf| {
        let metadata = fs::symlink_metadata(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let time = metadata.is_file() || metadata.is_dir();
        (metadata.mode(), time.then(|| (metadata.mtime(), metadata.mtime_nsec())))
    };
    for name in ["sub", "sub/0", "sub/39", "socket", "fifo", "link"] {
        assert_eq!(about(to.join(name)), about(from.join(name)), "{name}");
    }
    assert!(fs::symlink_metadata(to.join("fifo")).unwrap().file_type().is_fifo());
    for number in 0..40 {
        let name = format!("sub/{number}");
        assert!(fs::read(to.join(&name)).unwrap() == fs::read(from.join(&name)).unwrap(), "{name}");
    }
}

#[test]
fn an_odd_entry_is_named_and_the_others_are_copied_shown_and_removed() {
    let world = World::start(SMALL);
    let source = world.scratch("source");
    odd_tree(&source);
    let from = source.to_str().unwrap();
    // A directory stands where a file is to go.
    let taken = world.scratch("taken/taken");
    world.cli(&["cp", "-r", taken.parent().unwrap().to_str().unwrap(), "demo:/tree"]).done();
    let copy = ["cp", "-r", &format!("{from}/."), "demo:/tree"];
    let copied = world.cli(&copy);
    assert_eq!(copied.status.code(), Some(1), "{}", copied.stderr);
    assert!(copied.stderr.contains("demo:/tree/taken") && copied.stderr.contains("1 left out"), "{}", copied.stderr);
    assert!(!copied.stderr.contains('\u{1b}'));
    let again = world.cli(&copy);
    assert!(again.stderr.contains("44 were there already"), "it goes on with what is missing: {}", again.stderr);
    let out = world.scratch("out");
    world.cli(&["cp", "-r", "demo:/tree", out.to_str().unwrap()]).done();
    assert_copied(&source, &out.join("tree"));

    let listed = run(&world, &["ls", "-0"], &[b"demo:/tree"]).stdout;
    let names: Vec<&[u8]> = listed.split(|byte| *byte == 0).collect();
    assert!(names.contains(&&b"caf\xe9"[..]) && names.contains(&&b"esc\x1b[2J"[..]), "{names:?}");
    let printed = run(&world, &["cat"], &[b"demo:/tree/missing", b"demo:/tree/caf\xe9", b"demo:/tree/esc\x1b[2J"]);
    assert_eq!((printed.status.code(), printed.stdout), (Some(1), b"latinscreen".to_vec()), "{}", printed.stderr);
    let looked = run(&world, &["stat"], &[b"demo:/tree/missing", b"demo:/tree/caf\xe9"]);
    assert_eq!(looked.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&looked.stdout).contains("'demo:/tree/caf'$'\\351'"));
    let removed = run(&world, &["rm", "-r"], &[b"demo:/missing", b"demo:/tree/caf\xe9", b"demo:/tree"]);
    assert_eq!(removed.status.code(), Some(1));
    assert_eq!(world.cli(&["ls", "demo:/"]).done().text(), "");
}

#[test]
fn an_interrupted_copy_leaves_no_part_of_a_file() {
    let world = World::start(SMALL);
    let names = || world.cli(&["ls", "demo:/"]).done().text();
    let broken_off = |signal| {
        let mut command = world.command(&["cp", "-", "demo:/big"]);
        let mut copy = command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        // More than one piece, so that the first one is written before the end of the file.
        let mut stdin = copy.stdin.take().unwrap();
        stdin.write_all(&vec![7; 5 << 20]).unwrap();
        let during = wait_for("the copy to begin", SOON, || Some(names()).filter(|names| !names.is_empty()));
        assert!(during.starts_with(".farshore-cp-"), "{during}");
        assert!(process::signal(copy.id(), signal));
        wait_for("the copy to end", SOON, || copy.try_wait().unwrap())
    };
    assert_eq!(broken_off(libc::SIGINT).signal(), Some(libc::SIGINT), "a shell's loop ends with it");
    assert_eq!(names(), "");
    broken_off(libc::SIGKILL);
    assert_ne!(names(), "", "nobody could remove it");
    let small = world.scratch("source").join("small");
    fs::write(&small, "x").unwrap();
    world.cli(&["cp", small.to_str().unwrap(), "demo:/"]).done();
    assert_eq!(names(), "small\n", "the next copy does");
}

#[test]
fn a_mount_serves_without_a_reader_and_writes_its_data_when_its_terminal_closes() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let point = world.scratch("point");
    let (reader, output) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = world.command(&["mount", "demo", point.to_str().unwrap()]);
    // Under `nohup` the tests ignore SIGHUP, and the mount would inherit that.
    let hear_hangups = || {
        // SAFETY: the default action needs no handler.
        unsafe { libc::signal(libc::SIGHUP, libc::SIG_DFL) };
        Ok(())
    };
    // SAFETY: `signal` may be called between fork and exec.
    unsafe { std::os::unix::process::CommandExt::pre_exec(&mut command, hear_hangups) };
    let mut mount = command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
    let mounted = wait_for("the mount", SOON, || fuse::mounted_on(&point));
    let _watchdog = fuse::Watchdog::over(mounted.connection, 2 * SOON);
    let mut file = fs::File::create(point.join("file")).unwrap();
    file.write_all(b"kept").unwrap();
    assert!(process::signal(mount.id(), libc::SIGHUP));
    let status = wait_for("the mount to end", SOON, || mount.try_wait().unwrap());
    assert!(status.success(), "{status}");
    assert_eq!(world.cli(&["cat", "demo:/file"]).done().text(), "kept");
}

/// Mounts as `up` says, in a shell that knows nothing else of the world.
fn by_the_line_that_up_prints(world: &World, home: &Path) -> Ended {
    let told = world.cli(&["up"]).done().text();
    let line = told.lines().find_map(|line| line.strip_prefix("volume   demo: ")).unwrap_or_else(|| panic!("{told}"));
    let programs = world.scratch("bin");
    symlink(binary::farshore(), programs.join("farshore")).unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(home).env("PATH", path).env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOPOLOGY");
    process::run(&mut shell, SOON)
}

/// Mounts as a machine of another name does, whose mounts have no record in the world's directory. Returns where.
fn mount_elsewhere(world: &World) -> PathBuf {
    let point = world.scratch("elsewhere");
    let mount = world.command(&["mount", "demo", point.to_str().unwrap(), "--background"]);
    let mut renamed = Command::new("unshare");
    renamed.args(["--uts", "sh", "-c", "echo elsewhere > /proc/sys/kernel/hostname && exec \"$@\"", "sh"]);
    renamed.arg(mount.get_program()).args(mount.get_args());
    renamed.envs(mount.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mounted = process::run(&mut renamed, SOON);
    assert!(mounted.status.success(), "{}", mounted.stderr);
    fs::remove_dir_all(world.dir().join("mounts")).unwrap();
    point
}

#[test]
fn mounts_are_found_and_an_interrupted_up_leaves_nothing_running() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let home = world.scratch("home");
    let mounted = by_the_line_that_up_prints(&world, &home);
    assert!(mounted.status.success() && String::from_utf8_lossy(&mounted.stdout).contains("is mounted on"), "{}", mounted.stderr);
    let point = home.join("demo");
    let near = point.to_str().unwrap();
    let mount = || world.cli(&["mount", "demo", near, "--background"]);
    let _watchdog = fuse::Watchdog::over(fuse::mounted_on(&point).unwrap().connection, 2 * SOON);
    fs::write(point.join("file"), "kept").unwrap();
    let refused = mount();
    assert!(!refused.status.success() && refused.stderr.contains("already"), "{}{}", refused.text(), refused.stderr);

    // The record of a mount is named by its process.
    let record = fs::read_dir(world.dir().join("mounts")).unwrap().next().unwrap().unwrap().path();
    let pid = record.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    assert!(process::signal(pid, libc::SIGKILL));
    process::wait_gone(pid, SOON);
    assert!(mount().done().stderr.contains("had died"), "the dead mount is cleared");
    let _watchdog = fuse::Watchdog::over(fuse::mounted_on(&point).unwrap().connection, 2 * SOON);
    assert_eq!(fs::read(point.join("file")).unwrap(), b"kept");

    // A mount whose record could not be written is found all the same: the clusters know of it.
    let (records, aside) = (world.dir().join("mounts"), world.scratch("aside").join("mounts"));
    fs::rename(&records, &aside).unwrap();

    // Both ways lead from the root to the copy.
    let inside = point.join("copy");
    fs::create_dir(&inside).unwrap();
    for words in [["cp", "-r", &format!("{near}/."), "demo:/copy"], ["cp", "-r", "demo:/", inside.to_str().unwrap()]] {
        let copied = world.cli(&words);
        assert_eq!(copied.status.code(), Some(1), "{}", copied.stderr);
        assert!(copied.stderr.contains("is the directory that the copy goes into"), "{}", copied.stderr);
        assert_eq!(world.cli(&["ls", "demo:/copy"]).done().text(), "file\n");
    }

    let refused = world.cli(&["down"]);
    assert!(!refused.status.success() && refused.stderr.contains(near), "{}", refused.stderr);
    assert_eq!(fs::read(point.join("file")).unwrap(), b"kept", "nothing was stopped");
    let away = mount_elsewhere(&world);
    let _watchdog = fuse::Watchdog::over(fuse::mounted_on(&away).unwrap().connection, 2 * SOON);
    fs::rename(&aside, &records).unwrap();
    let down = world.cli(&["down", "--force", "--json"]).done().json();
    assert_eq!(down["unmounted"], serde_json::json!([near]));
    assert_eq!(down["still_mounted"], serde_json::json!([format!("elsewhere:{}", away.display())]));
    assert_eq!(fuse::mounted_on(&point), None);

    let mut up = world.command(&["up"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("the first processes", SOON, || (!world.pids().is_empty()).then_some(()));
    assert!(process::signal(up.id(), libc::SIGINT));
    let status = wait_for("`up` to end", SOON, || up.try_wait().unwrap());
    assert_eq!(status.signal(), Some(libc::SIGINT));
    assert_eq!(processes_of(&world.dir()), Vec::<String>::new(), "left running");
    world.up();
    assert_eq!(fs::read(away.join("file")).unwrap(), b"kept", "a mount elsewhere has waited");
    world.cli(&["umount", away.to_str().unwrap()]).done();
    kill_and_repeat_down(&world);
}

/// Kills `down` while it waits for a suspended process.
fn kill_and_repeat_down(world: &World) {
    let before = world.pids();
    world.pause("bucket-eu-west");
    let mut down = world.command(&["down", "--force"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_for("the first process to end", SOON, || (world.pids().len() < before.len()).then_some(()));
    down.kill().unwrap();
    down.wait().unwrap();
    // Only a process that has kept its record is resumed, and can end.
    if let Some(pid) = world.pids().get("bucket-eu-west") {
        process::signal(*pid, libc::SIGCONT);
    }
    world.down();
    wait_for("all processes to be gone", SOON, || processes_of(&world.dir()).is_empty().then_some(()));
}

#[test]
fn cp_takes_paths_as_they_are_given_and_needs_few_descriptors_and_no_proc() {
    let world = World::start(SMALL);
    world.operate("us-east", "token create demo --read-write --out writer.token").done();
    world.operate("us-east", "token create demo --append --out appender.token").done();
    let script = r#"
        mkdir many one two; (cd many; touch $(seq 300)); echo 1 >one/x; echo 2 >two/x; touch -r one/x two/x
        (ulimit -n 200; farshore cp many/* demo:/)
        cp one/x gone; (exec <gone; rm gone; farshore cp /dev/stdin demo:/stdin)
        unshare --mount sh -ec 'umount --lazy /proc; farshore cp -r one demo:/; farshore cp -r demo:/one back; farshore sync demo:/one synced'
        mkdir -m 700 private; mkdir private/own; cp writer.token "$(command -v farshore)" private/own; chown -R 1234 private/own
        (cd private/own; env -u FARSHORE_DIR -u FARSHORE_TOPOLOGY setpriv --reuid 1234 --regid 1234 --clear-groups sh -ec '
            ./farshore cp demo:/stdin here --token writer.token; ./farshore cp here demo:/again --token writer.token')
        cat back/x synced/x; farshore cat demo:/again
        for words in 'demo:/stdin nowhere/' '-r one/x demo:/nowhere/' 'one/x two/x demo:/' 'one/x demo:/new --token appender.token'; do
            farshore cp $words || echo refused
        done
        echo piped | farshore cp /dev/stdin demo:/pipe || echo refused
        farshore ls demo:/ | grep -vc '^[0-9]*$'
    "#;
    let said = process::succeed(&mut world.script("us-east", script), 3 * SOON);
    assert_eq!(said, format!("1\n1\n1\n{}4\n", "refused\n".repeat(5)));
}
