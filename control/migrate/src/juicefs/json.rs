//! Reads a JSON dump of JuiceFS as a stream. A key that is unknown here is refused, because it may change what the files mean.

use super::TRASH;
use super::entry::{Attr, Chunk, Kind, Quota, Rule, Xattr};
use super::escape::unescape;
use super::scan::Scanner;
use super::setting::{Setting, add_quota};
use crate::error::Result;
use crate::tree::{Row, Rows};
use farshore_control::Error;
use farshore_types::Ino;
use farshore_types::load::Record;
use farshore_types::quota::QuotaTarget;
use farshore_types::xattr::{ACCESS_ACL, DEFAULT_ACL};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::io::BufRead;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Counters {
    next_inodes: u64,
    next_chunk: u64,
}

fn unknown(key: &str) -> Error {
    Error::refused(format!("the dump has the key {key:?}, which is unknown here"), "use a newer Farshore, or an older JuiceFS")
}

pub(crate) fn read_json(input: impl BufRead, rows: &mut Rows) -> Result<Setting> {
    let (mut json, mut setting, mut counters) = (Scanner::new(input), None, None::<Counters>);
    json.enter(b'{')?;
    while let Some(key) = json.key()? {
        match key.as_str() {
            "Setting" => setting = Some(json.value::<Setting>()?.accepted(rows)?),
            "Counters" => counters = json.value()?,
            "Quotas" => read_quotas(&mut json, rows, |ino| QuotaTarget::Directory(Ino(ino)))?,
            "UserQuotas" => read_quotas(&mut json, rows, QuotaTarget::User)?,
            "GroupQuotas" => read_quotas(&mut json, rows, QuotaTarget::Group)?,
            "FSTree" => read_tree(&mut json, rows, Ino::ROOT)?,
            "Trash" => read_tree(&mut json, rows, TRASH)?,
            // Files that were removed for good, and a record of past changes.
            "Sustained" | "DelFiles" | "ChangeLog" => json.skip()?,
            other => return Err(unknown(other)),
        }
    }
    json.peek()?;
    let (setting, counters) = setting.zip(counters).ok_or_else(|| json.fault("`Setting` or `Counters` is missing"))?;
    Ok(setting.with_counters(counters.next_inodes, counters.next_chunk))
}

/// Reads only as far as the settings, which JuiceFS writes first.
pub(crate) fn settings_in_json(input: impl BufRead) -> Result<serde_json::Value> {
    let mut json = Scanner::new(input);
    json.enter(b'{')?;
    while let Some(key) = json.key()? {
        if key == "Setting" {
            return json.value();
        }
        json.skip()?;
    }
    Err(json.fault("`Setting` is missing"))
}

fn read_quotas<K: DeserializeOwned + Ord>(
    json: &mut Scanner<impl BufRead>,
    rows: &mut Rows,
    target: fn(K) -> QuotaTarget,
) -> Result<()> {
    for (id, quota) in json.value::<Option<BTreeMap<K, Quota>>>()?.into_iter().flatten() {
        add_quota(rows, target(id), quota.max_space.into(), quota.max_inodes.into());
    }
    Ok(())
}

fn read_tree(json: &mut Scanner<impl BufRead>, rows: &mut Rows, top: Ino) -> Result<()> {
    if !json.enter(b'{')? {
        return Ok(());
    }
    let attr = read_attr(json, rows)?;
    if attr.inode != top.0 {
        // After an adoption, the blocks of all other files would count as garbage.
        return Err(Error::refused("the dump has only a subdirectory", "dump the whole volume, without --subdir"));
    }
    // The entries that are open, each with whether the scanner is among its own entries.
    let mut open = vec![(attr, false)];
    while let Some((attr, is_listing)) = open.last_mut() {
        let ino = Ino(attr.inode);
        match (json.key()?, *is_listing) {
            (None, true) => *is_listing = false,
            (None, false) => drop(open.pop()),
            (Some(name), true) => {
                json.enter(b'{')?;
                let attr = read_attr(json, rows)?;
                rows.name(Ino(attr.inode), (ino, unescape(name)), attr.kind == Kind::Directory)?;
                open.push((attr, false));
            }
            (Some(key), false) if key == "entries" && attr.kind == Kind::Directory => *is_listing = json.enter(b'{')?,
            (Some(key), false) => read_part(json, rows, ino, &key)?,
        }
    }
    Ok(())
}

fn read_attr(json: &mut Scanner<impl BufRead>, rows: &mut Rows) -> Result<Attr> {
    if json.key()?.as_deref() != Some("attr") {
        return Err(json.fault("an entry does not begin with `attr`"));
    }
    let attr: Attr = json.value()?;
    rows.push(Ino(attr.inode), &Row::Entry)?;
    attr.add_to(rows).map(|()| attr)
}

fn read_part(json: &mut Scanner<impl BufRead>, rows: &mut Rows, ino: Ino, key: &str) -> Result<()> {
    let mut add =
        |name: &[u8], value| rows.record(Record::Xattr { ino, xattr: farshore_types::Xattr { name: name.to_vec(), value } });
    match key {
        "xattrs" => {
            let mut xattrs = json.value::<Option<Vec<Xattr>>>()?.into_iter().flatten();
            xattrs.try_for_each(|xattr| add(xattr.name.as_bytes(), unescape(xattr.value)))
        }
        "posix_acl_access" | "posix_acl_default" => {
            let value = json.value::<Option<Rule>>()?.and_then(|rule| rule.value());
            value.map_or(Ok(()), |value| add(if key == "posix_acl_access" { ACCESS_ACL } else { DEFAULT_ACL }, value))
        }
        "symlink" => rows.push(ino, &Row::Target(unescape(json.value()?))),
        "chunks" => {
            let is_list = json.enter(b'[')?;
            while is_list && json.has_more(b']')? {
                json.value::<Chunk>()?.add_to(ino, rows)?;
            }
            Ok(())
        }
        "entries" => Err(json.fault(format!("inode {ino} has entries, and is no directory"))),
        other => Err(unknown(other)),
    }
}
