//! `az://` on Azurite, which Microsoft wrote. It verifies signatures and MD5s.

use crate::site::{AZURITE, MOTO, Site, open, refusal, stops_and_dies};
use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::conformance::faults::read_head;
use farshore_objects::conformance::{self, refusals};
use farshore_objects::{Connections, Credentials, Hold, OldVersions};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

/// Objects of the largest listing. Azurite takes some milliseconds for each request.
const LISTED_OBJECTS: usize = 120;

#[tokio::test(flavor = "multi_thread")]
async fn azurite_conforms_also_under_faults() {
    let site = Site::of(&AZURITE);
    // Azurite answers nobody while it digests the large object, so the impatient checks come afterwards.
    site.conforms(LISTED_OBJECTS).await;
    tokio::join!(site.survives_faults(), site.watches_its_line());
}

#[tokio::test(flavor = "multi_thread")]
async fn azurite_takes_a_sas_and_says_what_it_refuses() {
    let site = Site::of(&AZURITE);
    let bucket = site.bucket("shore/sas", "sas").await;
    conformance::odd_names(&*bucket, Default::default()).await.unwrap();
    conformance::conditional_replacement(&*bucket, Default::default()).await.unwrap();
    assert_eq!(bucket.lifecycle_rules().await, Ok(None));
    bucket.put_replace("version", "1".into()).await.unwrap();
    assert_eq!(bucket.retention("version").await.unwrap().versions, OldVersions::Dropped);
    let by_key = site.bucket("shore/sas", "owner").await.retention("version").await;
    assert_eq!(by_key, Ok(OldVersions::Dropped.into()), "the account's key reads all settings");
    site.tells_refusals().await;
    refusals::expired_keys(&*site.refused("expired").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn entra_id_issues_the_tokens() {
    let cloud = Cloud::azure_with_entra(&MOTO);
    let site = Site::of(&cloud);
    conformance::conditional_replacement(&*site.bucket("shore", "owner").await, Default::default()).await.unwrap();
    refusals::wrong_keys(&*site.refused("wrong").await).await;
    refusals::expired_keys(&*site.refused("expired").await).await;
    let outage = site.bucket("shore", "outage").await.get("x").await.unwrap_err();
    assert!(outage.is_transient(), "{outage:?}");
    stops_and_dies(cloud).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_cannot_work_are_refused_with_their_mend() {
    let url = "az+http://127.0.0.1:1/mine/shore";
    assert!(refusal(url, Credentials::new("other", "canary00")).await.contains("write mine"));
    assert!(refusal(url, Credentials::new("mine", "canary!")).await.contains("base64"));
    assert!(refusal(url, Credentials::chain()).await.contains("only over https"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_names_its_tier_and_its_scope_and_is_signed_with_the_services_time() {
    const DATE: &str = "Fri, 01 Jan 2100 12:30:00 GMT";
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("az+http://{}/mine/shore?storage_class=Cool&kms_key=ours", listener.local_addr().unwrap());
    let bucket = open(&url, Credentials::new("mine", "canary00"), Connections::default()).await.unwrap();
    let served = tokio::spawn(async move {
        let mut head = Vec::new();
        for status in ["403 Forbidden\r\nx-ms-error-code: AuthenticationFailed", "201 Created"] {
            let (mut stream, _) = listener.accept().await.unwrap();
            head = read_head(&mut stream).await.unwrap();
            stream.write_all(format!("HTTP/1.1 {status}\r\ndate: {DATE}\r\nconnection: close\r\n\r\n").as_bytes()).await.unwrap();
        }
        String::from_utf8(head).unwrap()
    });
    bucket.put_replace("x", Bytes::new()).await.unwrap();
    let head = served.await.unwrap();
    for line in ["x-ms-date: Fri, 01 Jan 2100 12:", "x-ms-access-tier: Cool", "x-ms-encryption-scope: ours"] {
        assert!(head.contains(line), "{head}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_replaces_the_start_of_a_listing_and_a_bare_404_is_no_answer() {
    let address = serve(|head| {
        let next = match (head.contains("startFrom=a"), head.contains("marker=next")) {
            (true, false) => "<NextMarker>next</NextMarker>",
            (false, true) => "<NextMarker/>",
            _ => return answer("404 Not Found", "", ""),
        };
        answer("200 OK", "", &format!("<EnumerationResults><Blobs/>{next}</EnumerationResults>"))
    })
    .await;
    let url = format!("az+http://{address}/mine/shore");
    let bucket = open(&url, Credentials::new("mine", "canary00"), Connections::default()).await.unwrap();
    assert!(!bucket.list("", Some("a"), 5).await.unwrap().more);
    refusals::bare_404(&*bucket).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mock_shows_immutability_soft_delete_and_a_tier_with_a_least_duration() {
    let address = serve(|head| {
        let policy = "<DeleteRetentionPolicy><Enabled>true</Enabled><Days>7</Days></DeleteRetentionPolicy>";
        match head {
            _ if head.starts_with("GET /mine/?") => {
                answer("200 OK", "", &format!("<StorageServiceProperties>{policy}</StorageServiceProperties>"))
            }
            _ if head.contains("restype=container") => answer("200 OK", "x-ms-has-immutability-policy: true\r\n", ""),
            _ => answer("200 OK", "x-ms-access-tier: Cool\r\n", ""),
        }
    })
    .await;
    let url = format!("az+http://{address}/mine/shore");
    let bucket = open(&url, Credentials::new("mine", "canary00"), Connections::default());
    let (locked, class) = (Hold::Locked { setting: "immutability policy", days: None }, "Cool".to_owned());
    let holds = bucket.await.unwrap().retention("x").await.unwrap().holds;
    assert_eq!(holds, [locked, Hold::SoftDelete { days: 7 }, Hold::LeastDuration { class, days: 30 }]);
}
