//! The system calls around a mount: mounting, unmounting, and what is mounted where.
//!
//! As root, the client calls mount(2) itself. fuser's own call drops the subtype. It also unmounts the directory when
//! its session ends, even if another mount is on it by then. Other users mount through fuser and `fusermount3`.

use super::flags::MountFlags;
use rustix::mount::{self, UnmountFlags};
use rustix::process::{getgid, getuid};
use std::ffi::{CString, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The device that connects a file system to the kernel.
pub(super) const DEVICE: &str = "/dev/fuse";
/// The helper program with which ordinary users mount.
pub(super) const HELPER: &str = "fusermount3";
/// Shown after `fuse.` as the type of the mount.
pub(super) const SUBTYPE: &str = "farshore";

/// Why a directory could not be unmounted.
#[derive(Debug, thiserror::Error)]
pub enum UnmountError {
    #[error("{dir} is not a mount point")]
    NotMounted { dir: PathBuf },
    #[error("{dir} is a mount of type {kind}, not one of Farshore; use umount(8)")]
    NotOurs { dir: PathBuf, kind: String },
    #[error(
        "{dir} is in use; close what is open below it (`fuser -vm {dir}` lists it), or unmount with --force, after which open files answer with an error"
    )]
    Busy { dir: PathBuf },
    #[error("{dir} can only be unmounted by root, or by the user who mounted it with fusermount3 (package fuse3): {source}")]
    Refused { dir: PathBuf, source: io::Error },
    #[error("{dir} cannot be unmounted: {source}")]
    Failed { dir: PathBuf, source: io::Error },
}

/// A line of mountinfo.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MountLine {
    /// Minor number of the device. It is also the number of the FUSE connection.
    pub device_minor: u64,
    /// The directory of the file system that shows at `point`. Only that of a bind mount is not `/`.
    pub root: PathBuf,
    pub point: PathBuf,
    pub kind: String,
    pub source: String,
    /// The user who has made a FUSE mount.
    pub owner: Option<u32>,
}

impl MountLine {
    /// All mounts in the mount namespace of this process, of any file system.
    pub fn all() -> io::Result<Vec<MountLine>> {
        Ok(parse_mountinfo(&std::fs::read("/proc/self/mountinfo")?))
    }

    pub(super) fn is_ours(&self) -> bool {
        self.kind.strip_prefix("fuse.") == Some(SUBTYPE)
    }

    /// The name of the volume, for a mount of Farshore.
    pub fn volume(&self) -> &str {
        volume_of(&self.source)
    }

    /// The device of a FUSE mount, as stat(2) names it. File systems without a disk have the major number 0.
    pub fn device(&self) -> u64 {
        libc::makedev(0, self.device_minor as libc::c_uint)
    }
}

/// A source is `farshore:VOLUME`, or as `/etc/fstab` has it: `VOLUME` or `farshore://NODES/VOLUME`.
fn volume_of(source: &str) -> &str {
    source.rsplit([':', '/']).next().unwrap_or(source)
}

/// The path at which the kernel lists a mount on `dir`. Does not access `dir` itself, since a dead mount on it does not answer.
pub fn mount_point(dir: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(dir)?;
    match (absolute.parent(), absolute.file_name()) {
        (Some(parent), Some(name)) => Ok(parent.canonicalize()?.join(name)),
        _ => absolute.canonicalize(),
    }
}

/// The uppermost mount on a directory, if there is one.
pub(super) fn mounted_on(point: &Path) -> io::Result<Option<MountLine>> {
    Ok(MountLine::all()?.into_iter().rfind(|line| line.point == point))
}

/// Whether Farshore is mounted on a directory. Reads the kernel's mount table, since the file system itself may not answer.
pub fn is_mounted(dir: &Path) -> bool {
    mount_on(dir).is_some()
}

/// The mount of Farshore on a directory, unless another mount hides it.
pub fn mount_on(dir: &Path) -> Option<MountLine> {
    mount_point(dir).and_then(|point| mounted_on(&point)).ok().flatten().filter(MountLine::is_ours)
}

/// All mounts of Farshore in the mount namespace of this process.
pub fn our_mounts() -> Vec<MountLine> {
    MountLine::all().unwrap_or_default().into_iter().filter(MountLine::is_ours).collect()
}

/// The mounts of the volume that this source names, each with its device as stat(2) names it.
pub fn mounts_of(fsname: &str) -> Vec<(PathBuf, u64)> {
    points_and_devices(our_mounts(), fsname)
}

/// Whether a mount of Farshore has this device, as stat(2) names it.
pub(super) fn is_our_device(device: u64) -> bool {
    our_mounts().iter().any(|line| line.device() == device)
}

fn points_and_devices(lines: Vec<MountLine>, fsname: &str) -> Vec<(PathBuf, u64)> {
    let ours = lines.iter().filter(|line| line.is_ours() && line.volume() == volume_of(fsname));
    ours.map(|line| (line.point.clone(), line.device())).collect()
}

/// Parses lines like `36 35 98:0 /root /mnt rw,noatime master:1 - ext3 /dev/root rw`, with octal escapes. Skips other lines.
fn parse_mountinfo(text: &[u8]) -> Vec<MountLine> {
    let line = |line: &[u8]| {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let dash = fields.iter().position(|field| *field == b"-")?;
        let device = std::str::from_utf8(fields.get(2)?).ok()?;
        let text = |field: &[u8]| String::from_utf8_lossy(&unescape(field)).into_owned();
        let path = |field: &[u8]| PathBuf::from(OsString::from_vec(unescape(field)));
        let options = fields.get(dash + 3).map(|field| text(field)).unwrap_or_default();
        Some(MountLine {
            device_minor: device.split_once(':')?.1.parse().ok()?,
            root: path(fields.get(3)?),
            point: path(fields.get(4)?),
            kind: text(fields.get(dash + 1)?),
            source: text(fields.get(dash + 2)?),
            owner: options.split(',').find_map(|option| option.strip_prefix("user_id=")?.parse().ok()),
        })
    };
    text.split(|byte| *byte == b'\n').filter_map(line).collect()
}

fn unescape(field: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, tail)) = rest.split_first() {
        let octal = (*first == b'\\').then(|| tail.get(..3)).flatten().and_then(|digits| {
            let text = std::str::from_utf8(digits).ok()?;
            u8::from_str_radix(text, 8).ok()
        });
        match octal {
            Some(byte) => {
                plain.push(byte);
                rest = &tail[3..];
            }
            None => {
                plain.push(*first);
                rest = tail;
            }
        }
    }
    plain
}

/// Mounts on `point` as root. Returns the descriptor of the FUSE connection.
pub(super) fn mount_as_root(point: &Path, source: &str, flags: MountFlags, allow_other: bool) -> io::Result<OwnedFd> {
    let device = File::options().read(true).write(true).open(DEVICE)?;
    let (uid, gid) = (getuid().as_raw(), getgid().as_raw());
    let mut options = format!("fd={},rootmode=40000,user_id={uid},group_id={gid},default_permissions", device.as_raw_fd());
    if allow_other {
        options.push_str(",allow_other");
    }
    mount::mount(source, point, format!("fuse.{SUBTYPE}"), bits(flags), &*CString::new(options)?)?;
    Ok(device.into())
}

fn bits(flags: MountFlags) -> mount::MountFlags {
    mount::MountFlags::from_bits_retain(flags.0 as u32)
}

/// Replaces the flags of the mount on `point`. Only root may.
pub fn remount(point: &Path, flags: MountFlags) -> io::Result<()> {
    Ok(mount::mount_remount(point, bits(flags), "")?)
}

/// Without `flags` it fails while a file below the mount is open.
pub(super) fn unmount_point(point: &Path, flags: UnmountFlags) -> io::Result<()> {
    Ok(mount::unmount(point, flags | UnmountFlags::NOFOLLOW)?)
}

/// Unmounts with the helper program, as ordinary users must.
pub(super) fn unmount_by_helper(point: &Path, lazy: bool) -> io::Result<()> {
    let mut command = Command::new(HELPER);
    command.arg("-u");
    if lazy {
        command.arg("-z");
    }
    let output = command.arg("--").arg(point).output()?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    if said.contains("busy") { Err(io::Error::from_raw_os_error(libc::EBUSY)) } else { Err(io::Error::other(said)) }
}

/// Sets the kernel's readahead, in KiB, for files of this mount that are opened from now on. Readahead requests get this long. Only root
/// may set it, and the FUSE handshake cannot raise it above the kernel's default.
pub(super) fn set_readahead(device_minor: u64, kib: u32) -> io::Result<()> {
    std::fs::write(format!("/sys/class/bdi/0:{device_minor}/read_ahead_kb"), kib.to_string())
}

/// Unmounts a mount of Farshore, whether its process is this one, another or dead. With `force`, also while files below
/// it are open.
pub fn unmount_dir(dir: &Path, force: bool) -> Result<(), UnmountError> {
    let failed = |source| UnmountError::Failed { dir: dir.to_owned(), source };
    let point = mount_point(dir).map_err(failed)?;
    let Some(line) = mounted_on(&point).map_err(failed)? else {
        return Err(UnmountError::NotMounted { dir: dir.to_owned() });
    };
    if !line.is_ours() {
        return Err(UnmountError::NotOurs { dir: dir.to_owned(), kind: line.kind });
    }
    match unmount(dir, &point, force) {
        // A mount whose process died has no data left to write. Only a busy mount is checked for that, because the check hangs on a mount
        // whose cluster does not answer.
        Err(UnmountError::Busy { .. }) if !force && is_dead(&point) => unmount(dir, &point, true),
        done => done,
    }
}

fn unmount(dir: &Path, point: &Path, lazy: bool) -> Result<(), UnmountError> {
    let is = |error: &io::Error, number| error.raw_os_error() == Some(number);
    let dir = || dir.to_owned();
    match unmount_point(point, if lazy { UnmountFlags::DETACH } else { UnmountFlags::empty() }) {
        Err(error) if is(&error, libc::EPERM) => match unmount_by_helper(point, lazy) {
            Err(error) if is(&error, libc::EBUSY) => Err(UnmountError::Busy { dir: dir() }),
            done => done.map_err(|source| UnmountError::Refused { dir: dir(), source }),
        },
        Err(error) if is(&error, libc::EBUSY) => Err(UnmountError::Busy { dir: dir() }),
        done => done.map_err(|source| UnmountError::Failed { dir: dir(), source }),
    }
}

/// Whether the process of the mount on a directory is gone.
pub fn is_dead(point: &Path) -> bool {
    matches!(std::fs::symlink_metadata(point), Err(error) if error.raw_os_error() == Some(libc::ENOTCONN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mountinfo_is_read_with_optional_fields_and_escapes() {
        let text = b"36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue\n\
            75 30 0:57 / /srv/a\\040b\\134c rw,nosuid shared:1 master:2 - fuse.farshore farshore:demo rw,user_id=0\n\
            garbage\n\
            76 30 x:y / /bad rw - ext4 a b\n";
        let lines = parse_mountinfo(text);
        assert_eq!(lines.len(), 2);
        let expected = MountLine {
            device_minor: 57,
            root: PathBuf::from("/"),
            point: PathBuf::from("/srv/a b\\c"),
            kind: "fuse.farshore".into(),
            source: "farshore:demo".into(),
            owner: Some(0),
        };
        assert_eq!(lines[1], expected);
        assert_eq!(points_and_devices(lines.clone(), "farshore:other"), []);
        assert_eq!(points_and_devices(lines, "farshore:demo"), [(expected.point, libc::makedev(0, 57))]);
        assert_eq!(["demo", "farshore:demo", "farshore://a:1,[::1]:2/demo"].map(volume_of), ["demo"; 3]);
    }

    #[test]
    fn a_directory_that_is_no_mount_is_said_to_be_none() {
        let dir = std::env::temp_dir();
        let inner = dir.join(format!("farshore-no-mount-{}", std::process::id()));
        std::fs::create_dir_all(&inner).unwrap();
        let error = unmount_dir(&inner, false).unwrap_err();
        assert!(matches!(error, UnmountError::NotMounted { .. }), "{error}");
        assert!(error.to_string().contains("is not a mount point"));
        std::fs::remove_dir(&inner).unwrap();
    }

    #[test]
    fn another_file_system_is_left_alone() {
        let error = unmount_dir(Path::new("/proc"), true).unwrap_err();
        assert!(matches!(&error, UnmountError::NotOurs { kind, .. } if kind == "proc"), "{error}");
    }
}
