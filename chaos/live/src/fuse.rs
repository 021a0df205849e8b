//! Checks that the machine supports FUSE, and aborts connections after a deadline.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

const CONNECTIONS: &str = "/sys/fs/fuse/connections";

/// Whether the running kernel has this version or a later one.
pub fn is_linux_from(version: [u32; 2]) -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux names its release");
    release.split('.').take(2).map(|number| number.parse::<u32>().expect("a release begins with two numbers")).ge(version)
}

/// Panics unless mounts can be tested here.
#[track_caller]
pub fn require_fuse() {
    assert!(is_root(), "this test mounts and aborts connections, which needs root: run it as root");
    if let Err(error) = std::fs::File::options().read(true).write(true).open("/dev/fuse") {
        panic!(
            "this test needs FUSE, and /dev/fuse cannot be opened ({error}): load the module fuse, or give the container that device"
        );
    }
    assert!(control_files(), "this test needs the control files of FUSE: run `mount -t fusectl fusectl {CONNECTIONS}`");
}

fn is_root() -> bool {
    // SAFETY: geteuid has no preconditions and cannot fail.
    unsafe { libc::geteuid() == 0 }
}

/// Whether the FUSE control files are available. Mounts them if necessary.
fn control_files() -> bool {
    let mounted = || mounts().iter().any(|mount| mount.kind == "fusectl");
    if mounted() {
        return true;
    }
    // SAFETY: all strings are literals that end with a zero byte.
    unsafe {
        libc::mount(c"fusectl".as_ptr(), c"/sys/fs/fuse/connections".as_ptr(), c"fusectl".as_ptr(), 0, std::ptr::null());
    }
    mounted()
}

/// An entry of the kernel's table of mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mounted {
    pub connection: u64,
    pub point: PathBuf,
    pub kind: String,
}

/// All mounts in the kernel's table. Paths with octal escapes are not decoded; tests create none.
pub fn mounts() -> Vec<Mounted> {
    parse(&std::fs::read_to_string("/proc/self/mountinfo").expect("the kernel lists its mounts"))
}

fn parse(text: &str) -> Vec<Mounted> {
    let line = |line: &str| {
        let (front, back) = line.split_once(" - ")?;
        let fields: Vec<&str> = front.split(' ').collect();
        Some(Mounted {
            connection: fields.get(2)?.split_once(':')?.1.parse().ok()?,
            point: PathBuf::from(fields.get(4)?.replace("\\040", " ")),
            kind: back.split(' ').next()?.to_owned(),
        })
    };
    text.lines().filter_map(line).collect()
}

/// The mount of Farshore on a directory.
pub fn mounted_on(point: &Path) -> Option<Mounted> {
    mounts().into_iter().rfind(|mount| mount.point == point && mount.kind.starts_with("fuse"))
}

/// Unmounts a directory lazily, so that this succeeds even if the mount hangs.
pub fn detach(point: &Path) {
    use std::os::unix::ffi::OsStrExt;
    let target = std::ffi::CString::new(point.as_os_str().as_bytes()).expect("paths of tests have no zero byte");
    // SAFETY: the string lives until the call returns.
    unsafe { libc::umount2(target.as_ptr(), libc::MNT_DETACH | libc::UMOUNT_NOFOLLOW) };
}

/// Aborts a connection: every operation that waits for it fails.
pub fn abort(connection: u64) {
    if let Err(error) = std::fs::write(format!("{CONNECTIONS}/{connection}/abort"), "1") {
        eprintln!("connection {connection} could not be aborted: {error}");
    }
}

/// Aborts a connection after a deadline, unless the watchdog is dropped before.
#[derive(Debug)]
pub struct Watchdog {
    state: Arc<(Mutex<bool>, Condvar)>,
    fired: Arc<AtomicBool>,
}

impl Watchdog {
    pub fn over(connection: u64, deadline: Duration) -> Watchdog {
        let state = Arc::new((Mutex::new(false), Condvar::new()));
        let fired = Arc::new(AtomicBool::new(false));
        let (watched, bites) = (state.clone(), fired.clone());
        std::thread::spawn(move || {
            let (over, changed) = &*watched;
            let over = over.lock().expect("nobody panics with this lock");
            let (over, _) = changed.wait_timeout_while(over, deadline, |over| !*over).expect("nobody panics with this lock");
            if !*over {
                bites.store(true, Ordering::SeqCst);
                eprintln!("*** WATCHDOG: connection {connection} is aborted after {} s ***", deadline.as_secs());
                abort(connection);
            }
        });
        Watchdog { state, fired }
    }

    pub fn has_fired(&self) -> bool {
        self.fired.load(Ordering::SeqCst)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Ok(mut over) = self.state.0.lock() {
            *over = true;
        }
        self.state.1.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_read() {
        let text =
            "36 35 98:0 / /mnt rw master:1 - ext4 /dev/root rw\n75 30 0:57 / /tmp/x/m rw - fuse.farshore farshore:demo rw\nx\n";
        let expected = Mounted { connection: 57, point: "/tmp/x/m".into(), kind: "fuse.farshore".into() };
        assert_eq!(parse(text)[1], expected);
        assert_eq!(parse(text).len(), 2);
    }

    #[test]
    fn a_watchdog_that_is_dropped_in_time_does_not_bite() {
        let watchdog = Watchdog::over(u64::MAX, Duration::from_secs(3600));
        assert!(!watchdog.has_fired());
        let fired = watchdog.fired.clone();
        drop(watchdog);
        assert!(!fired.load(Ordering::SeqCst));
        let watchdog = Watchdog::over(u64::MAX, Duration::ZERO);
        crate::wait_for("the watchdog to bite", Duration::from_secs(10), || watchdog.has_fired().then_some(()));
    }
}
