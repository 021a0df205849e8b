//! The extended attributes of files on this machine, and which of them a copy takes along.

use farshore_types::Xattr;
use farshore_types::xattr::{ACCESS_ACL, MAX_XATTR_VALUE, Namespace};
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Whether a copy takes this attribute along. An SELinux label stays behind, because the policy of each machine assigns its own.
pub fn is_copied(name: &[u8]) -> bool {
    Namespace::of(name).is_ok() && name != b"security.selinux"
}

/// The bytes that `call` writes into a buffer. It gets the buffer and its length, and with the length 0 returns the length that it needs.
fn fetch(call: impl Fn(*mut u8, usize) -> isize) -> io::Result<Vec<u8>> {
    let length = |returned: isize| usize::try_from(returned).map_err(|_| io::Error::last_os_error());
    if length(call(std::ptr::null_mut(), 0))? == 0 {
        return Ok(Vec::new());
    }
    // No value and no list of names is longer, even if it has grown meanwhile.
    let mut bytes = vec![0; MAX_XATTR_VALUE];
    let written = length(call(bytes.as_mut_ptr(), bytes.len()))?;
    Ok(bytes[..written].to_vec())
}

fn value_of(path: &CStr, name: &[u8]) -> io::Result<Vec<u8>> {
    let name = CString::new(name)?;
    // SAFETY: both strings live until the call returns, and it writes at most `length` bytes.
    fetch(|to, length| unsafe { libc::lgetxattr(path.as_ptr(), name.as_ptr(), to.cast(), length) })
}

/// The attributes that a copy takes along, without following a symbolic link. A file system that has none is no error.
pub fn read(path: &Path) -> io::Result<Vec<Xattr>> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: the string lives until the call returns, and it writes at most `length` bytes.
    let names = match fetch(|to, length| unsafe { libc::llistxattr(path.as_ptr(), to.cast(), length) }) {
        Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => return Ok(Vec::new()),
        names => names?,
    };
    let copied = names.split(|byte| *byte == 0).filter(|name| is_copied(name));
    copied.map(|name| Ok(Xattr { name: name.to_vec(), value: value_of(&path, name)? })).collect()
}

fn says_none(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENODATA | libc::ENOTSUP))
}

/// Whether a file has an access ACL, or may have one that cannot be read.
pub fn has_acl(path: &Path) -> bool {
    let value = CString::new(path.as_os_str().as_bytes()).map_err(io::Error::from).and_then(|path| value_of(&path, ACCESS_ACL));
    !value.is_err_and(|error| says_none(&error))
}

/// Removes a file's access ACL, if it has one.
pub fn remove_acl(path: &Path) -> io::Result<()> {
    let (path, name) = (CString::new(path.as_os_str().as_bytes())?, CString::new(ACCESS_ACL)?);
    // SAFETY: both strings live until the call returns.
    if unsafe { libc::lremovexattr(path.as_ptr(), name.as_ptr()) } == 0 {
        return Ok(());
    }
    Some(io::Error::last_os_error()).filter(|error| !says_none(error)).map_or(Ok(()), Err)
}

/// Gives a file these attributes, as far as it can, and returns the first error. Other attributes stay.
pub fn write(path: &Path, xattrs: &[Xattr]) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let set = |Xattr { name, value }: &Xattr| {
        if value_of(&path, name).is_ok_and(|present| present == *value) {
            return Ok(());
        }
        let c_name = CString::new(name.as_slice())?;
        // SAFETY: the strings and the value live until the call returns.
        if unsafe { libc::lsetxattr(path.as_ptr(), c_name.as_ptr(), value.as_ptr().cast(), value.len(), 0) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        // The kind is left out: ENOSPC here means that one file has no room for the attribute, and not that the disk is full.
        Err(io::Error::other(format!("{}: {error}", farshore_types::name::quoted(name))))
    };
    // An access ACL may take away the permission that is needed to set the attributes in `user.`, whose names sort after it.
    let results: Vec<io::Result<()>> = xattrs.iter().rev().map(set).collect();
    results.into_iter().collect()
}
