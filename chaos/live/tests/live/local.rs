//! The behaviour that programs expect from a local file system: times that move with a write and then stay, removed directories
//! that still answer, and positions in a directory.

use farshore_live::{Mount, MountSpec, Shell, World, WorldOptions, fuse, wait_for};
use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::fs::{self, File, FileTimes, OpenOptions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const SOON: Duration = Duration::from_secs(60);
/// Longer than a mount and its kernel use attributes without asking the cluster.
const EXPIRED: Duration = Duration::from_millis(1200);
const FILES: usize = 200;
const JUMPS: usize = 1000;

fn world() -> World {
    World::start(WorldOptions { nodes: 1, block_size: "64KiB" })
}

fn mount(world: &World, name: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, flags, ..MountSpec::default() })
}

/// The inode number, size, mtime and ctime of a file. `git` keeps them in its index, to see later whether the file has changed.
type Stamp = (u64, u64, (i64, i64), (i64, i64));

fn stamp(found: &fs::Metadata) -> Stamp {
    (found.ino(), found.len(), (found.mtime(), found.mtime_nsec()), (found.ctime(), found.ctime_nsec()))
}

fn stamp_of(path: &Path) -> Stamp {
    stamp(&fs::symlink_metadata(path).unwrap())
}

/// Writes a tree as `git clone` does: each file's stamp is taken right before its close.
fn check_out(top: &Path) -> BTreeMap<PathBuf, Stamp> {
    let mut index = BTreeMap::new();
    for at in 0..FILES {
        let path = PathBuf::from(format!("dir-{}/file-{at}", at / 20));
        fs::create_dir_all(top.join(&path).parent().unwrap()).unwrap();
        let mut file = File::create_new(top.join(&path)).unwrap();
        // Some files are empty, and some have more than one block.
        for _ in 0..at % 4 {
            file.write_all(&vec![at as u8; at * 500]).unwrap();
        }
        index.insert(path, stamp(&file.metadata().unwrap()));
    }
    index
}

fn a_fresh_checkout_is_clean(flags: &[&str]) {
    fuse::require_fuse();
    let world = world();
    let (one, two) = (mount(&world, "a", flags), mount(&world, "b", &[]));
    fs::create_dir(one.join("work")).unwrap();
    let index = check_out(&one.join("work"));
    let changed = |mount: &Mount| {
        let stamps = index.iter().map(|(path, before)| (path, before, stamp_of(&mount.join("work").join(path))));
        stamps.filter(|(_, before, now)| *before != now).map(|found| format!("{found:?}")).collect::<Vec<_>>()
    };
    assert_eq!(changed(&one), Vec::<String>::new(), "at once");
    std::thread::sleep(EXPIRED);
    assert_eq!(changed(&one), Vec::<String>::new(), "as the cluster has it");
    assert_eq!(changed(&two), Vec::<String>::new(), "at another mount");
}

#[test]
fn a_fresh_checkout_has_the_times_that_were_seen_before_the_files_were_closed() {
    a_fresh_checkout_is_clean(&[]);
}

#[test]
fn it_has_them_also_where_files_are_made_at_their_close() {
    a_fresh_checkout_is_clean(&["--durable", "close"]);
}

#[test]
fn the_times_of_a_file_are_those_of_what_was_done_last() {
    fuse::require_fuse();
    let world = world();
    for (name, flags) in [("a", &[][..]), ("b", &["--durable", "close"])] {
        let mount = mount(&world, name, flags);
        fs::create_dir(mount.join(name)).unwrap();
        let path = mount.join(name).join("file");
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path).unwrap();
        let times = || {
            let found = file.metadata().unwrap();
            (found.modified().unwrap(), UNIX_EPOCH + Duration::new(found.ctime() as u64, found.ctime_nsec() as u32))
        };
        let early = UNIX_EPOCH + Duration::from_secs(77);
        let mut before = times();
        let mut moves = |what: &str, to: Option<_>| {
            let now = times();
            assert!(now.1 > before.1 && now.0 == to.unwrap_or(now.1), "{name}: {what}: {before:?}, {now:?}");
            file.sync_all().unwrap();
            assert_eq!(times(), now, "{name}: {what}, committed");
            before = now;
        };
        file.write_all_at(&[1; 5000], 0).unwrap();
        moves("a write", None);
        file.set_times(FileTimes::new().set_modified(early)).unwrap();
        moves("a time that was set", Some(early));
        file.set_times(FileTimes::new().set_modified(early)).unwrap();
        file.write_all_at(&[2; 5000], 0).unwrap();
        moves("a write after it", None);
        file.set_times(FileTimes::new().set_modified(early)).unwrap();
        file.set_len(4096).unwrap();
        moves("a truncation after it", None);
        store_through_a_mapping(&file);
        moves("a store into a mapping", None);
        drop(File::options().write(true).truncate(true).open(&path).unwrap());
        moves("an open that empties the file", None);
        let last = stamp_of(&path);
        std::thread::sleep(EXPIRED);
        assert_eq!(stamp_of(&path), last);
    }
}

/// Changes the first byte of a file through shared memory, and writes it back.
fn store_through_a_mapping(file: &File) {
    const PAGE: usize = 4096;
    // SAFETY: the file has a whole page, which only this function uses until it is unmapped.
    unsafe {
        let (access, shared) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED);
        let page = libc::mmap(std::ptr::null_mut(), PAGE, access, shared, file.as_raw_fd(), 0);
        assert_ne!(page, libc::MAP_FAILED);
        page.cast::<u8>().write(9);
        assert_eq!(libc::msync(page, PAGE, libc::MS_SYNC), 0);
        assert_eq!(libc::munmap(page, PAGE), 0);
    }
}

/// Number of inodes in the volume.
fn inodes(mount: &Mount) -> u64 {
    let name = CString::new(mount.path().as_os_str().as_bytes()).unwrap();
    let mut found = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: the string and the buffer live until the call returns, which fills the buffer when it succeeds.
    unsafe {
        assert_eq!(libc::statvfs(name.as_ptr(), found.as_mut_ptr()), 0);
        let found = found.assume_init();
        found.f_files - found.f_ffree
    }
}

#[test]
fn what_was_removed_answers_as_long_as_a_program_uses_it() {
    fuse::require_fuse();
    let world = world();
    let mount = mount(&world, "a", &[]);
    fs::create_dir(mount.join("kept")).unwrap();
    let before = inodes(&mount);
    let mut shell = Shell::start(mount.path());
    let mut run = |command: &str| {
        let said = shell.run(command, SOON).unwrap();
        (said.code, said.lines.join("\n"))
    };
    let done = |text: &str| (0, text.to_owned());
    assert_eq!(run("mkdir dir other && cd dir && rmdir ../dir"), done(""));
    assert_eq!(run("mkfifo ../pipe && exec 4<> ../pipe && rm ../pipe"), done(""));
    fs::write(mount.join("file"), "x").unwrap();
    let path_only = OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(mount.join("file")).unwrap();
    fs::remove_file(mount.join("file")).unwrap();
    let replaced = OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(mount.join("other")).unwrap();
    fs::rename(mount.join("kept"), mount.join("other")).unwrap();
    // The cluster keeps nothing for their sake.
    wait_for("the cluster to free what was removed", SOON, || (inodes(&mount) == before).then_some(()));
    std::thread::sleep(EXPIRED);
    assert_eq!(run("stat -c '%F, %h links' ."), done("directory, 0 links"));
    assert_eq!(run("ls -a"), done(""));
    assert_eq!(run("chmod 700 . && stat -c %a ."), done("700"));
    let (code, said) = run("mkdir new");
    assert!(code != 0 && said.ends_with("No such file or directory"), "{said}");
    assert_eq!(run("stat -L -c '%F, %h links' /proc/self/fd/4"), done("fifo, 0 links"));
    assert_eq!(run("echo through >&4 && read line <&4 && echo $line"), done("through"));
    for (held, is_directory) in [(&path_only, false), (&replaced, true)] {
        let found = held.metadata().unwrap();
        assert_eq!((found.nlink(), found.is_dir()), (0, is_directory));
    }
    assert_eq!(run("cd .. && ls"), done("other"));
    drop((shell, path_only, replaced));
    mount.unmount();
}

/// Lists a directory of so many names, and then goes on from many places in no particular order.
pub fn positions_lead_behind_their_names(directory: &Path, count: usize) {
    let path = CString::new(directory.as_os_str().as_bytes()).unwrap();
    // SAFETY: the string lives until the call returns.
    let stream = unsafe { libc::opendir(path.as_ptr()) };
    assert!(!stream.is_null(), "{}", directory.display());
    let next = || {
        // SAFETY: the stream is open, and the entry is valid until the next call.
        unsafe {
            let entry = libc::readdir(stream);
            (!entry.is_null()).then(|| (CStr::from_ptr((*entry).d_name.as_ptr()).to_owned(), libc::telldir(stream)))
        }
    };
    let listed: Vec<_> = std::iter::from_fn(next).collect();
    assert_eq!(listed.len(), count + 2, "the names and two dots");
    for jump in 0..JUMPS {
        let at = jump * 7919 % (listed.len() - 1);
        // SAFETY: the stream is open, and the position is one of its own.
        unsafe { libc::seekdir(stream, listed[at].1) };
        assert_eq!(next().as_ref(), Some(&listed[at + 1]), "after entry {at}");
    }
    // SAFETY: the stream is open, and nobody uses it after this.
    assert_eq!(unsafe { libc::closedir(stream) }, 0);
}
