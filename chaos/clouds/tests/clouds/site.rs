//! The checks that every kind of bucket goes through.

use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_objects::conformance::{self, faults, refusals};
use farshore_objects::slow_line::SlowLine;
use farshore_objects::{Bandwidth, Bucket, BucketError, BucketUrl, Connections, Credentials, Transfer, open_with};
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub static MOTO: LazyLock<Cloud> = LazyLock::new(Cloud::amazon);
pub static AZURITE: LazyLock<Cloud> = LazyLock::new(Cloud::azure);

/// Bytes a second of the slow line.
const RATE: usize = 64 << 10;
/// The longest time that a connection may stand still. A transfer over the slow line takes twice as long.
const SILENCE: Duration = Duration::from_secs(2);

pub fn impatient() -> Connections {
    Connections { silence: SILENCE, ..Connections::default() }
}

pub async fn open(url: &str, keys: Credentials, connections: Connections) -> Result<Arc<dyn Bucket>, BucketError> {
    farshore_azure::register();
    farshore_google::register();
    farshore_opendal::register();
    open_with(&BucketUrl::parse(url).unwrap(), Some(keys), connections).await
}

/// The reason why a bucket is not opened.
pub async fn refusal(url: &str, keys: Credentials) -> String {
    let told = open(url, keys, Connections::default()).await.unwrap_err().to_string();
    assert!(!told.contains("canary"), "{told}");
    told
}

/// A server of a cloud, and the kind of URL by which it is used.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    pub cloud: &'a Cloud,
    pub address: SocketAddr,
    pub url: fn(&Cloud, SocketAddr, &str) -> String,
}

impl Site<'_> {
    pub fn of(cloud: &Cloud) -> Site<'_> {
        Site { cloud, address: cloud.address(), url: Cloud::url_at }
    }

    pub async fn bucket(self, path: &str, user: &str) -> Arc<dyn Bucket> {
        self.bucket_at(self.address, path, user, Connections::default()).await
    }

    pub async fn bucket_at(self, address: SocketAddr, path: &str, user: &str, connections: Connections) -> Arc<dyn Bucket> {
        let keys = Credentials::from_file(&self.cloud.file(&format!("{user}.keys"))).unwrap();
        open(&(self.url)(self.cloud, address, path), keys, connections).await.unwrap()
    }

    pub async fn conforms(self, listed: usize) {
        let rot = |name: &str| self.cloud.rot(&format!("suite/{name}"));
        conformance::all_listing(self.bucket("shore/suite", "owner").await, &rot, listed).await;
    }

    pub async fn survives_faults(self) {
        let open = async |address, connections| self.bucket_at(address, "shore/faulty", "owner", connections).await;
        faults::all(self.address, &open).await;
        faults::changed(self.address, &open).await;
    }

    pub async fn tells_refusals(self) {
        refusals::missing_bucket(&*self.bucket("elsewhere", "owner").await).await;
        refusals::no_right_to_list(&*self.bucket("shore/strict", "no_listing").await).await;
        refusals::wrong_keys(&*self.refused("wrong").await).await;
    }

    /// Law 31: opens the bucket with keys that are refused, and checks that the error names their file and no secret.
    pub async fn refused(self, user: &str) -> Arc<dyn Bucket> {
        let bucket = self.bucket("shore", user).await;
        for error in [bucket.get("x").await.unwrap_err(), bucket.list("", None, 1).await.unwrap_err()] {
            let told = format!("{bucket:?} {error} {error:?}");
            assert!(told.contains(&format!("{user}.keys")) && !told.contains("canary") && !told.contains("sig="), "{told}");
        }
        bucket
    }

    /// Law 27: slow transfers report their progress, paced ones wait for their turn, and silent ones end.
    pub async fn watches_its_line(self) {
        let (line, dead) = (SlowLine::to(self.address, RATE as u64).await.unwrap(), SlowLine::to(self.address, 1).await.unwrap());
        dead.die();
        let behind = |address| self.bucket_at(address, "shore/line", "owner", impatient());
        let (near, far, gone) =
            (self.bucket("shore/line", "owner").await, behind(line.address()).await, behind(dead.address()).await);
        let (data, transfer) = (Bytes::from(vec![7; 4 * RATE]), Transfer::new(None));
        near.put_replace("down", data.clone()).await.unwrap();
        let (up, down, lost, unheard) = tokio::join!(
            transfer.run(far.put_replace("up", data.clone())),
            transfer.run(far.get("down")),
            gone.put_replace("x", data.clone()),
            gone.head("x")
        );
        assert_eq!((up, down.map(|(found, _)| found == data)), (Ok(()), Ok(true)));
        assert!(transfer.acknowledged() > RATE as u64 && transfer.received() > RATE as u64, "{transfer:?}");
        assert!(line.sent() < 5 * RATE as u64, "the upload was sent once");
        for error in [lost.unwrap_err(), unheard.unwrap_err()] {
            assert!(error.is_transient() && error.to_string().contains("nothing moved"), "{error}");
        }
        let paced = Transfer::new(Some(Arc::new(Bandwidth::new(1))));
        let upload = tokio::time::timeout(SILENCE / 4, paced.run(near.put_replace("paced", data)));
        assert!(upload.await.is_err(), "at one byte a second this takes days");
    }
}

/// A cloud that is stopped answers again when it is resumed. One that is killed does not.
pub async fn stops_and_dies(mut cloud: Cloud) {
    let (site, address) = (Site::of(&cloud), cloud.address());
    let (bucket, hasty) = (site.bucket("shore", "owner").await, site.bucket_at(address, "shore", "owner", impatient()).await);
    bucket.put_replace("kept", Bytes::from_static(b"1")).await.unwrap();
    cloud.stop();
    assert!(matches!(hasty.head("kept").await, Err(BucketError::Unreachable { .. })));
    cloud.resume();
    bucket.head("kept").await.unwrap();
    hasty.head("kept").await.unwrap();
    cloud.kill();
    for error in [bucket.head("kept").await.unwrap_err(), bucket.get("kept").await.unwrap_err()] {
        assert!(matches!(error, BucketError::Unreachable { .. }), "{error:?}");
    }
}
