//! Changes a file that somebody else has made, and leaves it to the same users (law 36).

use std::ffi::{CStr, CString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

const ACCESS_ACL: &CStr = c"system.posix_acl_access";
/// Linux's limit for the value of an extended attribute.
const ACL_BYTES_MAX: usize = 64 << 10;

/// As [`write_durably`](crate::write_durably), but a file that exists keeps its owner, its group, its mode and its ACL, and a symbolic link
/// to it stays one. If this process may not give the file its group, only the owner keeps any access.
pub fn rewrite_durably(path: &Path, bytes: &[u8], mode_if_new: u32) -> io::Result<()> {
    let path = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return crate::write_durably(path, bytes, mode_if_new),
        found => found?,
    };
    let (old, acl) = (fs::metadata(&path)?, acl_of(&path)?);
    let take_access = |file: &File| {
        if fchown(file, Some(old.uid()), Some(old.gid())).or_else(|_| fchown(file, None, Some(old.gid()))).is_err() {
            return Ok(());
        }
        set_acl(file, acl.as_deref())?;
        file.set_permissions(Permissions::from_mode(old.mode() & 0o777))
    };
    crate::replace(&path, bytes, 0o600, take_access, || Ok(()))
}

/// `None` if the call has failed because there is no ACL, or because the file system has none.
fn unless_absent(outcome: isize) -> io::Result<Option<usize>> {
    let error = io::Error::last_os_error();
    match usize::try_from(outcome) {
        Err(_) if !matches!(error.raw_os_error(), Some(libc::ENODATA | libc::EOPNOTSUPP)) => Err(error),
        length => Ok(length.ok()),
    }
}

fn acl_of(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let (path, mut acl) = (CString::new(path.as_os_str().as_encoded_bytes())?, vec![0; ACL_BYTES_MAX]);
    // SAFETY: both names end in a zero, and the buffer has the given length.
    let length =
        unless_absent(unsafe { libc::getxattr(path.as_ptr(), ACCESS_ACL.as_ptr(), acl.as_mut_ptr().cast(), acl.len()) })?;
    Ok(length.map(|length| acl[..length].to_vec()))
}

/// Without an ACL, it removes the one that the file has inherited from its directory.
fn set_acl(file: &File, acl: Option<&[u8]>) -> io::Result<()> {
    let outcome = match acl {
        // SAFETY: the name ends in a zero, and the value has the given length.
        Some(acl) => unsafe { libc::fsetxattr(file.as_raw_fd(), ACCESS_ACL.as_ptr(), acl.as_ptr().cast(), acl.len(), 0) },
        // SAFETY: the name ends in a zero.
        None => unsafe { libc::fremovexattr(file.as_raw_fd(), ACCESS_ACL.as_ptr()) },
    };
    unless_absent(outcome as isize).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_36_a_rewritten_file_keeps_its_mode_its_acl_and_its_link() {
        let directory = tempfile::tempdir().unwrap();
        let [file, link] = ["file", "link"].map(|name| directory.path().join(name));
        rewrite_durably(&file, b"new", 0o600).and_then(|()| std::os::unix::fs::symlink(&file, &link)).unwrap();
        let rewritten = || {
            rewrite_durably(&link, b"again", 0o644).unwrap();
            assert_eq!((fs::read(&file).unwrap(), link.is_symlink()), (b"again".to_vec(), true));
            (file.metadata().unwrap().mode() & 0o777, acl_of(&file).unwrap())
        };
        assert_eq!(rewritten(), (0o600, None));
        // user::rw-, user:7:r--, group::---, mask::r--, other::---
        let entries = [(1, 6, u32::MAX), (2, 4, 7), (4, 0, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
        let words = entries.into_iter().flat_map(|(tag, allowed, id): (u32, u32, u32)| [allowed << 16 | tag, id]);
        let acl: Vec<u8> = [2].into_iter().chain(words).flat_map(u32::to_le_bytes).collect();
        set_acl(&File::open(&file).unwrap(), Some(&acl)).unwrap();
        assert_eq!(rewritten(), (0o640, Some(acl)));
    }
}
