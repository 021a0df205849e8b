//! Reads a bucket's lifecycle configuration, and finds the rules that delete or archive current objects, and those that remove old versions.
//! Also reads its Object Lock, against which no such rule prevails.

use crate::remote::{Failure, Target};
use crate::{BucketUrl, Hold, LifecycleRule, OldVersions};
use aws_sdk_s3::Client;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{
    ExpirationStatus, IntelligentTieringConfiguration, IntelligentTieringStatus, LifecycleRule as Rule,
    TransitionStorageClass as Class,
};

/// Most pages of Intelligent-Tiering configurations that are read. Amazon allows 1,000 configurations, and lists 100 at once.
const TIERING_PAGES_MAX: usize = 10;

/// The rules that harm the keys below the target's prefix. `None` if the service does not know the request.
pub(super) async fn rules(client: &Client, url: &BucketUrl, target: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure> {
    let Some(rules) = enabled(client, url.bucket(), target).await? else { return Ok(None) };
    let below = |rule: &Rule, effect| LifecycleRule::below(target.prefix, rule.id().unwrap_or_default(), prefix(rule), effect);
    let harmful =
        |rule| Some(effects(rule)).filter(|effects| !effects.is_empty()).and_then(|effects| below(rule, effects.join(" and ")));
    let mut found: Vec<LifecycleRule> = rules.iter().filter_map(harmful).collect();
    let tiers = |rule: &&Rule| rule.transitions().iter().any(|step| step.storage_class() == Some(&Class::IntelligentTiering));
    let is_tiered = url.options().storage_class.as_deref() == Some(Class::IntelligentTiering.as_str())
        || rules.iter().filter(tiers).any(|rule| below(rule, String::new()).is_some());
    if is_tiered {
        match archive_tiers(client, url.bucket(), target).await {
            Ok(more) => found.extend(more),
            Err(failure) if found.is_empty() => return Err(failure),
            // The harm that is known must not be hidden behind what is unknown.
            Err(_) => {}
        }
    }
    Ok(Some(found))
}

/// What the rules of a bucket with versioning do to the old versions of all objects in the target's directory.
pub(super) async fn old_versions(client: &Client, bucket: &str, target: Target<'_>) -> OldVersions {
    let Ok(Some(rules)) = enabled(client, bucket, target).await else { return OldVersions::KeptUnlessRule };
    let directory = target.directory();
    let ends = rules.iter().filter(|rule| directory.starts_with(prefix(rule)) && !bounds_size(rule));
    let ends = ends.filter_map(Rule::noncurrent_version_expiration);
    // A rule that keeps the newest of the old versions keeps each deleted block, which has only one.
    OldVersions::expiring(
        ends.filter(|end| end.newer_noncurrent_versions().unwrap_or(0) == 0).filter_map(|end| end.noncurrent_days()),
    )
}

/// The lock that each new object gets. Object Lock without a default retention locks none of Farshore's objects.
pub(super) async fn lock(client: &Client, bucket: &str) -> Option<Hold> {
    const SETTING: &str = "Object Lock";
    match client.get_object_lock_configuration().bucket(bucket).send().await {
        Ok(answer) => {
            let usual = answer.object_lock_configuration?.rule?.default_retention?;
            let days = usual.days().filter(|days| *days > 0).or(usual.years().map(|years| years.saturating_mul(365)));
            Some(Hold::Locked { setting: SETTING, days: days.map(i32::unsigned_abs) })
        }
        Err(error) if error.raw_response().is_some_and(|raw| matches!(raw.status().as_u16(), 404 | 405 | 501)) => None,
        Err(_) => Some(Hold::Unread { setting: SETTING, right: "s3:GetBucketObjectLockConfiguration" }),
    }
}

/// The enabled rules that need no tags, since Farshore gives its objects none. `None` if the service does not know the request.
async fn enabled(client: &Client, bucket: &str, target: Target<'_>) -> Result<Option<Vec<Rule>>, Failure> {
    let needs_tags = |rule: &Rule| {
        rule.filter().is_some_and(|filter| filter.tag().is_some() || filter.and().is_some_and(|all| !all.tags().is_empty()))
    };
    let counts = |rule: &Rule| *rule.status() == ExpirationStatus::Enabled && !needs_tags(rule);
    match client.get_bucket_lifecycle_configuration().bucket(bucket).send().await {
        Ok(answer) => Ok(Some(answer.rules.into_iter().flatten().filter(counts).collect())),
        Err(error) if error.code() == Some("NoSuchLifecycleConfiguration") => Ok(Some(Vec::new())),
        Err(error) if error.raw_response().is_some_and(|raw| matches!(raw.status().as_u16(), 405 | 501)) => Ok(None),
        Err(error) => Err(target.failure(&error)),
    }
}

fn bounds_size(rule: &Rule) -> bool {
    rule.filter().is_some_and(|filter| {
        let of_all = filter.and().and_then(|all| all.object_size_greater_than().or(all.object_size_less_than()));
        filter.object_size_greater_than().or(filter.object_size_less_than()).or(of_all).is_some()
    })
}

#[allow(deprecated, reason = "old rules have their prefix outside a filter")]
fn prefix(rule: &Rule) -> &str {
    rule.filter().and_then(|filter| filter.prefix().or_else(|| filter.and()?.prefix())).or(rule.prefix()).unwrap_or_default()
}

/// The configurations of Intelligent-Tiering, which move unread objects to tiers that cannot be read at once.
async fn archive_tiers(client: &Client, bucket: &str, target: Target<'_>) -> Result<Vec<LifecycleRule>, Failure> {
    let (mut found, mut token) = (Vec::new(), None);
    for _ in 0..TIERING_PAGES_MAX {
        let request = client.list_bucket_intelligent_tiering_configurations().bucket(bucket).set_continuation_token(token);
        let page = request.send().await.map_err(|error| target.failure(&error))?;
        found.extend(page.intelligent_tiering_configuration_list().iter().filter_map(|tiering| archives(tiering, target.prefix)));
        token = page.next_continuation_token;
        if token.is_none() {
            break;
        }
    }
    Ok(found)
}

fn archives(tiering: &IntelligentTieringConfiguration, own: &str) -> Option<LifecycleRule> {
    let (filter, all_of) = (tiering.filter(), tiering.filter().and_then(|filter| filter.and()));
    let needs_tags = filter.is_some_and(|filter| filter.tag().is_some()) || all_of.is_some_and(|all| !all.tags().is_empty());
    if *tiering.status() != IntelligentTieringStatus::Enabled || needs_tags {
        return None;
    }
    let days = tiering.tierings().iter().map(|tier| tier.days()).min()?;
    let prefix = filter.and_then(|filter| filter.prefix()).or(all_of.and_then(|all| all.prefix()));
    let effect = format!("of Intelligent-Tiering archives objects that nobody has read for {days} days");
    LifecycleRule::below(own, tiering.id(), prefix.unwrap_or_default(), effect)
}

fn effects(rule: &Rule) -> Vec<String> {
    let archived = rule.transitions().iter().filter_map(|step| {
        let class = step.storage_class().filter(|class| matches!(class, Class::Glacier | Class::DeepArchive))?;
        Some(format!("moves objects to {} {}", class.as_str(), when(step.days().or(Some(0)), step.date())?))
    });
    // An expiration without a time removes only the markers of deleted objects.
    let deleted = rule.expiration().and_then(|end| when(end.days().filter(|days| *days > 0), end.date()));
    archived.chain(deleted.map(|when| format!("deletes objects {when}"))).collect()
}

fn when(days: Option<i32>, date: Option<&DateTime>) -> Option<String> {
    let after = |days| if days == 1 { "after 1 day".to_owned() } else { format!("after {days} days") };
    date.map(|date| format!("from {date} on")).or(days.map(after))
}
