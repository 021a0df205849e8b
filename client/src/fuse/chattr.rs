//! The ioctls of chattr(1) and lsattr(1), for the immutable and the append-only flag.
//!
//! Linux has two pairs of commands with different bits. It asks for the flags in the second form before it sets them in either.

use super::ROOT_UID;
use super::file::gone;
use super::shared::{Answer, Shared};
use farshore_types::{Ino, InodeFlags};
use fuser::{Errno, ReplyIoctl, Request};
use std::sync::Arc;

/// Linux's `struct fsxattr`: the flags, and then an extent size, a project and more, which a volume does not have.
type Fsxattr = [u32; 7];
const FSGETXATTR: u32 = libc::_IOR::<Fsxattr>(b'X' as u32, 31) as u32;
const FSSETXATTR: u32 = libc::_IOW::<Fsxattr>(b'X' as u32, 32) as u32;
const GETFLAGS: u32 = libc::_IOR::<libc::c_long>(b'f' as u32, 1) as u32;
const SETFLAGS: u32 = libc::_IOW::<libc::c_long>(b'f' as u32, 2) as u32;

/// Each flag with its bit in a command's argument.
type Bits = [(InodeFlags, u32); 2];
const OF_FLAGS: Bits = [(InodeFlags::IMMUTABLE, 0x10), (InodeFlags::APPEND_ONLY, 0x20)];
const OF_FSXATTR: Bits = [(InodeFlags::IMMUTABLE, 0x08), (InodeFlags::APPEND_ONLY, 0x10)];

pub(super) fn is_ours(command: u32) -> bool {
    [GETFLAGS, SETFLAGS, FSGETXATTR, FSSETXATTR].contains(&command)
}

fn to_bits(flags: InodeFlags, bits: Bits) -> u32 {
    bits.iter().filter(|(flag, _)| flags.has_any(*flag)).map(|(_, bit)| bit).sum()
}

/// The flags in the argument of a command; `None` if it asks for anything else.
fn from_argument(argument: &[u8], bits: Bits) -> Option<InodeFlags> {
    let (wanted, rest) = argument.split_first_chunk::<4>()?;
    let wanted = u32::from_ne_bytes(*wanted);
    let flags = bits.iter().filter(|(_, bit)| wanted & bit != 0).fold(InodeFlags::NONE, |all, (flag, _)| all.with(*flag));
    (to_bits(flags, bits) == wanted && (bits == OF_FLAGS || rest.iter().all(|byte| *byte == 0))).then_some(flags)
}

impl Shared {
    /// Answers a command for which [`is_ours`] holds. `room` is the length of the answer that the kernel expects.
    pub(super) fn chattr(
        self: &Arc<Self>,
        request: &Request,
        ino: Ino,
        command: u32,
        (data, room): (&[u8], u32),
        reply: ReplyIoctl,
    ) {
        let bits = if matches!(command, GETFLAGS | SETFLAGS) { OF_FLAGS } else { OF_FSXATTR };
        let sets = matches!(command, SETFLAGS | FSSETXATTR);
        let wanted = match sets.then(|| from_argument(data, bits)) {
            Some(None) => return reply.fail(Errno::ENOTSUP),
            wanted => wanted.flatten(),
        };
        let (shared, is_root) = (self.clone(), self.ids(request).0 == ROOT_UID);
        let work = async move {
            let present = shared.summary(ino).await?.flags.protections();
            let Some(wanted) = wanted else {
                let mut answer = to_bits(present, bits).to_ne_bytes().to_vec();
                answer.resize((room as usize).min(size_of::<Fsxattr>()), 0);
                return Ok(answer);
            };
            if is_root {
                shared.changed_aside(&shared.volume.set_flags(ino, wanted).await.map_err(gone)?).await;
            } else if wanted != present {
                return Err(Errno::EPERM);
            }
            Ok(Vec::new())
        };
        self.answer(request, reply, work, |reply, answer: Vec<u8>| reply.ioctl(0, &answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_flags_can_be_set() {
        let argument = |words: &[u32]| words.iter().flat_map(|word| word.to_ne_bytes()).collect::<Vec<u8>>();
        assert_eq!(from_argument(&argument(&[0x30]), OF_FLAGS), Some(InodeFlags::PROTECTIONS));
        assert_eq!(from_argument(&argument(&[0x10, 0, 0, 0]), OF_FSXATTR), Some(InodeFlags::APPEND_ONLY));
        assert_eq!(from_argument(&argument(&[0x50]), OF_FLAGS), None, "a volume has no flag against dumps");
        assert_eq!(from_argument(&argument(&[0, 0, 0, 7]), OF_FSXATTR), None, "a volume has no projects");
        assert_eq!(from_argument(&[1], OF_FLAGS), None);
    }
}
