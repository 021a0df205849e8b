//! Finds, lists, creates, removes and renames names.

use crate::attributes::{Stat, checked_mode};
use crate::boundary::{Failure, fill, guard, not_null, store, string};
use crate::clients::on_volume;
use farshore_client::internal::paths::{self, PathError, Removal};
use farshore_types::{Ino, MAX_NAME, NewNode, RenameMode};
use std::ffi::c_char;

/// `farshore_entry`.
#[repr(C)]
pub struct Entry {
    stat: Stat,
    name: [u8; MAX_NAME + 1],
}

impl From<PathError> for Failure {
    fn from(error: PathError) -> Failure {
        let errno = match &error {
            PathError::Volume { source, .. } => source.errno(),
            PathError::TooManyLinks { .. } => libc::ELOOP,
            PathError::Root => libc::EINVAL,
        };
        Failure::new(errno, error.to_string())
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_lookup(client: i64, parent: u64, name: *const c_char, current: i32, stat: *mut Stat) -> i64 {
    guard(|| {
        let (parent, name) = (Ino::from_number(parent), unsafe { string(name) }?);
        let attr = on_volume(client, |volume| async move {
            Ok(if current == 0 { volume.lookup(parent, &name).await } else { volume.lookup_current(parent, &name).await }?)
        })?;
        unsafe { store(stat, Stat::from(&attr)) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_readdir(
    client: i64,
    inode: u64,
    after: *const c_char,
    entries: *mut Entry,
    count: u32,
    has_more: *mut i32,
) -> i64 {
    guard(|| {
        not_null(entries)?;
        let after = Some(unsafe { string(after) }?).filter(|after| !after.is_empty());
        let (page, more) =
            on_volume(client, |volume| async move { Ok(volume.readdir(Ino::from_number(inode), after, count).await?) })?;
        let filled = page.len().min(count as usize);
        for (at, found) in page[..filled].iter().enumerate() {
            let mut entry = Entry { stat: Stat::from(&found.attr), name: [0; _] };
            entry.name[..MAX_NAME][..found.name.len()].copy_from_slice(&found.name);
            unsafe { store(entries.add(at), entry) }?;
        }
        unsafe { store(has_more, i32::from(more || filled < page.len())) }?;
        Ok(filled as i64)
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_readlink(client: i64, inode: u64, buffer: *mut u8, capacity: u32) -> i64 {
    guard(|| {
        let target = on_volume(client, |volume| async move { Ok(volume.readlink(Ino::from_number(inode)).await?) })?;
        unsafe { fill(buffer, capacity, &target) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_mkdir(
    client: i64,
    parent: u64,
    name: *const c_char,
    mode: u32,
    uid: u32,
    gid: u32,
    stat: *mut Stat,
) -> i64 {
    guard(|| {
        not_null(stat)?;
        let (parent, name, mode) = (Ino::from_number(parent), unsafe { string(name) }?, checked_mode(mode.into())?);
        let attr =
            on_volume(client, |volume| async move { Ok(volume.make(parent, &name, NewNode::Directory, mode, uid, gid).await?) })?;
        unsafe { store(stat, Stat::from(&attr)) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_unlink(client: i64, parent: u64, name: *const c_char) -> i64 {
    guard(|| {
        let name = unsafe { string(name) }?;
        on_volume(client, |volume| async move { Ok(volume.unlink(Ino::from_number(parent), &name).await.map(|()| 0)?) })
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_rmdir(client: i64, parent: u64, name: *const c_char) -> i64 {
    guard(|| {
        let name = unsafe { string(name) }?;
        on_volume(client, |volume| async move { Ok(volume.rmdir(Ino::from_number(parent), &name).await.map(|()| 0)?) })
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_remove_tree(client: i64, path: *const c_char) -> i64 {
    guard(|| {
        let path = unsafe { string(path) }?;
        on_volume(client, |volume| async move {
            let mut first = None;
            let report = |removal| {
                if let Removal::Left(error) = removal {
                    first.get_or_insert(error);
                }
            };
            paths::remove(&volume, &path, true, report).await?;
            first.map_or(Ok(0), |error| Err(error.into()))
        })
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_rename(
    client: i64,
    parent: u64,
    name: *const c_char,
    new_parent: u64,
    new_name: *const c_char,
    replace: i32,
) -> i64 {
    guard(|| {
        let (name, new_name) = unsafe { (string(name)?, string(new_name)?) };
        let mode = if replace == 0 { RenameMode::NoReplace } else { RenameMode::Replace };
        on_volume(client, |volume| async move {
            volume.rename(Ino::from_number(parent), &name, Ino::from_number(new_parent), &new_name, mode).await?;
            Ok(0)
        })
    })
}
