//! Checks a bucket's errors when its service refuses all requests, or some of them. The caller opens a bucket with the wrong keys, name or region.

use super::{create, pattern, put};
use crate::{Bucket, BucketError};

/// The keys are unknown, or their secret is wrong.
pub async fn wrong_keys(bucket: &dyn Bucket) {
    all_refused(bucket, |error| matches!(error, BucketError::Denied { .. })).await;
}

/// The keys have expired.
pub async fn expired_keys(bucket: &dyn Bucket) {
    all_refused(bucket, |error| matches!(error, BucketError::Expired { .. })).await;
}

/// There is no bucket of this name. The error must differ from that for an absent object, which may be harmless.
pub async fn missing_bucket(bucket: &dyn Bucket) {
    all_refused(bucket, |error| matches!(error, BucketError::NoBucket { .. })).await;
}

/// The bucket is in another region than the URL says.
pub async fn wrong_region(bucket: &dyn Bucket) {
    all_refused(bucket, |error| matches!(error, BucketError::WrongRegion { .. })).await;
}

/// Something in front of the service answers 404 to everything. The object is neither absent nor deleted then.
pub async fn bare_404(bucket: &dyn Bucket) {
    let (read, deleted) = tokio::join!(bucket.get("x"), bucket.delete("x"));
    for end in [read.map(drop), deleted] {
        assert!(matches!(end, Err(BucketError::Unreachable { .. })), "{end:?}");
    }
}

/// The keys may do everything but list.
pub async fn no_right_to_list(bucket: &dyn Bucket) {
    let data = pattern(100, 1);
    create(bucket, "unlisted", &data).await.expect("a new object is stored");
    assert!(bucket.get("unlisted").await.expect("it may be read").0 == data);
    let error = bucket.list("", None, 5).await.expect_err("it may not be listed");
    assert!(matches!(error, BucketError::Denied { .. }) && !error.is_transient(), "{error:?}");
    // Some services hide from such keys whether an object exists.
    let absent = bucket.get("unlisted/absent").await.expect_err("there is no such object");
    assert!(matches!(absent, BucketError::NotFound { .. } | BucketError::Denied { .. }), "{absent:?}");
    bucket.delete("unlisted").await.expect("it may be deleted");
}

/// Each operation fails as expected, and says that waiting does not help. `head` is not among them, since some services answer it without
/// a reason.
async fn all_refused(bucket: &dyn Bucket, expected: fn(&BucketError) -> bool) {
    let data = pattern(100, 1);
    let ends = [
        ("get", bucket.get("x").await.map(drop)),
        ("get_range", bucket.get_range("x", 0..5).await.map(drop)),
        ("put_new", put(bucket, "x", &data).await.map(drop)),
        ("put_replace", bucket.put_replace("x", data).await),
        ("delete", bucket.delete("x").await),
        ("list", bucket.list("", None, 5).await.map(drop)),
    ];
    for (operation, end) in ends {
        let error = end.expect_err(operation);
        assert!(expected(&error) && !error.is_transient(), "{operation}: {error:?}");
        assert!(error.to_string().contains(bucket.url()), "{operation}: {error}");
    }
}
