//! The users and groups of this host, as its name service knows them. Java has no call for that.

use crate::boundary::{Failure, Result, fill, guard, not_null, string};
use std::ffi::{c_char, c_int};
use std::mem::MaybeUninit;

/// Bounds of the buffer for one entry. That of a group has the names of all members.
const BUFFER_FIRST: usize = 4 << 10;
const BUFFER_MAX: usize = 64 << 20;

/// The form of getpwnam_r(3) and its three relatives.
type Lookup<Key, Entry> = unsafe extern "C" fn(Key, *mut Entry, *mut c_char, usize, *mut *mut Entry) -> c_int;

/// Looks an entry up, and reads it while its strings are valid.
unsafe fn find<Key: Copy, Entry, T>(lookup: Lookup<Key, Entry>, key: Key, read: impl FnOnce(&Entry) -> Result<T>) -> Result<T> {
    let mut buffer = vec![0; BUFFER_FIRST];
    loop {
        let (mut entry, mut found) = (MaybeUninit::uninit(), std::ptr::null_mut());
        // SAFETY: the key is a number or the caller's string, and the other arguments are valid for writing.
        match unsafe { lookup(key, entry.as_mut_ptr(), buffer.as_mut_ptr(), buffer.len(), &mut found) } {
            libc::ERANGE if buffer.len() < BUFFER_MAX => buffer.resize(4 * buffer.len(), 0),
            // SAFETY: a result that is not null points to the entry, which the call has filled in.
            0 if !found.is_null() => return read(unsafe { &*found }),
            0 | libc::ENOENT | libc::ESRCH => return Err(Failure::new(libc::ENOENT, "this host has no such account")),
            errno => {
                let why = std::io::Error::from_raw_os_error(errno);
                return Err(Failure::new(libc::EIO, format!("this host's name service has failed: {why}")));
            }
        }
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_account_id(is_group: i32, name: *const c_char) -> i64 {
    guard(|| {
        not_null(name)?;
        match is_group {
            0 => unsafe { find(libc::getpwnam_r, name, |user| Ok(user.pw_uid.into())) },
            _ => unsafe { find(libc::getgrnam_r, name, |group| Ok(group.gr_gid.into())) },
        }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_account_name(is_group: i32, id: u32, buffer: *mut u8, capacity: u32) -> i64 {
    guard(|| {
        let name = match is_group {
            0 => unsafe { find(libc::getpwuid_r, id, |user| string(user.pw_name)) },
            _ => unsafe { find(libc::getgrgid_r, id, |group| string(group.gr_name)) },
        }?;
        unsafe { fill(buffer, capacity, &name) }
    })
}
