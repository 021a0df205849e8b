//! Parses a volume's `backup` and `audit` settings.

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{Keys, Section};
use crate::ByteCount;
use std::fmt;
use std::time::Duration;

const BACKUP: Keys = Keys { known: &["every", "keep", "to"] };
const AUDIT: Keys = Keys { known: &["keep", "limit", "reads"] };
const SHORTEST: Duration = Duration::from_secs(1);
const AUDIT_LIMIT: ByteCount = ByteCount(1 << 30);
const AUDIT_LIMIT_MIN: ByteCount = ByteCount(1 << 20);

/// Copies of the metadata in buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSpec {
    /// Interval between two checkpoints. The log between them is copied all the time.
    pub every: Duration,
    /// How far back a restore can go. No block of that time is deleted.
    pub keep: Duration,
    /// The regions whose buckets get a backup each: at least one, none twice.
    pub to: Vec<String>,
}

/// What the audit log records, and for how long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct AuditSpec {
    pub keep: Duration,
    /// Most bytes on each node. Beyond it the oldest records go, even if they are younger than `keep`.
    pub limit: ByteCount,
    /// Whether opens and listings are recorded too.
    pub reads: bool,
}

/// Nodes report a digest of this text, which must equal that of an earlier release for the same settings. So it omits `reads = false`.
impl fmt::Debug for AuditSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("AuditSpec");
        text.field("keep", &self.keep).field("limit", &self.limit);
        if self.reads {
            text.field("reads", &self.reads);
        }
        text.finish()
    }
}

pub(super) fn backup(volume: &Section) -> Result<Option<BackupSpec>, TopologyError> {
    let Some(section) = volume.section("backup", &BACKUP)? else { return Ok(None) };
    let (every, keep) = (time(&section, "every")?, time(&section, "keep")?);
    let names = section.array("to")?.ok_or_else(|| section.missing("to"))?;
    let to: Vec<String> = names.iter().filter_map(|name| Some(name.as_str()?.to_owned())).collect();
    if to.is_empty() || to.len() < names.len() || (1..to.len()).any(|at| to[..at].contains(&to[at])) {
        return Err(section.error(Kind::BadValue, "to", "must name regions, each once", "write for example [\"eu-west\"]"));
    }
    Ok(Some(BackupSpec { every, keep, to }))
}

pub(super) fn audit(volume: &Section) -> Result<Option<AuditSpec>, TopologyError> {
    let Some(section) = volume.section("audit", &AUDIT)? else { return Ok(None) };
    let limit = section.size("limit")?.unwrap_or(AUDIT_LIMIT);
    if limit.0 < AUDIT_LIMIT_MIN.0 {
        return Err(section.error(Kind::BadValue, "limit", "is below 1MiB", "write 1MiB or more; 1GiB is usual"));
    }
    Ok(Some(AuditSpec { keep: time(&section, "keep")?, limit, reads: section.boolean("reads")?.unwrap_or(false) }))
}

fn time(section: &Section, key: &str) -> Result<Duration, TopologyError> {
    let time = section.duration(key)?.ok_or_else(|| section.missing(key))?;
    if time < SHORTEST { Err(section.error(Kind::BadValue, key, "is below 1s", "write for example 1h or 14d")) } else { Ok(time) }
}

#[cfg(test)]
mod tests {
    use crate::topology::Topology;

    const WORLD: &str = "format = 1\nname = \"w\"\n[region.r]\nnodes = [{ name = \"n\", listen = \"127.0.0.1:1\" }]\n\
                         bucket = { url = \"file:///b\" }\n[volume.v]\ninitial_primary = \"r\"\n\
                         backup = { every = \"1h\", keep = \"14d\", to = [\"r\"] }\naudit = { keep = \"30d\" }\n";

    #[test]
    fn backup_and_audit_are_read_and_each_mistake_is_named_by_its_key() {
        let volume = Topology::parse(WORLD, "t").unwrap().volumes()[0].clone();
        let (backup, audit) = (volume.backup.unwrap(), volume.audit.unwrap());
        assert_eq!((backup.every.as_secs(), backup.keep.as_secs(), backup.to), (3600, 14 * 86_400, vec!["r".to_owned()]));
        assert_eq!((audit.keep.as_secs(), audit.limit.0), (30 * 86_400, 1 << 30));
        assert!(
            !audit.reads && !format!("{audit:?}").contains("reads"),
            "the digest of the settings is that of earlier releases"
        );
        let reads = Topology::parse(&WORLD.replace("\"30d\"", "\"30d\", reads = true"), "t").unwrap().volumes()[0].audit;
        assert!(format!("{reads:?}").contains("reads: true"), "{reads:?}");
        for (right, wrong, key) in [
            ("[\"r\"]", "[\"x\"]", "backup.to"),
            ("[\"r\"]", "[\"r\", \"r\"]", "backup.to"),
            ("[\"r\"]", "[]", "backup.to"),
            ("\"1h\"", "\"1ms\"", "backup.every"),
            ("keep = \"30d\"", "", "audit.keep"),
            ("\"30d\"", "\"30d\", limit = \"1KiB\"", "audit.limit"),
        ] {
            let error = Topology::parse(&WORLD.replace(right, wrong), "t").unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }

    #[test]
    fn no_mutation_of_a_topology_panics() {
        farshore_mutate::each(WORLD.as_bytes(), |bytes| {
            std::str::from_utf8(bytes).is_ok_and(|text| Topology::parse(text, "t").is_ok())
        });
    }
}
