//! `opendal://`. Of its services only `s3` has a server that runs here.

use crate::site::{MOTO, Site, open, refusal};
use bytes::Bytes;
use farshore_bucket::{BucketConfig, Server};
use farshore_clouds::Cloud;
use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::conformance::{self, faults, refusals};
use farshore_objects::{Connections, Credentials, OldVersions, Tag};
use std::net::SocketAddr;

/// Objects of the largest listing.
const LISTED_OBJECTS: usize = 120;

fn keys() -> Credentials {
    Credentials::new("access", "canary")
}

fn url(address: SocketAddr, path: &str) -> String {
    format!("opendal://s3/{path}?region=us-east-1&endpoint=http://{address}")
}

/// The server of moto that looks at signatures, through OpenDAL.
pub fn on_moto(cloud: &Cloud) -> Site<'_> {
    Site { cloud, address: cloud.address_of("strict"), url: |_, address, path| url(address, path) }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_embedded_server_conforms_also_under_faults() {
    let directory = tempfile::tempdir().unwrap();
    let config = BucketConfig {
        directory: directory.path().to_owned(),
        listen: "127.0.0.1:0".parse().unwrap(),
        bucket_name: "shore".to_owned(),
        credentials: keys(),
    };
    let server = Server::bind(config).await.unwrap();
    let address = server.address();
    tokio::spawn(server.run(std::future::pending()));
    let open = async |address, connections| open(&url(address, "shore"), keys(), connections).await.unwrap();
    let rot = |name: &str| {
        let file = directory.path().join(format!("{name}="));
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[0] ^= 1;
        std::fs::write(file, bytes).unwrap();
    };
    conformance::all_listing(open(address, Connections::default()).await, &rot, LISTED_OBJECTS).await;
    faults::all(address, &open).await;
    faults::changed(address, &open).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moto_says_what_it_refuses_and_its_line_is_watched() {
    let site = on_moto(&MOTO);
    site.tells_refusals().await;
    Site { address: site.cloud.address(), ..site }.watches_its_line().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn law_16_only_services_with_a_conditional_write_are_taken() {
    let url = |service: &str| format!("opendal://{service}/shore?endpoint=http://localhost:1");
    for service in ["obs", "swift", "webdav"] {
        assert!(refusal(&url(service), keys()).await.contains("does not advertise an atomic conditional write"));
    }
    assert!(refusal(&url("dropbox"), keys()).await.contains("cos, oss, s3 or tos"));
    assert!(refusal(&url("oss"), Credentials::chain()).await.contains("no credential chain"));
    open(&format!("{}&region=cn-beijing", url("tos")), keys(), Connections::default()).await.unwrap();
    for service in ["cos", "oss"] {
        let bucket = open(&url(service), keys(), Connections::default()).await.unwrap();
        let error = bucket.put_if_same("x", Bytes::new(), &Tag("1".to_owned())).await.unwrap_err();
        assert!(error.to_string().contains("Unsupported"), "a condition is never dropped: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_keys_another_region_and_a_bare_404_are_told_apart() {
    let answering = async |canned: String| {
        let address = serve(move |_| canned.clone()).await;
        open(&url(address, "shore"), keys(), Connections::default()).await.unwrap()
    };
    refusals::expired_keys(&*answering(answer("400 Bad Request", "", "<Error><Code>ExpiredToken</Code></Error>")).await).await;
    refusals::bare_404(&*answering(answer("404 Not Found", "", "")).await).await;
    let body = "<Error><Code>PermanentRedirect</Code></Error>";
    let moved = answering(answer("301 Moved Permanently", "x-amz-bucket-region: eu-west-1\r\n", body)).await;
    refusals::wrong_region(&*moved).await;
    assert!(moved.get("x").await.unwrap_err().to_string().contains("eu-west-1"));
}

/// The server imitates a new bucket of Alibaba's. It looks at the form of a signature, and does not verify it.
#[tokio::test(flavor = "multi_thread")]
async fn alibaba_gets_version_4_of_its_signature_when_the_advice_to_name_the_region_is_followed() {
    let address = serve(|head| {
        let parts =
            ["authorization: OSS4-HMAC-SHA256 Credential=access/", "/eu-central-1/oss/aliyun_v4_request", "host, Signature="];
        let is_conditional = !head.starts_with("PUT") || head.contains("x-oss-forbid-overwrite: true");
        if parts.iter().all(|part| head.contains(part)) && head.contains("x-oss-date: ") && is_conditional {
            answer("200 OK", "x-oss-version-id: 7\r\n", "")
        } else {
            answer("403 Forbidden", "", "<Error><Code>AccessDenied</Code></Error>")
        }
    })
    .await;
    let url = format!("opendal://oss/shore?endpoint=http://{address}");
    let error = open(&url, keys(), Connections::default()).await.unwrap().get("x").await.unwrap_err().to_string();
    assert!(error.contains("such as `region=eu-central-1`"), "{error}");
    for region in ["eu-central-1", "oss-eu-central-1"] {
        let bucket = open(&format!("{url}&region={region}"), keys(), Connections::default()).await.unwrap();
        bucket.put_new("x", Bytes::new(), 0).await.unwrap();
        assert_eq!(bucket.retention("x").await, Ok(OldVersions::KeptUnlessRule.into()));
    }
}
