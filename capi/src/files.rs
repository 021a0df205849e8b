//! Opens, reads, writes and closes files.

use crate::attributes::{Stat, checked_mode};
use crate::boundary::{Failure, Result, bytes, fill, guard, not_null, run, store, string};
use crate::clients::on_volume;
use crate::table::Table;
use bytes::Bytes;
use farshore_client::internal::{FileHandle, OpenFlags};
use farshore_client::{READ_MAX, Volume};
use farshore_types::Ino;
use std::ffi::c_char;
use std::sync::Arc;

const READ: i32 = 0;
const WRITE: i32 = 1;
const APPEND: i32 = 2;

static FILES: Table<File> = Table::new("file");

#[derive(Clone)]
pub struct File {
    volume: Arc<Volume>,
    handle: FileHandle,
}

/// Takes the open files of a client that ends.
pub fn take_all_of(volume: &Arc<Volume>) -> Vec<File> {
    FILES.remove_all(|file| Arc::ptr_eq(&file.volume, volume))
}

fn flags_of(access: i32) -> Result<OpenFlags> {
    if !(READ..=APPEND).contains(&access) {
        return Err(Failure::invalid("the access must be FARSHORE_READ, FARSHORE_WRITE or FARSHORE_APPEND"));
    }
    Ok(OpenFlags { read: access == READ, write: access != READ, append: access == APPEND, ..OpenFlags::default() })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_create(client: i64, parent: u64, name: *const c_char, mode: u32, uid: u32, gid: u32) -> i64 {
    guard(|| {
        let (name, mode, flags) = (unsafe { string(name) }?, checked_mode(mode.into())?, flags_of(WRITE)?);
        on_volume(client, |volume| async move {
            let (handle, _) = volume.create(Ino::from_number(parent), &name, mode, (uid, gid), flags).await?;
            Ok(FILES.insert(File { volume, handle }))
        })
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_open(client: i64, inode: u64, access: i32, stat: *mut Stat) -> i64 {
    guard(|| {
        not_null(stat)?;
        let flags = flags_of(access)?;
        let (file, attr) = on_volume(client, |volume| async move {
            let (handle, attr) = volume.open(Ino::from_number(inode), flags).await?;
            Ok((File { volume, handle }, attr))
        })?;
        unsafe { store(stat, Stat::from(&attr)) }?;
        Ok(FILES.insert(file))
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_read(file: i64, offset: u64, buffer: *mut u8, length: u32) -> i64 {
    guard(|| {
        let File { volume, handle } = FILES.get(file)?;
        let data = run(async move { Ok(volume.read(&handle, offset, length).await?) })?;
        unsafe { fill(buffer, length, &data) }
    })
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn farshore_write(file: i64, offset: u64, data: *const u8, length: u32) -> i64 {
    guard(|| {
        let (File { volume, handle }, data) = (FILES.get(file)?, Bytes::from(unsafe { bytes(data, length) }?));
        run(async move { Ok(volume.write(&handle, offset, data).await? as i64) })
    })
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_copy(source: i64, length: u64, target: i64, offset: u64) -> i64 {
    guard(|| {
        let (source, target) = (FILES.get(source)?, FILES.get(target)?);
        if !Arc::ptr_eq(&source.volume, &target.volume) {
            return Err(Failure::new(libc::EXDEV, "the files belong to different clients"));
        }
        run(async move { copy(&target.volume, (&source.handle, length), (&target.handle, offset)).await })
    })
}

async fn copy(volume: &Volume, (source, length): (&FileHandle, u64), (target, offset): (&FileHandle, u64)) -> Result<i64> {
    let (mut done, mut may_share) = (0, true);
    while done < length {
        let (to, left) = (offset + done, length - done);
        let shared = if may_share { volume.share_range((source, done), (target, to), left).await? } else { None };
        may_share = shared.is_some();
        let bytes = match shared {
            Some(bytes) => bytes,
            None => {
                let data = volume.read(source, done, left.min(READ_MAX.into()) as u32).await?;
                volume.write_at(target, to, data).await? as u64
            }
        };
        if bytes == 0 {
            return Err(Failure::invalid(format!("the source ends after {done} of {length} bytes")));
        }
        done += bytes;
    }
    Ok(0)
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_fsync(file: i64) -> i64 {
    guard(|| {
        let File { volume, handle } = FILES.get(file)?;
        run(async move { Ok(volume.fsync(&handle).await.map(|()| 0)?) })
    })
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_close(file: i64) -> i64 {
    guard(|| {
        let File { volume, handle } = FILES.remove(file)?;
        run(async move {
            // A reader must not take the error that a writer of the same file has yet to hear.
            if handle.flags().write {
                volume.release(handle).await?
            } else {
                volume.release_unheard(handle).await?
            }
            Ok(0)
        })
    })
}
