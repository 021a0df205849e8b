//! The dumps of JuiceFS Community Edition, up to its version 1.4: both forms are read, and JSON is written.

mod binary;
mod entry;
mod escape;
mod json;
mod scan;
mod setting;
mod storage;
mod write;

pub(crate) use binary::{read_binary, settings_in_binary};
pub(crate) use json::{read_json, settings_in_json};
pub(crate) use setting::Setting;
pub(crate) use storage::Storage;
pub(crate) use write::Entries;

use crate::error::{Result, malformed};
use crate::node::Name;
use farshore_types::name::quoted;
use farshore_types::{Ino, LogTime};

/// The directory that has the hours of the trash. Their numbers follow it.
pub(crate) const TRASH: Ino = Ino(0x7FFF_FFFF_1000_0000);

/// The hour of a directory of the trash, whose name is such as `2026-11-20-14`, in UTC.
pub(crate) fn hour_named(name: &[u8]) -> Result<LogTime> {
    let parse = || {
        let (day, hour) = std::str::from_utf8(name).ok()?.rsplit_once('-')?;
        u64::try_from(format!("{day}T{hour}:00:00Z").parse::<jiff::Timestamp>().ok()?.as_microsecond()).ok()
    };
    parse().map(LogTime).ok_or_else(|| malformed(format!("the trash has {}, which is no hour", quoted(name))))
}

/// The name that an entry `PARENT-INODE-NAME` of the trash had. One that is named otherwise comes back in the root.
pub(crate) fn name_before_trash(listed: Vec<u8>) -> Name {
    let parse = || {
        let number = |digits: &[u8]| std::str::from_utf8(digits).ok()?.parse::<u64>().ok();
        let mut parts = listed.splitn(3, |byte| *byte == b'-');
        let (parent, _, name) = (number(parts.next()?)?, number(parts.next()?)?, parts.next()?);
        (!name.is_empty()).then(|| Name { parent: Ino(parent), name: name.to_vec() })
    };
    parse().unwrap_or(Name { parent: Ino::ROOT, name: listed })
}
