//! The calls about extended attributes and ACLs. They use only namespaces that tmpfs has in every version of Linux.

use super::{Side, c_path, done, random_path, stat_fields};
use crate::Random;
use farshore_types::{Acl, AclTag};
use std::ffi::CStr;
use std::io;
use std::path::PathBuf;

const PLAIN: [&CStr; 2] = [c"trusted.a", c"trusted.b"];
const ACLS: [&CStr; 2] = [c"system.posix_acl_access", c"system.posix_acl_default"];

#[derive(Clone, Debug)]
pub(super) struct Call {
    path: PathBuf,
    name: &'static CStr,
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    None,
    Set { value: Vec<u8>, flags: libc::c_int },
    Remove,
}

pub(super) fn random_call(random: &mut Random) -> Call {
    let (path, is_acl) = (random_path(random), random.below(2) == 0);
    let name = *random.pick(if is_acl { &ACLS } else { &PLAIN });
    let change = match random.below(6) {
        0 | 1 => Change::None,
        2 => Change::Remove,
        _ if is_acl => {
            let tags = [AclTag::Owner, AclTag::OwningGroup, AclTag::Other, AclTag::Mask, AclTag::User(1), AclTag::Group(2)];
            let count = 3 + random.below(4) as usize;
            let acl = Acl::new(tags[..count].iter().map(|tag| (*tag, random.below(8) as u16)));
            Change::Set { value: acl.expect("the mask comes before the named entries").to_bytes(), flags: 0 }
        }
        _ => {
            let length = random.below(40) as usize;
            Change::Set { value: random.bytes(length), flags: *random.pick(&[0, 0, libc::XATTR_CREATE, libc::XATTR_REPLACE]) }
        }
    };
    Call { path, name, change }
}

impl Side<'_> {
    /// Makes the change, and returns the inode's mode and attributes.
    pub(super) fn attempt_xattr(&self, Call { path, name, change }: &Call) -> io::Result<Vec<u8>> {
        let path = self.root.join(path);
        let at = c_path(&path);
        match change {
            Change::None => {}
            // SAFETY: the strings and the value live until the call returns.
            Change::Set { value, flags } => {
                done(unsafe { libc::setxattr(at.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), *flags) })?
            }
            // SAFETY: both strings live until the call returns.
            Change::Remove => done(unsafe { libc::removexattr(at.as_ptr(), name.as_ptr()) })?,
        }
        let value_of = |name: &&CStr| {
            let mut value = [0_u8; 256];
            // SAFETY: both strings live until the call returns, and it writes at most the buffer's length.
            let length = unsafe { libc::getxattr(at.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
            usize::try_from(length).map(|length| value[..length].to_vec()).map_err(|_| io::Error::last_os_error().raw_os_error())
        };
        let values: Vec<_> = PLAIN.iter().chain(&ACLS).map(value_of).collect();
        Ok(format!("{} {values:?}", stat_fields(&path.metadata()?)).into_bytes())
    }
}
