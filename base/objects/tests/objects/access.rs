//! Buckets that refuse a request because of its keys or its time.

use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
use bytes::Bytes;
use farshore_bucket::{BucketConfig, Server};
use farshore_objects::conformance::faults::read_head;
use farshore_objects::{Bucket, BucketError, BucketUrl, Credentials, open, read_only_keys};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

/// Most time that a test waits, so that none hangs.
const BOUND: Duration = Duration::from_secs(60);

async fn bucket(address: SocketAddr, credentials: Credentials) -> Arc<dyn Bucket> {
    open(&BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap(), Some(credentials)).await.unwrap()
}

async fn embedded(directory: &TempDir, credentials: Credentials) -> SocketAddr {
    let (directory, listen) = (directory.path().join("bucket"), "127.0.0.1:0".parse().unwrap());
    let server = Server::bind(BucketConfig { directory, listen, bucket_name: "shore".to_owned(), credentials }).await.unwrap();
    let address = server.address();
    tokio::spawn(server.run(std::future::pending()));
    address
}

fn write_keys(file: &Path, access: &str) {
    std::fs::write(file, format!("access_key={access}\nsecret_key=canary-of-{access}\n")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_exchanged_in_their_files_while_the_bucket_is_used() {
    let directory = TempDir::new().unwrap();
    let (theirs, ours) = (directory.path().join("server.keys"), directory.path().join("client.keys"));
    write_keys(&theirs, "first");
    write_keys(&ours, "first");
    let address = embedded(&directory, Credentials::from_file(&theirs).unwrap()).await;
    let bucket = bucket(address, Credentials::from_file(&ours).unwrap()).await;
    let put = |content: &'static str| bucket.put_replace("x", Bytes::from_static(content.as_bytes()));
    put("one").await.unwrap();

    write_keys(&theirs, "second");
    let refused = async {
        loop {
            match put("two").await {
                Ok(()) => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(error) => return error,
            }
        }
    };
    let error = tokio::time::timeout(BOUND, refused).await.expect("the bucket reads its keys again");
    let told = format!("{error} {error:?}");
    assert!(matches!(error, BucketError::Denied { .. }), "{told}");
    assert!(told.contains("refuses the key first") && told.contains("client.keys") && !told.contains("canary"), "{told}");

    write_keys(&ours, "second");
    put("three").await.unwrap();
    assert_eq!(bucket.get("x").await.unwrap().0, "three");
}

/// The clock of [`ahead`].
fn an_hour_ahead() -> DateTime {
    DateTime::from(SystemTime::now() + Duration::from_secs(3600))
}

/// A service whose clock is an hour ahead. It refuses requests that were signed at another time.
async fn ahead() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream));
        }
    });
    address
}

/// Reads the date of a signature.
fn parse_date(text: &str) -> DateTime {
    let (day, time) = text.trim().split_once('T').unwrap();
    let text = format!("{}-{}-{}T{}:{}:{}Z", &day[..4], &day[4..6], &day[6..], &time[..2], &time[2..4], &time[4..6]);
    DateTime::from_str(&text, DateTimeFormat::DateTime).unwrap()
}

async fn answer(mut stream: TcpStream) {
    let head = String::from_utf8(read_head(&mut stream).await.unwrap()).unwrap().to_lowercase();
    let signed = parse_date(&head.lines().find_map(|line| line.strip_prefix("x-amz-date: ")).unwrap().to_uppercase());
    let now = an_hour_ahead();
    let (status, body) = match signed.secs().abs_diff(now.secs()) {
        0..900 => ("204 No Content", String::new()),
        _ if head.starts_with("head") => ("403 Forbidden", String::new()),
        _ => ("403 Forbidden", "<Error><Code>RequestTimeTooSkewed</Code><Message>too late</Message></Error>".to_owned()),
    };
    let date = now.fmt(DateTimeFormat::HttpDate).unwrap();
    let answer =
        format!("HTTP/1.1 {status}\r\ndate: {date}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
    stream.write_all(answer.as_bytes()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_whose_clock_is_wrong_signs_with_the_buckets_time() {
    let address = ahead().await;
    let keys = Credentials::new("access", "secret");
    bucket(address, keys.clone()).await.delete("x").await.unwrap();
    // The refusal of this request has no body that would say why.
    bucket(address, keys).await.head("x").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn law_31_a_signature_is_dated_by_the_buckets_clock_and_none_is_made_before_that_is_known() {
    let bucket = bucket(ahead().await, Credentials::new("access", "secret")).await;
    let place = bucket.clone().locate("x").unwrap();
    assert!(place.presign(None).await.unwrap_err().is_transient());
    bucket.head("x").await.unwrap();
    let signed = place.presign(None).await.unwrap();
    let date = parse_date(&signed.url.split_once("X-Amz-Date=").unwrap().1[..16]);
    assert!((0..BOUND.as_secs() as i64).contains(&(an_hour_ahead().secs() - date.secs())), "{date}");
}

#[tokio::test(flavor = "multi_thread")]
async fn law_31_the_read_only_keys_of_an_embedded_bucket_change_nothing() {
    let (directory, keys) = (TempDir::new().unwrap(), Credentials::new("access", "secret"));
    let address = embedded(&directory, keys.clone()).await;
    bucket(address, keys.clone()).await.put_replace("x", "one".into()).await.unwrap();
    let reader = bucket(address, read_only_keys(&keys)).await;
    for refused in [reader.delete("x").await, reader.put_replace("x", "two".into()).await] {
        assert!(matches!(refused, Err(BucketError::Denied { .. })), "{refused:?}");
    }
    assert_eq!(reader.get("x").await.unwrap().0, "one");
}
