//! Copies within a service. The worker's own tests have the services that copy wrongly.

use crate::site::{Site, open};
use bytes::Bytes;
use farshore_bucket::{BucketConfig, Server};
use farshore_clouds::Cloud;
use farshore_objects::parts::PartSums;
use farshore_objects::{Bucket, Connections, Credentials, Located, PutOutcome};
use std::sync::Arc;

const NAME: &str = "a b+%20?\u{e9}";

fn at(bucket: &Arc<dyn Bucket>, name: &str) -> Located {
    bucket.clone().locate(name).unwrap()
}

/// `rot` damages an object of the source.
async fn copies(source: Arc<dyn Bucket>, target: Arc<dyn Bucket>, rot: impl Fn(&str)) {
    at(&target, "first").check_copies(&at(&target, "second")).await.unwrap();
    let data = Bytes::from(vec![7; 100_000]);
    let parts = PartSums::of(&data);
    let copy = async |name| at(&target, name).copy_from(&at(&source, name), &parts).await;
    for name in [NAME, "taken", "rotten"] {
        source.put_replace(name, data.clone()).await.unwrap();
    }
    assert_eq!([copy(NAME).await, copy(NAME).await], [Ok(PutOutcome::Created), Ok(PutOutcome::Existed)]);
    let (found, meta) = target.get(NAME).await.unwrap();
    assert!(found == data);
    for meta in [meta, target.head(NAME).await.unwrap(), target.get_range(NAME, 0..1).await.unwrap().1] {
        assert_eq!((meta.crc32c, meta.parts.as_ref()), (Some(parts.crc32c()), Some(&parts)));
    }
    target.put_replace("taken", "other".into()).await.unwrap();
    copy("taken").await.unwrap_err();
    assert_eq!(target.get("taken").await.unwrap().0, "other");
    rot("rotten");
    copy("rotten").await.unwrap_err();
    target.head("rotten").await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn law_16_google_copies_with_evidence_and_with_the_key_and_the_class_of_the_target() {
    let cloud = Cloud::google();
    let options = "&kms_key=projects/p/locations/eu/keyRings/r/cryptoKeys/ours&storage_class=NEARLINE";
    let (url, keys) =
        (cloud.url_at(cloud.address(), "guarded/to") + options, Credentials::from_file(&cloud.keys_file()).unwrap());
    let target = open(&url, keys, Connections::default()).await.unwrap();
    copies(Site::of(&cloud).bucket("shore/from", "owner").await, target, |name| cloud.rot(&format!("from/{name}"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn law_16_the_embedded_server_copies_with_evidence() {
    let (directory, keys) = (tempfile::tempdir().unwrap(), Credentials::new("access", "secret"));
    let (listen, bucket_name) = ("127.0.0.1:0".parse().unwrap(), "shore".to_owned());
    let config = BucketConfig { directory: directory.path().to_owned(), listen, bucket_name, credentials: keys.clone() };
    let server = Server::bind(config).await.unwrap();
    let url = format!("s3+http://{}/shore", server.address());
    tokio::spawn(server.run(std::future::pending()));
    let below = async |prefix| open(&format!("{url}/{prefix}"), keys.clone(), Connections::default()).await.unwrap();
    let rot = |name: &str| {
        let path = directory.path().join(format!("from/{name}="));
        std::fs::write(&path, [&[0], &std::fs::read(&path).unwrap()[1..]].concat()).unwrap();
    };
    copies(below("from").await, below("to").await, rot).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_is_never_asked_to_copy() {
    assert!(Site::of(&crate::site::AZURITE).bucket("shore", "owner").await.locate("x").is_none());
}
