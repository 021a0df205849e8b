//! The access ACLs of local files.

use farshore_types::xattr::{ACCESS_ACL, MAX_XATTR_VALUE};
use rustix::fs::{self, XattrFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;

/// The ACL that `get` writes into a buffer. With an empty buffer it returns the length.
pub(super) fn read(get: impl Fn(&[u8], &mut [u8]) -> rustix::io::Result<usize>) -> io::Result<Option<Vec<u8>>> {
    match get(ACCESS_ACL, &mut []) {
        Err(Errno::NODATA | Errno::NOTSUP) => return Ok(None),
        length => length?,
    };
    let mut acl = vec![0; MAX_XATTR_VALUE];
    let length = get(ACCESS_ACL, &mut acl)?;
    Ok(Some(acl[..length].to_vec()))
}

/// `None` removes the ACL that a new file has inherited from its directory.
pub(super) fn write(file: &File, acl: Option<&[u8]>) -> io::Result<()> {
    match acl {
        Some(acl) => Ok(fs::fsetxattr(file, ACCESS_ACL, acl, XattrFlags::empty())?),
        None => match fs::fremovexattr(file, ACCESS_ACL) {
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
            removed => Ok(removed?),
        },
    }
}
