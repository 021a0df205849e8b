//! The audit log's records, as nodes keep them and `farshore audit --json` prints them.

use farshore_types::name::is_at_or_below;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The caller that an audit record attributes an action to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The kind of holder that its certificate names: `client`, `operator` or `node`.
    pub holder: String,
    /// The id of the token that it has shown. If access was denied, the id is unverified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Where its connection came from.
    pub address: IpAddr,
    /// The host and mount point that the caller reports.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub host: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub mount: String,
}

/// A requested action and its outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    /// `connect`, the name of an operator's call, or `create`, `mkdir`, `symlink`, `mknod`, `link`, `unlink`, `rmdir`, `rename`, `setattr`,
    /// `truncate` or `write`. With `audit.reads` also `open` and `list`.
    pub action: String,
    /// From the volume's root, as [`farshore_types::name::text`] writes it. An inode without a name is `inode N`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The new path of a rename or a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The arguments that matter, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Why it was refused or has failed; `None` if it was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl AuditEvent {
    /// Whether it concerns this path or one below it.
    pub fn is_below(&self, top: &str) -> bool {
        self.path.iter().chain(&self.to).any(|path| is_at_or_below(path.as_bytes(), top.as_bytes()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Microseconds since 1970, by the clock of the node that has answered.
    pub time_us: u64,
    #[serde(flatten)]
    pub actor: Actor,
    #[serde(flatten)]
    pub event: AuditEvent,
}

/// A position in one node's audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditCursor {
    /// The log file, identified by its start time. `offset` counts bytes in that file.
    pub file: u64,
    pub offset: u64,
}

/// Records of one node, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditPage {
    pub records: Vec<AuditRecord>,
    pub next: AuditCursor,
    /// Whether the log goes on at `next`, also if this page has no record that was asked for.
    pub more: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_record_has_a_golden_text_and_lies_below_whole_names_only() {
        let golden = r#"{"time_us":7,"holder":"client","token":"0a","address":"10.0.0.1","host":"h","action":"rename","path":"/a/b","to":"/c"}"#;
        let record: AuditRecord = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
        assert_eq!(
            ["/", "/a", "/a/", "/a/b", "/c", "/a/b/c", "/a/bb", "/cc"].map(|top| u8::from(record.event.is_below(top))),
            [1, 1, 1, 1, 1, 0, 0, 0]
        );
        farshore_mutate::each(golden.as_bytes(), |bytes| serde_json::from_slice::<AuditRecord>(bytes).is_ok());
    }
}
