//! Finds the settings by which removed blobs stay or cost. They belong to the blob, to its container and to the account.

use azure_core::http::headers::{HeaderName, Headers};
use azure_storage_blob::BlobServiceClient;
use farshore_objects::{Hold, OldVersions, Retention};

/// The tiers in which Azure bills each blob for at least so many days.
const LEAST_DAYS: [(&str, u32); 2] = [("Cool", 30), ("Cold", 90)];

fn header<'a>(headers: &'a Headers, name: &'static str) -> Option<&'a str> {
    headers.get_optional_str(&HeaderName::from_static(name))
}

/// `blob` and `container` are the headers with the properties of a new blob, and of its container if those could be read.
pub(crate) async fn of(blob: &Headers, container: Option<&Headers>, account: &BlobServiceClient) -> Retention {
    let has = |name| container.and_then(|container| header(container, name)) == Some("true");
    let is_immutable = has("x-ms-has-immutability-policy") || header(blob, "x-ms-immutability-policy-until-date").is_some();
    let holds = [
        is_immutable.then_some(Hold::Locked { setting: "immutability policy", days: None }),
        has("x-ms-has-legal-hold").then_some(Hold::Locked { setting: "legal hold", days: None }),
        soft_delete(account).await,
        header(blob, "x-ms-access-tier").and_then(|tier| Hold::of_class(tier, &LEAST_DAYS)),
    ];
    let is_versioned = OldVersions::is_version(header(blob, "x-ms-version-id"));
    let versions = if is_versioned { OldVersions::KeptUnlessRule } else { OldVersions::Dropped };
    Retention { versions, holds: holds.into_iter().flatten().collect() }
}

async fn soft_delete(account: &BlobServiceClient) -> Option<Hold> {
    let Ok(settings) = account.get_properties(None).await.and_then(|answer| answer.into_model()) else {
        return Some(Hold::Unread {
            setting: "soft delete",
            right: "the right to read the properties of the account's blob service",
        });
    };
    let policy = settings.delete_retention_policy.filter(|policy| policy.enabled == Some(true))?;
    Some(Hold::SoftDelete { days: policy.days?.unsigned_abs() })
}
