//! What a service does with objects by itself: it deletes or archives them by rules, or keeps those that were removed. A volume loses the
//! blocks that such a rule touches, and pays for those that are kept.

/// What keeps an object, or its price, after it was deleted or replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retention {
    pub versions: OldVersions,
    pub holds: Vec<Hold>,
}

impl From<OldVersions> for Retention {
    fn from(versions: OldVersions) -> Retention {
        Retention { versions, holds: Vec::new() }
    }
}

/// A setting besides versioning by which a removed object stays or costs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The service destroys no new object for so many days; `None` if it does not tell how long. `setting` is its name for that.
    Locked { setting: &'static str, days: Option<u32> },
    /// A deleted object can be brought back, and is billed, for so many days.
    SoftDelete { days: u32 },
    /// New objects get a class in which each is billed for at least so many days.
    LeastDuration { class: String, days: u32 },
    /// The credentials may not read this setting, or the service has not answered. `right` is what they need.
    Unread { setting: &'static str, right: &'static str },
}

impl Hold {
    /// The least duration of a class, if it is among a service's `classes`, each of which comes with its days.
    pub fn of_class(class: &str, classes: &[(&str, u32)]) -> Option<Hold> {
        let (_, days) = classes.iter().find(|(name, _)| name.eq_ignore_ascii_case(class))?;
        Some(Hold::LeastDuration { class: class.to_owned(), days: *days })
    }
}

/// Whether the service keeps the old version of an object that is deleted or replaced.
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
