//! Answers that only Amazon gives, or only a service that is of no use, from a server with canned answers.

use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::conformance::refusals;
use farshore_objects::{Bucket, BucketError, BucketUrl, Credentials, check_conditions, open};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A bucket whose service answers each request with this status, headers and body.
pub async fn answering(status: &'static str, headers: &'static str, body: &'static str) -> Arc<dyn Bucket> {
    replying(move |_| answer(status, headers, body)).await
}

pub async fn replying(reply: impl Fn(&str) -> String + Send + Sync + 'static) -> Arc<dyn Bucket> {
    let address = serve(reply).await;
    let url = BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap();
    open(&url, Some(Credentials::new("ASIAEXPIRED", "canary-secret"))).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_keys_are_named_and_no_wrong_ones() {
    let body = "<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>";
    let bucket = answering("400 Bad Request", "x-amz-bucket-region: us-east-1\r\n", body).await;
    refusals::expired_keys(&*bucket).await;
    let error = bucket.get("x").await.unwrap_err().to_string();
    assert!(error.contains("ASIAEXPIRED") && error.contains("expired") && !error.contains("canary"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_in_another_region_says_in_which() {
    let malformed = "<Error><Code>AuthorizationHeaderMalformed</Code><Message>The authorization header is malformed; the region \
                     'us-east-1' is wrong; expecting 'eu-west-1'</Message><Region>eu-west-1</Region></Error>";
    let moved =
        "<Error><Code>PermanentRedirect</Code><Message>The bucket must be addressed by another endpoint.</Message></Error>";
    let header = "x-amz-bucket-region: eu-west-1\r\n";
    for bucket in [answering("400 Bad Request", "", malformed).await, answering("301 Moved Permanently", header, moved).await] {
        refusals::wrong_region(&*bucket).await;
        let error = bucket.list("", None, 1).await.unwrap_err().to_string();
        assert!(error.contains("eu-west-1") && error.contains("`aws_region`"), "{error}");
    }
    let error = answering("400 Bad Request", header, "").await.head("x").await.unwrap_err();
    assert!(matches!(error, BucketError::WrongRegion { .. }), "an answer to HEAD has no body: {error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_ignores_the_condition_of_a_write_is_refused() {
    let careless = answering("200 OK", "etag: \"x\"\r\n", "").await;
    let error = check_conditions(&careless, "demo/probe").await.unwrap_err();
    assert!(matches!(error, BucketError::Unconditional { .. }) && error.to_string().contains("If-None-Match"), "{error}");
    let unable = "<Error><Code>NotImplemented</Code><Message>A header implies what is not implemented.</Message></Error>";
    let error = check_conditions(&answering("501 Not Implemented", "", unable).await, "demo/probe").await.unwrap_err();
    assert!(
        ["not implemented", "If-None-Match", "use another service"].iter().all(|it| error.to_string().contains(it)),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_knows_no_lifecycle_rules_cannot_tell() {
    let unable = answering("501 Not Implemented", "", "<Error><Code>NotImplemented</Code></Error>").await;
    assert_eq!(unable.lifecycle_rules().await, Ok(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_page_is_not_the_end_of_a_listing() {
    let bucket = replying(|head| {
        let page = match (head.contains("start-after=a"), head.contains("continuation-token=next")) {
            (true, false) => "<IsTruncated>true</IsTruncated><NextContinuationToken>next</NextContinuationToken>",
            (false, true) => "<IsTruncated>false</IsTruncated><Contents><Key>b</Key><Size>1</Size></Contents>",
            _ => "<IsTruncated>true</IsTruncated>",
        };
        answer("200 OK", "", &format!("<ListBucketResult>{page}</ListBucketResult>"))
    })
    .await;
    let page = bucket.list("", Some("a"), 5).await.unwrap();
    assert_eq!((page.objects.len(), page.more), (1, false));
    let error = bucket.list("", None, 5).await.unwrap_err();
    assert!(error.to_string().contains("no token"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bare_404_is_an_absent_object_only_for_head() {
    refusals::bare_404(&*answering("404 Not Found", "", "404 page not found").await).await;
    let bucket = answering("404 Not Found", "", "").await;
    refusals::bare_404(&*bucket).await;
    assert!(matches!(bucket.head("x").await, Err(BucketError::NotFound { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_throttles_the_changes_of_one_name_passes_the_probe() {
    let (puts, deletes) = (AtomicU32::new(0), AtomicU32::new(0));
    let bucket = replying(move |head| {
        let status = match head.split(' ').next() {
            Some("PUT") => match puts.fetch_add(1, Ordering::Relaxed) {
                0 => "200 OK",
                1..8 => "429 Too Many Requests",
                _ => "412 Precondition Failed",
            },
            // Each deletion makes four quick attempts by itself.
            Some("DELETE") if deletes.fetch_add(1, Ordering::Relaxed) < 4 => "429 Too Many Requests",
            _ => "200 OK",
        };
        answer(status, "", "")
    })
    .await;
    check_conditions(&bucket, "demo/probe").await.unwrap();
}
