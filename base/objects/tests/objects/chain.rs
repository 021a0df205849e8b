//! Amazon's chain and the variables of the surroundings. The test runs itself again as a process that has those variables.

use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::{BucketUrl, Credentials, open};
use tokio::process::Command;

/// Set in the second process.
const INNER: &str = "FARSHORE_TEST_CHAIN";
const DEAD: &str = "http://127.0.0.1:1";

#[tokio::test(flavor = "multi_thread")]
async fn variables_count_only_where_they_are_meant() {
    if std::env::var_os(INNER).is_some() { with_variables().await } else { in_a_second_process().await }
}

async fn in_a_second_process() {
    let named = serve(|head| answer("200 OK", "", &format!("named {head}"))).await;
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "chain::variables_count_only_where_they_are_meant"])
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
