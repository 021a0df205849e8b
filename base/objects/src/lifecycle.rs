//! What a service does with objects by itself: it deletes or archives them by rules, or keeps those that were removed. A volume loses the
//! blocks that such a rule touches, and pays for those that are kept.

/// What becomes of an object that is deleted or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldVersions {
    /// The service does not tell.
    Unknown,
    /// The bucket has no versioning, so the object is gone.
    Dropped,
    /// The bucket has versioning, and a rule removes old versions.
    Expire { days: u32 },
    /// The bucket has versioning, and no rule removes old versions.
    Kept,
    /// The bucket has versioning, and its rules cannot be read.
    KeptUnlessRule,
}

impl OldVersions {
    /// Whether the id of a new object's version, as a service reports it, shows versioning. With suspended versioning it is `null`.
    pub fn is_version(id: Option<&str>) -> bool {
        id.is_some_and(|id| !matches!(id, "" | "null"))
    }

    /// For a bucket with versioning, whose rules remove old versions after these numbers of days.
    pub fn expiring(days: impl IntoIterator<Item = i32>) -> OldVersions {
        days.into_iter().min().map_or(OldVersions::Kept, |days| OldVersions::Expire { days: days.unsigned_abs() })
    }
}

/// An enabled rule that deletes current objects, or moves them to where they cannot be read at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LifecycleRule {
    /// The service's name for the rule.
    pub id: String,
    /// The rule touches the names below the bucket's URL that begin with this. If it is empty, the rule touches all of them.
    pub prefix: String,
    /// The rule's effect, such as "deletes objects after 30 days".
    pub effect: String,
}

impl LifecycleRule {
    /// Errors use this text instead of an object's name.
    pub const SUBJECT: &str = "lifecycle rules";

    /// Translates a rule for the keys that begin with `prefix` to the names below `own`. `None` if it touches none of them.
    pub fn below(own: &str, id: &str, prefix: &str, effect: String) -> Option<LifecycleRule> {
        let prefix = prefix.strip_prefix(own).or(own.starts_with(prefix).then_some(""))?;
        Some(LifecycleRule { id: id.to_owned(), prefix: prefix.to_owned(), effect })
    }
}
