//! Answers that only Amazon gives, or only a service that is of no use, from a server that repeats one answer.

use farshore_objects::conformance::faults::{body_length, read_head};
use farshore_objects::conformance::refusals;
use farshore_objects::{Bucket, BucketError, BucketUrl, Credentials, check_conditions, open};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A bucket whose service answers each request with this status, headers and body.
async fn answering(status: &'static str, headers: &'static str, body: &'static str) -> Arc<dyn Bucket> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = BucketUrl::parse(&format!("s3+http://{}/shore", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let length = body.len();
            let answer = format!("HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\nconnection: close\r\n\r\n{body}");
            tokio::spawn(say(stream, answer));
        }
    });
    open(&url, Some(Credentials::new("ASIAEXPIRED", "canary-secret"))).await.unwrap()
}

async fn say(mut stream: TcpStream, answer: String) {
    let head = read_head(&mut stream).await.unwrap();
    stream.read_exact(&mut vec![0; body_length(&head)]).await.unwrap();
    stream.write_all(answer.as_bytes()).await.unwrap();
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
    assert!(error.to_string().contains("not implemented"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_knows_no_lifecycle_rules_cannot_tell() {
    let unable = answering("501 Not Implemented", "", "<Error><Code>NotImplemented</Code></Error>").await;
    assert_eq!(unable.lifecycle_rules().await, Ok(None));
}
