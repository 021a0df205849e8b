//! The least that FUSE costs: a file system that shows a copy of a tree from memory, and can only be read and removed.
//!
//! The kernel treats it as it treats a mount of Farshore: it checks permissions, keeps names for the same time, and keeps pages.

use crate::error::BenchError;
use farshore_client::internal::ATTRIBUTE_TTL;
use farshore_types::Locked;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, MountOption,
    OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, Request,
};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::UNIX_EPOCH;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The directory to copy into memory
    source: PathBuf,
    mountpoint: PathBuf,
}

struct Node {
    attr: FileAttr,
    content: Vec<u8>,
    /// Numbers ascend with the names, so they serve as positions of a listing.
    names: Mutex<BTreeMap<OsString, INodeNo>>,
}

/// The nodes by their numbers, from 1.
#[derive(Default)]
struct Floor(Vec<Node>);

/// Serves until the file system is unmounted.
pub fn run(args: &Args) -> Result<(), BenchError> {
    let (mut floor, mut config) = (Floor::default(), Config::default());
    floor.add(&args.source).map_err(|error| BenchError::new(format!("read {}", args.source.display()), error))?;
    config.mount_options = vec![MountOption::DefaultPermissions, MountOption::NoAtime];
    fuser::mount(floor, &args.mountpoint, &config).map_err(|error| BenchError::new("mount", error))
}

impl Floor {
    fn add(&mut self, path: &Path) -> io::Result<INodeNo> {
        let (kind, content) =
            if path.is_dir() { (FileType::Directory, Vec::new()) } else { (FileType::RegularFile, std::fs::read(path)?) };
        let (ino, size, [atime, mtime, ctime, crtime]) =
            (INodeNo(self.0.len() as u64 + 1), content.len() as u64, [UNIX_EPOCH; 4]);
        let (blocks, perm, nlink, [uid, gid, rdev, blksize, flags]) = (0, 0o755, 1, [0; 5]);
        let attr = FileAttr { ino, size, blocks, atime, mtime, ctime, crtime, kind, perm, nlink, uid, gid, rdev, blksize, flags };
        self.0.push(Node { attr, content, names: Mutex::default() });
        if kind == FileType::Directory {
            let mut names = std::fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
            names.sort();
            for name in names {
                let child = self.add(&path.join(&name))?;
                self.node(ino).names.locked().insert(name, child);
            }
        }
        Ok(ino)
    }

    fn node(&self, ino: INodeNo) -> &Node {
        &self.0[ino.0 as usize - 1]
    }
}

impl Filesystem for Floor {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.node(parent).names.locked().get(name) {
            Some(ino) => reply.entry(&ATTRIBUTE_TTL, &self.node(*ino).attr, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&ATTRIBUTE_TTL, &self.node(ino).attr);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let rest = self.node(ino).content.get(offset as usize..).unwrap_or_default();
        reply.data(&rest[..rest.len().min(size as usize)]);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        for (name, child) in self.node(ino).names.locked().iter().filter(|(_, child)| child.0 > offset) {
            if reply.add(*child, child.0, self.node(*child).attr.kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.node(parent).names.locked().remove(name);
        reply.ok();
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.unlink(request, parent, name, reply);
    }
}
