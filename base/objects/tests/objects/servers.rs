//! The conformance suite on MinIO and SeaweedFS. These are the real servers, each as one process on loopback.

use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_objects::conformance::faults::{self, Fault, Proxy};
use farshore_objects::conformance::{self, AbsentReplacement, Departures, refusals};
use farshore_objects::{BucketError, BucketUrl, Connections, Credentials, OldVersions, check_conditions, open_with};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::{JoinSet, block_in_place};

/// More than either server lists in one answer.
const LISTED_OBJECTS: usize = 1_050;
/// The last of the suite's 16 racers may wait half a minute for SeaweedFS's lock.
const SILENCE: Duration = Duration::from_secs(90);
/// Probes that run at the same time, as those of several nodes do.
const PROBES: usize = 12;

/// Writes an object again with another first byte, and with its former metadata.
async fn rot(server: &Cloud, key: &str) {
    let client = crate::moto::client(server);
    let found = client.get_object().bucket("shore").key(key).send().await.unwrap();
    let mut data = found.body.collect().await.unwrap().to_vec();
    data[0] ^= 1;
    client.put_object().bucket("shore").key(key).set_metadata(found.metadata).body(data.into()).send().await.unwrap();
}

async fn conforms(server: &Cloud, departures: Departures) {
    let open = async |address, path: &str, user: &str, connections| {
        let keys = Credentials::from_file(&server.file(&format!("{user}.keys"))).unwrap();
        open_with(&BucketUrl::parse(&server.url_at(address, path)).unwrap(), Some(keys), connections).await.unwrap()
    };
    let (address, usual) = (server.address(), Connections::default());
    let patient = open(address, "shore/suite", "owner", Connections { silence: SILENCE, ..usual }).await;
    let rot = |name: &str| block_in_place(|| Handle::current().block_on(rot(server, &format!("suite/{name}"))));
    conformance::all_except(patient, &rot, LISTED_OBJECTS, departures).await;
    let faulty = async |address, connections| open(address, "shore/faulty", "owner", connections).await;
    faults::all(address, &faulty).await;
    faults::changed(address, &faulty).await;
    refusals::wrong_keys(&*open(address, "shore", "wrong", usual).await).await;

    // After its first upload, a client sends only the checksum that the server verifies.
    let proxy = Proxy::before(address).await.unwrap();
    let (bucket, data) = (faulty(proxy.address(), usual).await, Bytes::from(vec![7; 10_000]));
    bucket.put_replace("first", data.clone()).await.unwrap();
    proxy.plan(&[Fault::Changed]);
    bucket.put_replace("second", data.clone()).await.unwrap();
    assert!(bucket.get("second").await.unwrap().0 == data);
    assert_eq!(bucket.retention("second").await, Ok(OldVersions::Dropped.into()));

    let bucket = open(address, "shore/probes", "owner", usual).await;
    let mut probes = JoinSet::new();
    for probe in 0..PROBES {
        let bucket = bucket.clone();
        probes.spawn(async move { check_conditions(&bucket, &probe.to_string()).await });
    }
    assert_eq!(probes.join_all().await, vec![Ok(()); PROBES]);
    assert_eq!(bucket.list("", None, 100).await.unwrap().objects, []);
    // SeaweedFS denies a write there, since it would create the bucket. Farshore reads a bucket before it writes to it.
    let missing = open(address, "elsewhere", "owner", usual).await;
    for end in [missing.get("x").await.map(drop), missing.list("", None, 1).await.map(drop)] {
        assert!(matches!(end, Err(BucketError::NoBucket { .. })), "{end:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO, which `./verify --all servers` installs"]
async fn minio_conforms() {
    conforms(&Cloud::minio(), Departures { absent: AbsentReplacement::Created, ..Departures::ANY }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS, which `./verify --all servers` installs"]
async fn seaweedfs_conforms() {
    conforms(&Cloud::seaweedfs(), Departures { names_are_paths: true, lists_by_directory: true, ..Departures::default() }).await;
}
