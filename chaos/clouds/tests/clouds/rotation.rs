//! Keys are exchanged in their file while a bucket of each kind is used.

use crate::opendal::on_moto;
use crate::site::{AZURITE, MOTO, Site};
use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_objects::BucketError;

/// Each step makes a request that the present keys may not make, so the bucket reads the file at once.
async fn rotates(site: Site<'_>, name: &str) {
    let bring = |keys| std::fs::copy(site.cloud.file(keys), site.cloud.file(&format!("{name}.keys"))).unwrap();
    bring("no_listing.keys");
    let bucket = site.bucket("shore", name).await;
    bucket.put_replace(name, Bytes::from_static(b"1")).await.unwrap();

    // The service does not know the new keys yet.
    bring("wrong.keys");
    let error = bucket.list(name, None, 1).await.unwrap_err();
    assert!(matches!(error, BucketError::Denied { .. }), "{error:?}");
    bucket.put_replace(name, Bytes::from_static(b"2")).await.expect("the previous keys stand in");
    assert_eq!(bucket.get(name).await.unwrap().0, "2");

    bring("owner.keys");
    assert_eq!(bucket.list(name, None, 1).await.expect("the newest keys are used").objects.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_keys_are_valid_during_a_rotation() {
    rotates(Site::of(&Cloud::google()), "rotated").await;
    rotates(Site::of(&AZURITE), "rotated").await;
    rotates(Site { address: MOTO.address_of("strict"), ..Site::of(&MOTO) }, "rotated").await;
    rotates(on_moto(&MOTO), "further").await;
}
