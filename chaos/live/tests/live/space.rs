//! Holes, files without a name, and an overlay's upper layer, through real mounts.

use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Mount, MountSpec, Random, Shell, World, WorldOptions, fuse, wait_for};
use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const SOON: Duration = Duration::from_secs(120);

fn start() -> (World, Mount) {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    (world, mount)
}

/// The output of commands, which must all succeed.
pub fn run(directory: &Path, script: &str) -> Vec<String> {
    let said = Shell::start(directory).run(&format!("(set -e\n{script}\n)"), SOON).unwrap();
    assert_eq!(said.code, 0, "{script}\n{}", said.lines.join("\n"));
    said.lines
}

/// The ranges of data, as pairs of start and end.
pub fn data_of(file: &File) -> Vec<(u64, u64)> {
    // SAFETY: the descriptor is open, and the call takes no memory.
    let seek = |from: u64, whence| u64::try_from(unsafe { libc::lseek(file.as_raw_fd(), from as i64, whence) }).ok();
    let (mut found, mut end) = (vec![], 0);
    while let Some(start) = seek(end, libc::SEEK_DATA) {
        end = seek(start, libc::SEEK_HOLE).unwrap();
        found.push((start, end));
    }
    assert_eq!(io::Error::last_os_error().raw_os_error(), Some(libc::ENXIO));
    found
}

fn c_path(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).unwrap()
}

/// A file without a name, with this content.
pub fn unnamed(directory: &Path, content: &[u8]) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_TMPFILE).open(directory)?;
    file.write_all_at(content, 0).map(|()| file)
}

pub fn give_name(file: &File, path: &Path) {
    let name = c_path(path);
    // SAFETY: both strings live until the call returns.
    assert_eq!(unsafe { libc::linkat(file.as_raw_fd(), c"".as_ptr(), libc::AT_FDCWD, name.as_ptr(), libc::AT_EMPTY_PATH) }, 0);
}

pub fn rename_with_whiteout(from: &Path, to: &Path) -> io::Result<()> {
    let (from, to, here) = (c_path(from), c_path(to), libc::AT_FDCWD);
    // SAFETY: both strings live until the call returns.
    let failed = unsafe { libc::renameat2(here, from.as_ptr(), here, to.as_ptr(), libc::RENAME_WHITEOUT) } != 0;
    if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn wait_for_used_bytes(mount: &Mount, most: u64) {
    let used = || run(mount.path(), "df -B1 --output=used .")[1].trim().parse::<u64>().unwrap();
    wait_for("the space to come back", SOON, || (used() <= most).then_some(()));
}

fn a_seek_finds_a_dirty_page_of_a_mapping(mount: &Mount) {
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(mount.join("mapped")).unwrap();
    file.set_len(MIB).unwrap();
    let (length, access) = (MIB as usize, libc::PROT_READ | libc::PROT_WRITE);
    // SAFETY: the mapping is as long as the file, the store lies inside it, and nothing uses it after it is removed.
    unsafe {
        let map = libc::mmap(std::ptr::null_mut(), length, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
        assert_ne!(map, libc::MAP_FAILED);
        map.cast::<u8>().add(length / 2).write(1);
        let found = data_of(&file);
        libc::munmap(map, length);
        assert!(matches!(found[..], [(start, end)] if (start..end).contains(&(MIB / 2))), "{found:?}");
    }
    fs::remove_file(mount.join("mapped")).unwrap();
}

#[test]
fn punched_holes_show_in_both_regions_and_in_copies_and_their_space_comes_back() {
    let (world, mount) = start();
    a_seek_finds_a_dirty_page_of_a_mapping(&mount);
    let mut content = Random::new(1).bytes(4 << 20);
    fs::write(mount.join("f"), &content).unwrap();
    run(mount.path(), "cat f > /dev/null; fallocate -p -o 1M -l 2M f; fallocate -z -o 3584K -l 1M f");
    content[1 << 20..3 << 20].fill(0);
    content.truncate(7 << 19);
    content.resize(9 << 19, 0);
    let data = [(0, MIB), (3 * MIB, 7 * MIB / 2)];
    wait_for_used_bytes(&mount, 3 * MIB / 2 + 4096);
    world.wait_recoverable();
    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() });
    let copy = world.scratch("local").join("copy");
    world.cli(&["cp", "demo:/f", copy.to_str().unwrap()]).done();
    assert!(fs::read(&copy).unwrap() == content);
    for mount in [&mount, &far] {
        let file = File::open(mount.join("f")).unwrap();
        assert_eq!((data_of(&file), file.metadata().unwrap().blocks() * 512), (data.to_vec(), 3 * MIB / 2));
        assert!(fs::read(mount.join("f")).unwrap() == content);
    }

    // A file without a name gets one with its content, or is freed at its close.
    let [kept, dropped] = [(); 2].map(|()| unnamed(mount.path(), &content[..1 << 20]).unwrap());
    dropped.sync_all().unwrap();
    world.kill_node(&world.wait_leader(PRIMARY));
    world.up();
    assert_eq!((kept.metadata().unwrap().nlink(), run(mount.path(), "ls")), (0, vec!["f".to_owned()]));
    give_name(&kept, &mount.join("named"));
    assert!(world.cli(&["cat", "demo:/named"]).done().stdout == content[..1 << 20]);
    drop((kept, dropped));
    wait_for_used_bytes(&mount, 5 * MIB / 2 + 4096);
}

/// Runs a script on an overlay of `lower` and `upper`. Its mount namespace ends with the script, however that ends.
pub fn on_overlay(lower: &Path, upper: &Mount, script: &str) -> Vec<String> {
    let (lower, upper) = (lower.display(), upper.path().display());
    let options = format!("lowerdir={lower}/tree,upperdir={upper}/upper,workdir={upper}/scratch,redirect_dir=on");
    let mounted = format!("mount -t overlay overlay -o {options} {lower}/merged; cd {lower}/merged");
    run(Path::new("/"), &format!("unshare --mount sh -e <<'END'\n{mounted}\n{script}\nEND"))
}

const LOWER_LAYER: &str = "mkdir -p merged tree/src tree/cache tree/docs; cd tree
    echo old > cache/old; echo gone > gone; echo moved > old-name; echo page > docs/page; echo first > log
    truncate -s 64M image; printf data | dd of=image bs=1 seek=1M conv=notrunc status=none
    echo 'int answer(void) { return 41; }' > src/answer.c
    echo 'int answer(void); int main(void) { return answer() != 42; }' > src/main.c";

#[test]
fn an_overlay_keeps_its_upper_layer_on_a_mount_and_another_mount_continues_it() {
    let (world, mount) = start();
    let lower = world.scratch("lower");
    run(mount.path(), "mkdir upper scratch");
    run(&lower, LOWER_LAYER);
    let changes = "echo second >> log; chmod 600 image; rm gone; mv old-name new-name; mv docs manual
        rm -r cache; mkdir cache; echo new > cache/new
        sed -i s/41/42/ src/answer.c; cc -c src/answer.c src/main.c; cc -o program answer.o main.o; rm *.o; ./program";
    on_overlay(&lower, &mount, changes);
    let upper = run(&mount.join("upper"), "stat -c '%F %t:%T' gone old-name docs; du -k image");
    let whiteout = "character special file 0:0";
    assert_eq!(upper[..3], [whiteout; 3]);
    assert!(upper[3].split('\t').next().unwrap().parse::<u64>().unwrap() <= 2048, "the copy-up keeps holes: {upper:?}");

    let other = world.mount(MountSpec { name: "b", ..MountSpec::default() });
    let seen = on_overlay(&lower, &other, "./program; echo * cache/*; cat log new-name manual/page; tr -d '\\0' < image");
    assert_eq!(seen, ["cache image log manual new-name program src cache/new", "first", "second", "moved", "page", "data"]);
}
