//! Reads a bucket's lifecycle configuration, and finds the rules that delete or archive current objects.

use crate::LifecycleRule;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::operation::get_bucket_lifecycle_configuration::GetBucketLifecycleConfigurationError as Error;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{ExpirationStatus, LifecycleRule as Rule, TransitionStorageClass as Class};

/// The rules that touch the keys below `own`. `None` if the service does not know the request.
pub(super) async fn rules(
    client: Client,
    bucket: &str,
    own: &str,
) -> Result<Option<Vec<LifecycleRule>>, SdkError<Error, HttpResponse>> {
    match client.get_bucket_lifecycle_configuration().bucket(bucket).send().await {
        Ok(answer) => Ok(Some(answer.rules().iter().filter_map(|rule| harmful(rule, own)).collect())),
        Err(error) if error.code() == Some("NoSuchLifecycleConfiguration") => Ok(Some(Vec::new())),
        Err(error) if error.raw_response().is_some_and(|raw| matches!(raw.status().as_u16(), 405 | 501)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn harmful(rule: &Rule, own: &str) -> Option<LifecycleRule> {
    let (filter, all_of) = (rule.filter(), rule.filter().and_then(|filter| filter.and()));
    // Farshore gives its objects no tags.
    let needs_tags = filter.is_some_and(|filter| filter.tag().is_some()) || all_of.is_some_and(|all| !all.tags().is_empty());
    let effects = effects(rule);
    if *rule.status() != ExpirationStatus::Enabled || needs_tags || effects.is_empty() {
        return None;
    }
    #[allow(deprecated, reason = "old rules have their prefix outside a filter")]
    let prefix = filter.and_then(|filter| filter.prefix()).or(all_of.and_then(|all| all.prefix())).or(rule.prefix());
    LifecycleRule::below(own, rule.id().unwrap_or_default(), prefix.unwrap_or_default(), effects.join(" and "))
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
