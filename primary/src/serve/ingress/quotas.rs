//! Tells a client in words which quota lacks room, because an error's kind cannot.

use crate::node::Node;
use farshore_meta::QuotaRefusal;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::split_top;
use farshore_types::{ErrorKind, Grant, Query, QueryReply};

/// Each writer gets these words once a second, so a directory with a longer path has only its number.
const PATH_BYTES_MAX: usize = 4096;

/// A confined client learns nothing about the directories above its own. Any other adds a missing path itself, and finds its place by these words.
fn subject(kv: &dyn KvRead, target: QuotaTarget, grant: &Grant) -> Result<String, StorageError> {
    let QuotaTarget::Directory(ino) = target else { return Ok(target.to_string()) };
    if grant.is_confined() {
        let is_known = farshore_meta::is_within(kv, ino, grant.root)?;
        return Ok(if is_known { target.to_string() } else { "a directory further up".to_owned() });
    }
    let (zone, path) = (farshore_meta::header(kv)?.zone(), farshore_meta::path_of(kv, ino)?);
    let whole = path.filter(|path| path.len() <= PATH_BYTES_MAX && split_top(zone, path).is_none());
    Ok(whole.map_or_else(|| target.to_string(), |path| format!("{target} ({})", farshore_types::name::text(&path))))
}

/// Clients recognise the volume's quota by "quota of the volume".
fn full(subject: &str) -> String {
    format!("the quota of {subject} has too little room; see `farshore quota list`")
}

pub(super) fn of_refusal(node: &Node, kv: &dyn KvRead, refusal: &QuotaRefusal, grant: &Grant) -> Result<String, StorageError> {
    let subject = subject(kv, refusal.target, grant)?;
    if !refusal.has_given_up {
        return Ok(full(&subject));
    }
    let zone = node.observations.zones.debtor_of(refusal.target).map_or("another zone".to_owned(), |zone| format!("zone {zone}"));
    Ok(format!("{zone} has not given back its share of the quota of {subject}; see `farshore zone list`"))
}

/// Empty unless the result limits the length of a file.
pub(super) fn of_answer(
    kv: &dyn KvRead,
    query: &Query,
    result: &Result<QueryReply, ErrorKind>,
    grant: &Grant,
) -> Result<String, StorageError> {
    let target = match (query, result) {
        (Query::Usage { ino }, Ok(QueryReply::Usage(view))) if view.max_length.is_some() => {
            farshore_meta::tightest_quota(kv, *ino)?
        }
        _ => None,
    };
    target.map_or(Ok(String::new()), |target| Ok(full(&subject(kv, target, grant)?)))
}
