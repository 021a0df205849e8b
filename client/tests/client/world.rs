//! The regions' buckets in a temporary directory, a cluster, and clients of it.

use crate::server::{BLOCK, Cluster, record};
use bytes::Bytes;
use farshore_bucket::{BucketConfig, Server};
use farshore_client::Volume;
use farshore_client::internal::{ClientConfig, ClusterEndpoints, FileHandle, FreeSpace, OpenFlags, RegionBucket};
use farshore_objects::slow_line::SlowLine;
use farshore_objects::{Bucket, BucketUrl, Credentials};
use farshore_types::{BucketIdentity, Ino, RegionId, RegionRecord, Uuid, VolumeRecord};
use std::sync::Arc;
use std::time::Duration;

/// Time limit of all waits, so that a test fails instead of hanging.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub struct World {
    pub cluster: Cluster,
    regions: Vec<RegionRecord>,
    dir: tempfile::TempDir,
}

pub const READ_WRITE: OpenFlags = OpenFlags::READ_WRITE;
/// Every write goes to the end of the file.
pub const APPEND: OpenFlags = OpenFlags { read: false, write: true, append: true, truncate: false, keep_set_id: false };

impl World {
    pub async fn start() -> World {
        World::start_with(BLOCK).await
    }

    /// A world whose volume has blocks of this size.
    pub async fn start_with(block_size: u32) -> World {
        World::of(VolumeRecord { block_size, ..record() }).await
    }

    /// A world with a third region, gcp-us, which has only a bucket.
    pub async fn start_with_data_region() -> World {
        let mut volume = record();
        volume.regions.push(RegionRecord::first(RegionId(2), "gcp-us", None, Uuid([3; 16])));
        World::of(volume).await
    }

    pub async fn of(volume: VolumeRecord) -> World {
        let regions = volume.regions.clone();
        let world = World { cluster: Cluster::of(volume).await, regions, dir: tempfile::tempdir().unwrap() };
        for region in &world.regions {
            world.mark(&region.name, region).await;
        }
        world
    }

    /// Makes the bucket in this directory that of the region.
    pub async fn mark(&self, directory: &str, region: &RegionRecord) {
        let RegionRecord { name, incarnation, bucket, .. } = region.clone();
        let identity = BucketIdentity { volume: record().uuid, region: name, incarnation: incarnation.0, bucket };
        let json = serde_json::to_vec(&identity).unwrap();
        self.bucket(directory).await.put_replace("demo/farshore_identity", json.into()).await.unwrap();
    }

    pub fn url(&self, region: &str) -> BucketUrl {
        let directory = self.path(region);
        if !directory.exists() {
            std::fs::create_dir_all(&directory).unwrap();
        }
        BucketUrl::parse(&format!("file://{}", directory.display())).unwrap()
    }

    pub fn path(&self, region: &str) -> std::path::PathBuf {
        self.dir.path().join(region)
    }

    pub async fn bucket(&self, region: &str) -> Arc<dyn Bucket> {
        farshore_objects::open(&self.url(region), None).await.unwrap()
    }

    pub fn cache_dir(&self) -> std::path::PathBuf {
        self.dir.path().join("cache")
    }

    pub fn config(&self, region: &str) -> ClientConfig {
        let bucket = |name: &str| RegionBucket { region: name.to_owned(), url: self.url(name), credentials: None };
        let nodes = vec![self.cluster.address.to_string()];
        let cluster = ClusterEndpoints { region: "us-east".to_owned(), nodes };
        let buckets = self.regions.iter().map(|region| bucket(&region.name)).collect();
        let mut config = ClientConfig::new(
            farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
            "demo",
            region,
            vec![cluster],
            buckets,
        );
        config.background_jobs = false;
        config.call_timeout = PATIENCE;
        // The machine's disk may be nearly full.
        config.cache_free = FreeSpace::Bytes(0);
        config
    }

    pub async fn client(&self, region: &str) -> Arc<Volume> {
        Volume::connect(self.config(region)).await.unwrap()
    }

    /// Puts the bucket of us-east, which `config` names, behind a line with this rate. A connection that moves no bytes for two seconds is silent.
    pub async fn slow_line(&self, config: &mut ClientConfig, bytes_per_second: u64) -> SlowLine {
        let credentials = Credentials::new("access", "secret");
        let (directory, listen) = (self.path("us-east"), "127.0.0.1:0".parse().unwrap());
        let of_server = BucketConfig { directory, listen, bucket_name: "shore".to_owned(), credentials: credentials.clone() };
        let server = Server::bind(of_server).await.unwrap();
        let line = SlowLine::to(server.address(), bytes_per_second).await.unwrap();
        tokio::spawn(server.run(std::future::pending()));
        config.connections.silence = Duration::from_secs(2);
        config.buckets[0].url = BucketUrl::parse(&format!("s3+http://{}/shore", line.address())).unwrap();
        config.buckets[0].credentials = Some(credentials);
        line
    }

    /// Names of all blocks in a region's bucket.
    pub async fn blocks(&self, region: &str) -> Vec<String> {
        let page = self.bucket(region).await.list("demo/chunks/", None, 10_000).await.unwrap();
        page.objects.into_iter().map(|object| object.name).collect()
    }

    /// Makes a bucket fail: puts a file where its directory was.
    pub fn break_bucket(&self, region: &str) {
        std::fs::write(self.path(region).with_extension("away"), b"").unwrap();
        self.exchange_bucket(region);
    }

    pub fn mend_bucket(&self, region: &str) {
        self.exchange_bucket(region);
        std::fs::remove_file(self.path(region).with_extension("away")).unwrap();
    }

    /// It takes one step, because a client would make the directory anew while its name is free.
    fn exchange_bucket(&self, region: &str) {
        let paths = [self.path(region), self.path(region).with_extension("away")];
        let [one, other] = paths.map(|path| std::ffi::CString::new(path.into_os_string().into_encoded_bytes()).unwrap());
        // SAFETY: both paths end in a zero.
        let result =
            unsafe { libc::renameat2(libc::AT_FDCWD, one.as_ptr(), libc::AT_FDCWD, other.as_ptr(), libc::RENAME_EXCHANGE) };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    }

    /// Moves all blocks from one bucket to the other.
    pub async fn move_blocks(&self, from: &str, to: &str) {
        let (source, target) = (self.bucket(from).await, self.bucket(to).await);
        for name in self.blocks(from).await {
            let (data, meta) = source.get(&name).await.unwrap();
            target.put_new(&name, data, meta.crc32c.unwrap()).await.unwrap();
            source.delete(&name).await.unwrap();
        }
    }
}

pub async fn create(volume: &Volume, name: &str) -> FileHandle {
    volume.create(Ino::ROOT, name.as_bytes(), 0o644, (0, 0), READ_WRITE).await.unwrap().0
}

pub async fn open(volume: &Volume, name: &str) -> FileHandle {
    let attr = volume.lookup(Ino::ROOT, name.as_bytes()).await.unwrap();
    let flags = if volume.is_read_only() { OpenFlags { read: true, ..OpenFlags::default() } } else { READ_WRITE };
    volume.open(attr.ino, flags).await.unwrap().0
}

pub async fn write_all(volume: &Arc<Volume>, name: &str, data: &[u8]) {
    let handle = create(volume, name).await;
    volume.write(&handle, 0, Bytes::copy_from_slice(data)).await.unwrap();
    volume.release(handle).await.unwrap();
}

pub async fn read_all(volume: &Arc<Volume>, name: &str) -> Vec<u8> {
    let handle = open(volume, name).await;
    let mut all = Vec::new();
    loop {
        let data = volume.read(&handle, all.len() as u64, 100_000).await.unwrap();
        if data.is_empty() {
            volume.release(handle).await.unwrap();
            return all;
        }
        all.extend_from_slice(&data);
    }
}

/// Pseudo-random bytes, so that misplaced data is noticed.
pub fn pattern(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    (0..len)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state as u8
        })
        .collect()
}

/// Waits until `done` returns true. `what` names the event in the panic message.
pub async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !done() {
        assert!(tokio::time::Instant::now() < deadline, "never happened: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
