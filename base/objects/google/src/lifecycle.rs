//! Finds the lifecycle rules that delete live objects. All of Google's classes can be read at once, so a change of class does no harm.
//! Also finds the settings by which removed objects stay or cost.

use farshore_objects::{Hold, LifecycleRule, OldVersions};
use google_cloud_storage::model::Bucket;
use google_cloud_storage::model::bucket::Lifecycle;
use google_cloud_storage::model::bucket::lifecycle::rule::Condition;

/// The classes in which Google bills each object for at least so many days.
const LEAST_DAYS: [(&str, u32); 3] = [("NEARLINE", 30), ("COLDLINE", 90), ("ARCHIVE", 365)];

/// `class` is the one that the URL gives new objects. Autoclass overrides it, and has no least duration.
pub(crate) fn holds(bucket: &Bucket, class: Option<&str>) -> Vec<Hold> {
    let days = |seconds: i64| u32::try_from(seconds.unsigned_abs().div_ceil(86_400)).ok().filter(|days| *days > 0);
    let retained = bucket.retention_policy.as_ref().and_then(|policy| days(policy.retention_duration.as_ref()?.seconds()));
    let soft = bucket.soft_delete_policy.as_ref().and_then(|policy| days(policy.retention_duration.as_ref()?.seconds()));
    let is_automatic = bucket.autoclass.as_ref().is_some_and(|autoclass| autoclass.enabled);
    let all = [
        retained.map(|days| Hold::Locked { setting: "retention policy", days: Some(days) }),
        bucket.default_event_based_hold.then_some(Hold::Locked { setting: "default event-based hold", days: None }),
        soft.map(|days| Hold::SoftDelete { days }),
        Hold::of_class(class.unwrap_or(&bucket.storage_class), &LEAST_DAYS).filter(|_| !is_automatic),
    ];
    all.into_iter().flatten().collect()
}

/// The rules that touch the keys below `own`. Google's rules have no names, so each is called by its position.
pub(crate) fn harmful(lifecycle: Lifecycle, own: &str) -> Vec<LifecycleRule> {
    let mut found = Vec::new();
    for (rule, position) in lifecycle.rule.into_iter().zip(1..) {
        let when = rule.condition.unwrap_or_default();
        if rule.action.is_none_or(|action| action.r#type != "Delete") || spares_ours(&when) {
            continue;
        }
        let prefixes = if when.matches_prefix.is_empty() { &[String::new()][..] } else { &when.matches_prefix };
        found.extend(
            prefixes.iter().filter_map(|prefix| LifecycleRule::below(own, &format!("#{position}"), prefix, effect(&when))),
        );
    }
    found
}

/// What the rules of a bucket with versioning do to the old versions of all keys that begin with `directory`.
pub(crate) fn old_versions(lifecycle: Lifecycle, directory: &str) -> OldVersions {
    let deleting = lifecycle.rule.into_iter().filter(|rule| rule.action.as_ref().is_some_and(|action| action.r#type == "Delete"));
    let covers = |when: &Condition| {
        let has_prefix = when.matches_prefix.is_empty() || when.matches_prefix.iter().any(|prefix| directory.starts_with(prefix));
        let has_date =
            when.created_before.is_some() || when.noncurrent_time_before.is_some() || when.custom_time_before.is_some();
        let is_narrow = has_date || when.days_since_custom_time.is_some() || !when.matches_storage_class.is_empty();
        // A deleted block has no newer version.
        has_prefix && !is_narrow && when.matches_suffix.is_empty() && when.num_newer_versions.unwrap_or(0) == 0
    };
    let days =
        |when: Condition| when.days_since_noncurrent_time.or((when.is_live == Some(false)).then_some(when.age_days.unwrap_or(0)));
    OldVersions::expiring(deleting.filter_map(|rule| rule.condition).filter(covers).filter_map(days))
}

/// Whether the condition holds only for old versions, or for objects with a custom time, which Farshore never sets.
fn spares_ours(when: &Condition) -> bool {
    when.is_live == Some(false)
        || when.num_newer_versions > Some(0)
        || when.days_since_noncurrent_time.or(when.days_since_custom_time).is_some()
        || when.noncurrent_time_before.is_some()
        || when.custom_time_before.is_some()
}

fn effect(when: &Condition) -> String {
    let any_of = |words, list: &[String]| (!list.is_empty()).then(|| format!("{words} {}", list.join(" or ")));
    let parts = [
        Some("deletes objects".to_owned()),
        any_of("of the class", &when.matches_storage_class),
        any_of("whose names end in", &when.matches_suffix),
        when.created_before.as_ref().map(|date| format!("from before {}-{:02}-{:02}", date.year, date.month, date.day)),
        when.age_days.map(|days| format!("after {days} day{}", if days == 1 { "" } else { "s" })),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
