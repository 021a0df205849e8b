//! Amazon's chain and the variables of the surroundings. Each test runs itself again as a process that has those variables.

use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::{BucketError, BucketUrl, Credentials, open};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::process::Command;

/// Set in the second process.
const INNER: &str = "FARSHORE_TEST_CHAIN";
const DEAD: &str = "http://127.0.0.1:1";

#[tokio::test(flavor = "multi_thread")]
async fn variables_count_only_where_they_are_meant() {
    if std::env::var_os(INNER).is_some() {
        with_variables().await
    } else {
        let named = serve(|head| answer("200 OK", "", &format!("named {head}"))).await;
        in_a_second_process("variables_count_only_where_they_are_meant", named).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_is_found_in_whichever_region_it_lies() {
    if std::env::var_os(INNER).is_some() {
        in_other_regions().await
    } else {
        let asked = Arc::new(AtomicU32::new(0));
        let counted = asked.clone();
        in_a_second_process("a_bucket_is_found_in_whichever_region_it_lies", serve(move |head| regions(head, &counted)).await)
            .await;
        assert_eq!(asked.load(Ordering::Relaxed), 2, "one question fails, and the answer to the next is kept");
    }
}

/// A mock of Amazon, in which each bucket has the name of its region. Only its answers to HeadBucket say where a bucket is.
fn regions(head: &str, asked: &AtomicU32) -> String {
    let path = head.split(' ').nth(1).unwrap().trim_matches('/');
    let bucket = path.split('/').next().unwrap();
    let named = format!("x-amz-bucket-region: {bucket}\r\n");
    match (bucket, path == bucket) {
        ("absent", true) => answer("404 Not Found", "", ""),
        ("absent", false) => answer("404 Not Found", "", "<Error><Code>NoSuchBucket</Code></Error>"),
        ("eu-west-1", true) if asked.fetch_add(1, Ordering::Relaxed) == 0 => answer("500 Internal Server Error", "", ""),
        ("eu-west-1", true) => answer("301 Moved Permanently", &named, ""),
        ("af-south-1", true) => answer("400 Bad Request", &named, ""),
        (_, true) => answer("403 Forbidden", &named, ""),
        _ if head.contains(&format!("/{bucket}/s3/aws4_request")) => answer("200 OK", "", ""),
        _ => answer("301 Moved Permanently", "", "<Error><Code>PermanentRedirect</Code></Error>"),
    }
}

async fn in_other_regions() {
    let bucket = async |url: &str| open(&BucketUrl::parse(url).unwrap(), None).await.unwrap();
    for url in ["s3://eu-west-1", "s3://af-south-1", "s3://us-east-1"] {
        let bucket = bucket(url).await;
        bucket.put_replace("x", "1".into()).await.unwrap();
        bucket.head("x").await.unwrap();
    }
    let absent = bucket("s3://absent").await.get("x").await;
    assert!(matches!(absent, Err(BucketError::NoBucket { .. })), "{absent:?}");
    let wrong = bucket("s3://eu-west-1?region=us-east-2").await.get("x").await;
    assert!(matches!(wrong, Err(BucketError::WrongRegion { .. })), "a region that is named is not ignored: {wrong:?}");
}

/// There, the chain sends all requests for `s3://` to `named`.
async fn in_a_second_process(test: &str, named: SocketAddr) {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("chain::{test}")])
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("SSL_CERT_")))
        .envs([(INNER, "1"), ("AWS_EC2_METADATA_DISABLED", "true"), ("HTTPS_PROXY", DEAD), ("HTTP_PROXY", DEAD)])
        .envs([("AWS_ACCESS_KEY_ID", "AKIACHAIN"), ("AWS_SECRET_ACCESS_KEY", "canary"), ("AWS_SESSION_TOKEN", "session")])
        .env("AWS_ENDPOINT_URL", format!("http://{named}"))
        .output()
        .await
        .unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && told.contains("1 passed"), "{told}");
}

async fn with_variables() {
    let own = serve(|head| answer("200 OK", "", &format!("own {head}"))).await;
    for (url, server) in [(format!("s3+http://{own}/shore"), "own GET"), ("s3://shore".to_owned(), "named GET")] {
        let heard = read(&url, Credentials::chain()).await.unwrap();
        for part in [server, "Credential=AKIACHAIN/", "/us-east-1/s3/", "x-amz-security-token: session"] {
            assert!(heard.contains(part), "{url} lacks {part}: {heard}");
        }
    }
    let (cloud, direct) =
        tokio::join!(read("s3://shore", Credentials::new("a", "b")), read("s3+https://127.0.0.1:1/shore", Credentials::chain()));
    let (cloud, direct) = (cloud.unwrap_err(), direct.unwrap_err());
    assert!(cloud.contains("proxy"), "without the chain a cloud takes the proxy, and no endpoint: {cloud}");
    assert!(!direct.contains("proxy"), "{direct}");
}

async fn read(url: &str, keys: Credentials) -> Result<String, String> {
    let bucket = open(&BucketUrl::parse(url).unwrap(), Some(keys)).await.unwrap();
    let (data, _) = bucket.get("x").await.map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&data).into_owned())
}
