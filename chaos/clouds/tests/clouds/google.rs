//! `gs://` on our own fake. These tests show that Google's SDK is used as its sources say, and nothing about Google itself.

use crate::site::{Site, open, refusal, stops_and_dies};
use bytes::Bytes;
use farshore_clouds::{Cloud, missing};
use farshore_objects::conformance::canned::{answer, serve};
use farshore_objects::conformance::{self, refusals};
use farshore_objects::{BucketError, Connections, Credentials, Hold, LifecycleRule};
use std::process::Command;

/// Objects of the largest listing: several pages of the fake's.
const LISTED_OBJECTS: usize = 300;
/// Prints a new RSA key, so that the repository holds none.
const NEW_KEY: &str =
    "crypto.generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs8', format: 'pem' })";

#[tokio::test(flavor = "multi_thread")]
async fn the_fake_conforms_also_under_faults() {
    let cloud = Cloud::google();
    let site = Site::of(&cloud);
    site.conforms(LISTED_OBJECTS).await;
    tokio::join!(site.survives_faults(), site.watches_its_line());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fake_says_what_it_refuses() {
    let cloud = Cloud::google();
    let site = Site::of(&cloud);
    site.tells_refusals().await;
    assert!(refusal(&cloud.url(), Credentials::new("access", "canary")).await.contains("service account"));
    stops_and_dies(cloud).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_account_signs_its_own_tokens() {
    let key = Command::new("node").args(["-p", NEW_KEY]).output().unwrap_or_else(|error| missing("Node", error));
    let cloud = Cloud::google();
    let site = Site::of(&cloud);
    for (user, key) in [("account", String::from_utf8(key.stdout).unwrap()), ("damaged", "canary".to_owned())] {
        let file = serde_json::json!({
            "type": "service_account", "project_id": "p", "client_email": "a@p.example", "private_key_id": "owner", "private_key": key,
        });
        std::fs::write(cloud.file(&format!("{user}.keys")), file.to_string()).unwrap();
    }
    conformance::conditional_replacement(&*site.bucket("shore", "account").await, Default::default()).await.unwrap();
    refusals::wrong_keys(&*site.refused("damaged").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_lifecycle_rules_that_delete_our_objects_are_reported() {
    let cloud = Cloud::google();
    let site = Site::of(&cloud);
    let rules = async |path| site.bucket(path, "owner").await.lifecycle_rules().await.unwrap().unwrap();
    let effect = "deletes objects after 30 days".to_owned();
    assert_eq!(rules("aging/prod").await, [LifecycleRule { id: "#3".to_owned(), prefix: "logs/".to_owned(), effect }]);
    assert_eq!((rules("aging/test").await, rules("shore").await), (vec![], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_policy_soft_delete_and_a_class_with_a_least_duration_are_found() {
    let cloud = Cloud::google();
    let site = Site::of(&cloud);
    let holds = async |path| site.bucket(path, "owner").await.retention("x").await.unwrap().holds;
    let (locked, class) = (Hold::Locked { setting: "retention policy", days: Some(1) }, "COLDLINE".to_owned());
    assert_eq!(holds("aging").await, [locked, Hold::SoftDelete { days: 7 }, Hold::LeastDuration { class, days: 90 }]);
    assert_eq!(holds("shore").await, []);
}

fn token() -> Credentials {
    Credentials::from_variables("MINE", |name| (name == "MINE_ACCESS_TOKEN").then(|| "canary-owner".to_owned())).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_names_its_key_and_its_class() {
    let cloud = Cloud::google();
    let (key, class) = ("&kms_key=projects/p/locations/eu/keyRings/r/cryptoKeys/ours", "&storage_class=NEARLINE");
    for (key, class, is_taken) in [(key, class, true), (key, "", false), ("", class, false)] {
        let url = format!("{}{key}{class}", cloud.url_at(cloud.address(), "guarded"));
        let bucket = open(&url, token(), Connections::default()).await.unwrap();
        let stored = bucket.put_replace("x", Bytes::from_static(b"1")).await;
        assert_eq!(stored.is_ok(), is_taken, "{url}: {stored:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_leaves_the_machine_over_http() {
    assert!(refusal("gs://shore?endpoint=http://storage.example", token()).await.contains("only over https"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_googles_own_404_is_an_absent_object() {
    for (headers, is_absent) in [("", false), ("x-guploader-uploadid: 1\r\n", true)] {
        let address = serve(move |_| answer("404 Not Found", headers, "Not Found")).await;
        let bucket = open(&format!("gs://shore?endpoint=http://{address}"), token(), Connections::default()).await.unwrap();
        let error = bucket.get("x").await.unwrap_err();
        assert_eq!((matches!(error, BucketError::NotFound { .. }), error.is_transient()), (is_absent, !is_absent), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_by_a_policy_is_no_lost_race() {
    let body = r#"{"error": {"code": 412, "message": "Request violates constraint 'constraints/storage.secureHttpTransport'"}}"#;
    let address = serve(move |_| answer("412 Precondition Failed", "content-type: application/json\r\n", body)).await;
    let bucket = open(&format!("gs://shore?endpoint=http://{address}"), token(), Connections::default()).await.unwrap();
    let error = bucket.put_if_same("x", Bytes::new(), &farshore_objects::Tag("1".to_owned())).await.unwrap_err();
    assert!(error.to_string().contains("violates constraint"), "{error}");
}
