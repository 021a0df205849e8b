//! A small disk for one node: an ext4 file system in a file. Tests can fill it, make it read-only, and cut its power.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// EXT4_IOC_SHUTDOWN, and its flag for a power cut: unflushed data is lost, including the journal's.
const SHUTDOWN: libc::c_ulong = 0x8004_587d;
const NO_LOG_FLUSH: u32 = 2;
/// The longest wait until no process uses an unmounted disk.
const LET_GO: Duration = Duration::from_secs(30);

/// Panics unless the machine supports loop disks.
#[track_caller]
pub fn require_loop_disks() {
    let has_device = Command::new("losetup").arg("--find").output().is_ok_and(|probe| probe.status.success());
    assert!(
        has_device,
        "this test needs a loop device, and `losetup --find` has none: install the package mount, and run it as root"
    );
    assert!(Path::new("/usr/sbin/mkfs.ext4").exists(), "this test needs mkfs.ext4: install the package e2fsprogs");
}

/// A disk that stays mounted until it is dropped.
pub struct LoopDisk {
    image: PathBuf,
    point: PathBuf,
    /// For a thin disk, the directory of the file system that holds its image.
    host: Option<PathBuf>,
}

fn run(program: &str, arguments: &[&str]) {
    let ended = Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(ended.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&ended.stderr));
}

/// Writes to a file until the disk is full.
fn fill(ballast: &Path) {
    use std::io::Write;
    let mut file = File::create(ballast).expect("the disk can be written");
    for size in [1 << 20, 4096] {
        while file.write_all(&vec![1; size]).is_ok() {}
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the test's own paths are UTF-8")
}

impl LoopDisk {
    /// Creates an empty disk of `mebibytes` MiB and mounts it on `point`.
    pub fn new(image: &Path, mebibytes: u64, point: &Path) -> LoopDisk {
        LoopDisk { image: image.to_owned(), point: point.to_owned(), host: None }.made(mebibytes, &[])
    }

    /// Creates an empty disk with less space than it reports, like a thin volume. After [`LoopDisk::fill_device`] has used the
    /// rest, the first write to a new block fails. The image is in `host`, an empty directory, with `mebibytes` MiB of real
    /// space.
    pub fn thin(host: &Path, mebibytes: u64, point: &Path) -> LoopDisk {
        run("mount", &["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs", text(host)]);
        let disk = LoopDisk { image: host.join("image"), point: point.to_owned(), host: Some(host.to_owned()) };
        // There is no journal, so that only the blocks of files are written.
        disk.made(4 * mebibytes, &["-O", "^has_journal"])
    }

    /// Creates the file system and mounts it.
    fn made(self, mebibytes: u64, options: &[&str]) -> LoopDisk {
        File::create(&self.image).and_then(|file| file.set_len(mebibytes << 20)).expect("the image's directory can be written");
        run("mkfs.ext4", &[&["-q", "-F"], options, &[text(&self.image)]].concat());
        self.mount();
        self
    }

    fn mount(&self) {
        // On a thin disk the kernel's own tables can be the first that find no space. That must not keep the node from writing.
        let options = if self.host.is_some() { "loop,errors=continue" } else { "loop,errors=remount-ro" };
        run("mount", &["-o", options, text(&self.image), text(&self.point)]);
    }

    fn ballast(&self) -> PathBuf {
        self.point.join("ballast")
    }

    fn ballast_of_device(&self) -> PathBuf {
        self.image.with_extension("ballast")
    }

    /// Uses all free space.
    pub fn fill(&self) {
        fill(&self.ballast());
    }

    /// Frees the space again.
    pub fn empty(&self) {
        fs::remove_file(self.ballast()).expect("the ballast is there");
    }

    /// Uses all space behind a thin disk, also that of the blocks which its files have given back.
    pub fn fill_device(&self) {
        run("sync", &["--file-system", text(&self.point)]);
        run("fstrim", &[text(&self.point)]);
        fill(&self.ballast_of_device());
    }

    /// Frees the space again.
    pub fn empty_device(&self) {
        fs::remove_file(self.ballast_of_device()).expect("the ballast is there");
    }

    /// Makes every further write and flush fail, as after a disk error.
    pub fn turn_read_only(&self) {
        run("mount", &["-o", "remount,abort", text(&self.point)]);
    }

    /// Loses all unflushed data and blocks further writes.
    pub fn cut_power(&self) {
        let file = File::open(&self.point).expect("the disk is mounted");
        // SAFETY: the call reads one u32, which outlives it.
        let failed = unsafe { libc::ioctl(file.as_raw_fd(), SHUTDOWN as _, &NO_LOG_FLUSH) };
        assert_eq!(failed, 0, "the disk cannot be shut down: {}", std::io::Error::last_os_error());
    }

    /// Remounts the disk with its present contents. No process may use it meanwhile.
    pub fn mend(&self) {
        run("umount", &[text(&self.point)]);
        // While the old mount is still in use somewhere, a new mount would share its broken state.
        crate::wait_for("the disk to be let go", LET_GO, || {
            let users = Command::new("losetup").args(["-j", text(&self.image)]).output().ok()?;
            users.stdout.is_empty().then_some(())
        });
        self.mount();
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        for place in [Some(&self.point), self.host.as_ref()].into_iter().flatten() {
            // The unmount is lazy, because the node that uses the disk is killed later, together with its world.
            let ended = Command::new("umount").arg("-l").arg(place).status();
            if !ended.is_ok_and(|status| status.success()) {
                eprintln!("{} stays mounted", place.display());
            }
        }
    }
}
