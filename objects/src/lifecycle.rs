//! Rules by which a service deletes or archives objects by itself. A volume loses the blocks that such a rule touches.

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
