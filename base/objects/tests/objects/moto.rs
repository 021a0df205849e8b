//! The conformance suite on moto, which imitates Amazon's S3, over HTTP and over HTTPS with an authority of its own. moto is written in
//! Python and was made by others, so it finds what the embedded server and its client understand in the same wrong way.
//!
//! moto takes content under a wrong checksum. That part is tested with the embedded server.

use aws_sdk_s3::Client;
use aws_sdk_s3::config::{BehaviorVersion, Builder, Credentials as Keys, Region};
use aws_sdk_s3::types::{
    BucketLifecycleConfiguration, LifecycleExpiration, LifecycleRule, LifecycleRuleFilter, ServerSideEncryption, StorageClass,
    Transition,
};
use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_objects::conformance::{self, faults, refusals};
use farshore_objects::parts::PartSums;
use farshore_objects::{Bucket, BucketError, BucketUrl, Credentials, check_conditions, open, open_with};
use std::sync::{Arc, LazyLock};

/// Objects of the largest listing. moto takes some milliseconds for each request.
const LISTED_OBJECTS: usize = 120;

/// One moto for all tests of this process.
fn moto() -> &'static Cloud {
    static MOTO: LazyLock<Cloud> = LazyLock::new(Cloud::amazon);
    &MOTO
}

/// Amazon's own client.
pub fn client(moto: &Cloud) -> Client {
    let keys = Credentials::from_file(&moto.keys_file()).unwrap();
    let config = Builder::new()
        .behavior_version(BehaviorVersion::latest())
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .credentials_provider(Keys::new(keys.access_key().unwrap(), keys.secret_key().unwrap(), None, None, "test"))
        .region(Region::new("us-east-1"))
        .endpoint_url(format!("http://{}", moto.address()))
        .force_path_style(true);
    Client::from_conf(config.build())
}

async fn bucket(url: &str, keys: Credentials) -> Arc<dyn Bucket> {
    open(&BucketUrl::parse(url).unwrap(), Some(keys)).await.unwrap()
}

/// Runs the suite below a prefix of its own, since all tests share the bucket.
async fn conforms(moto: &Cloud, url: &str, prefix: &'static str) {
    let url = BucketUrl::parse(url).unwrap().below(prefix).unwrap();
    let bucket = open(&url, Some(Credentials::new("any", "key"))).await.unwrap();
    let rot = |name: &str| moto.rot(&format!("{prefix}/{name}"));
    conformance::all_listing(bucket, &rot, LISTED_OBJECTS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moto_conforms_over_http() {
    let moto = moto();
    conforms(moto, &format!("s3+http://{}/shore", moto.address()), "plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moto_conforms_over_https_and_only_its_authority_is_trusted() {
    let moto = moto();
    let url = |ca: &str| format!("s3+https://{}/shore?ca={}", moto.address_of("https"), moto.file(ca).display());
    conforms(moto, &url("own.pem"), "secure").await;
    let error = bucket(&url("other.pem"), Credentials::new("any", "key")).await.get("x").await.unwrap_err();
    assert!(matches!(&error, BucketError::Unreachable { detail, .. } if detail.contains("certificate")), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn moto_is_used_in_spite_of_faults_and_says_what_it_refuses() {
    let moto = moto();
    faults::all(moto.address(), async |address, connections| {
        let url = BucketUrl::parse(&format!("s3+http://{address}/shore/faulty")).unwrap();
        open_with(&url, Some(Credentials::new("any", "key")), connections).await.unwrap()
    })
    .await;
    let strict = |name: &str| format!("s3+http://{}/{name}", moto.address_of("strict"));
    let keys = |name| Credentials::from_file(&moto.file(name)).unwrap();
    let owner = keys("owner.keys");
    check_conditions(&bucket(&strict("shore/strict"), owner.clone()).await, "probe").await.unwrap();
    refusals::no_right_to_list(&*bucket(&strict("shore/strict"), keys("no_listing.keys")).await).await;
    refusals::missing_bucket(&*bucket(&strict("elsewhere"), owner.clone()).await).await;
    refusals::wrong_keys(&*bucket(&strict("shore"), Credentials::new(owner.access_key().unwrap(), "wrong")).await).await;
    refusals::wrong_keys(&*bucket(&strict("shore"), Credentials::new("AKIANOBODY", "wrong")).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_copies_have_the_class_and_the_key_that_their_url_names() {
    let moto = moto();
    let url =
        format!("s3+http://{}/shore/encrypted?kms_key=alias/farshore&storage_class=STANDARD_IA", moto.address_of("copying"));
    let bucket = bucket(&url, Credentials::new("any", "key")).await;
    bucket.put_replace("x", Bytes::from_static(b"1")).await.unwrap();
    let source = self::bucket(&moto.url_at(moto.address_of("copying"), "far"), Credentials::new("any", "key")).await;
    source.put_replace("x", Bytes::from_static(b"1")).await.unwrap();
    bucket.locate("copy").unwrap().copy_from(&source.locate("x").unwrap(), &PartSums::of(b"1")).await.unwrap();
    for key in ["encrypted/x", "encrypted/copy"] {
        let found = client(moto).head_object().bucket("shore").key(key).send().await.unwrap();
        assert_eq!(found.storage_class(), Some(&StorageClass::StandardIa));
        assert_eq!(found.server_side_encryption(), Some(&ServerSideEncryption::AwsKms));
        assert_eq!((found.ssekms_key_id(), found.bucket_key_enabled()), (Some("alias/farshore"), Some(true)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_lifecycle_rules_that_take_our_objects_away_are_reported() {
    let moto = moto();
    client(moto).create_bucket().bucket("aging").send().await.unwrap();
    let bucket = bucket(&format!("s3+http://{}/aging/prod", moto.address()), Credentials::new("any", "key")).await;
    assert_eq!(bucket.lifecycle_rules().await, Ok(Some(Vec::new())));
    let rule = |id: &str, prefix: &str| {
        LifecycleRule::builder().id(id).status("Enabled".into()).filter(LifecycleRuleFilter::builder().prefix(prefix).build())
    };
    let month = || LifecycleExpiration::builder().days(30).build();
    let to = |class: &str| Transition::builder().days(90).storage_class(class.into()).build();
    let rules = [
        rule("above", "pro").expiration(month()),
        rule("beside", "logs/").expiration(month()),
        rule("off", "prod/").expiration(month()).status("Disabled".into()),
        rule("cheap", "prod/").transitions(to("STANDARD_IA")),
        rule("frozen", "prod/chunks/").transitions(to("GLACIER")),
    ];
    let rules = BucketLifecycleConfiguration::builder().set_rules(Some(rules.map(|rule| rule.build().unwrap()).into()));
    let put = client(moto).put_bucket_lifecycle_configuration().bucket("aging");
    put.lifecycle_configuration(rules.build().unwrap()).send().await.unwrap();
    let found = bucket.lifecycle_rules().await.unwrap().unwrap();
    let found: Vec<_> = found.iter().map(|rule| (&*rule.id, &*rule.prefix, &*rule.effect)).collect();
    let expected =
        [("above", "", "deletes objects after 30 days"), ("frozen", "chunks/", "moves objects to GLACIER after 90 days")];
    assert_eq!(found, expected);
}
