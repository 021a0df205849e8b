//! The ways in which a mount ends while programs have mapped its files, or a container holds it.

use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, process, wait_for};
use std::ffi::CString;
use std::fs::{self, File};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
const LENGTH: usize = 2 << 20;
const STORED: u8 = 7;

/// A shared mapping of a new file, with all its pages changed and none written back.
struct Mapping(*mut libc::c_void);

impl Mapping {
    fn dirty(path: &Path) -> Mapping {
        let file = File::options().read(true).write(true).create_new(true).open(path).unwrap();
        file.set_len(LENGTH as u64).unwrap();
        // SAFETY: the file has that length, and nothing touches the mapping after this function.
        unsafe {
            let access = libc::PROT_READ | libc::PROT_WRITE;
            let start = libc::mmap(std::ptr::null_mut(), LENGTH, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
            assert_ne!(start, libc::MAP_FAILED);
            // Each close would write the pages back, and so would the end of a child's copy of the mapping.
            assert_eq!(libc::madvise(start, LENGTH, libc::MADV_DONTFORK), 0);
            drop(file);
            start.cast::<u8>().write_bytes(STORED, LENGTH);
            Mapping(start)
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is the mapping of `dirty`.
        unsafe { libc::munmap(self.0, LENGTH) };
    }
}

/// A copy of the mount in a mount namespace of its own, as a container has. It lasts as long as the descriptor.
fn container(mount: &Mount) -> OwnedFd {
    const OPEN_TREE_CLONE: libc::c_int = 1;
    let path = CString::new(mount.path().as_os_str().as_bytes()).unwrap();
    // SAFETY: the string lives until the call returns, and the descriptor is new.
    unsafe {
        let copy = libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), OPEN_TREE_CLONE | libc::O_CLOEXEC);
        assert!(copy >= 0, "{}", std::io::Error::last_os_error());
        OwnedFd::from_raw_fd(copy as libc::c_int)
    }
}

fn mount(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, flags: &["--no-bgjob"], ..MountSpec::default() })
}

fn umount(world: &World, flags: &str, dir: &Path) -> farshore_live::Output {
    world.operate(PRIMARY, &format!("umount {flags} {}", dir.display()))
}

fn stored_bytes(world: &World, name: &str) -> usize {
    world.cli(&["cat", &format!("demo:/{name}")]).done().stdout.iter().filter(|byte| **byte == STORED).count()
}

#[test]
fn a_mount_that_ends_with_0_has_committed_every_mapped_page() {
    let world = World::start(SINGLE);
    for way in ["detached", "signal", "container", "forced"] {
        let mount = mount(&world, way);
        let _container = (way == "container").then(|| container(&mount));
        let _mapping = Mapping::dirty(&mount.join(way));
        if way == "detached" {
            fuse::detach(mount.path());
        }
        if way == "forced" {
            assert!(umount(&world, "", mount.path()).stderr.contains("is in use"));
            umount(&world, "-f", mount.path()).done();
            assert_eq!(stored_bytes(&world, way), LENGTH, "the command has waited");
        } else {
            assert!(process::signal(mount.pid(), libc::SIGTERM));
        }
        assert_eq!((mount.ended().code(), stored_bytes(&world, way)), (Some(0), LENGTH), "{way}");
    }
}

#[test]
fn a_mount_that_a_container_holds_ends_all_the_same() {
    let world = World::start(SINGLE);
    let signalled = mount(&world, "signalled");
    let _container = container(&signalled);
    signalled.unmount();

    let (unmounted, second) = (mount(&world, "unmounted"), world.scratch("second"));
    let _container = container(&unmounted);
    assert!(Command::new("mount").arg("--bind").arg(unmounted.path()).arg(&second).status().unwrap().success());
    umount(&world, "", &second).done();
    fs::write(unmounted.join("file"), "the first directory goes on").unwrap();
    umount(&world, "", unmounted.path()).done();
    assert_eq!(unmounted.ended().code(), Some(0));
}

#[test]
fn a_mount_that_could_not_commit_its_mapped_pages_says_why() {
    let world = World::start(SINGLE);
    let aborted = mount(&world, "aborted");
    let _mapping = Mapping::dirty(&aborted.join("aborted"));
    fuse::abort(aborted.connection());
    assert_eq!(aborted.ended().code(), Some(1));
    assert!(world.client_logs().contains("not everything was written: the connection to the kernel was aborted"));

    let stalled = mount(&world, "stalled");
    let _mapping = Mapping::dirty(&stalled.join("staged"));
    world.kill_bucket(PRIMARY);
    let said = umount(&world, "--force", stalled.path());
    assert!(said.status.code() == Some(1) && said.stderr.contains("the next mount with the same cache"), "{}", said.stderr);
    assert_eq!(stalled.ended().code(), Some(1));
    world.start_bucket(PRIMARY);
    let _next = mount(&world, "stalled");
    wait_for("the next mount to upload the pages", SOON, || (stored_bytes(&world, "staged") == LENGTH).then_some(()));
}
