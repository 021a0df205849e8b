//! Trees from a line of text, a bucket on the embedded server, and a store with planted faults.

use async_trait::async_trait;
use farshore_bucket::{BucketConfig, Server};
use farshore_objects::{BucketUrl, Credentials, PlainBucket};
use farshore_treesync::*;
use farshore_types::NewNode;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use tempfile::TempDir;

pub struct Tree(TempDir);

impl Tree {
    /// The words are `file=content`, `link>target` and `directory/`.
    pub fn of(words: &str) -> Tree {
        let tree = Tree(tempfile::tempdir().unwrap());
        for word in words.split_whitespace() {
            let (name, rest) = word.split_once(['=', '>']).unwrap_or((word, ""));
            let path = tree.path(name);
            fs::create_dir_all(if word.ends_with('/') { &path } else { path.parent().unwrap() }).unwrap();
            if word.contains('=') {
                fs::write(path, rest).unwrap();
            } else if word.contains('>') {
                std::os::unix::fs::symlink(rest, path).unwrap();
            }
        }
        tree
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn store(&self) -> Arc<dyn Store> {
        self.below("")
    }

    pub fn below(&self, name: &str) -> Arc<dyn Store> {
        Arc::new(Directory::new(&self.path(name)).unwrap())
    }

    pub fn touch(&self, name: &str, seconds: u64) {
        fs::File::open(self.path(name)).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
    }

    pub fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    /// The inverse of [`Tree::of`], which names only directories that are empty.
    pub fn words(&self) -> String {
        let mut all = words(self.0.path(), "");
        all.sort();
        all.join(" ")
    }
}

fn words(directory: &Path, above: &str) -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, key) = (entry.path(), format!("{above}{}", entry.file_name().display()));
        match entry.file_type().unwrap() {
            kind if kind.is_symlink() => all.push(format!("{key}>{}", fs::read_link(path).unwrap().display())),
            kind if kind.is_file() => all.push(format!("{key}={}", fs::read_to_string(path).unwrap())),
            _ => all.extend(words(&path, &format!("{key}/"))),
        }
    }
    if all.is_empty() && !above.is_empty() { vec![above.to_owned()] } else { all }
}

pub struct Outcome {
    pub ended: Result<(), Error>,
    pub counts: Counts,
    pub failures: String,
}

impl Outcome {
    #[track_caller]
    pub fn done(self) -> Counts {
        assert_eq!((self.ended, self.failures), (Ok(()), String::new()));
        self.counts
    }
}

pub async fn run(source: Arc<dyn Store>, destination: Arc<dyn Store>, set: impl FnOnce(&mut Options)) -> Outcome {
    let (mut options, failures) = (Options::default(), Arc::new(Mutex::new(String::new())));
    set(&mut options);
    let noted = failures.clone();
    let monitor = Arc::new(Monitor::new(move |event| {
        if let Event::Failed(error) = event {
            noted.lock().unwrap().push_str(&format!("{error}\n"));
        }
    }));
    let ended = sync(source, destination, options, monitor.clone()).await;
    Outcome { ended, counts: monitor.counts(), failures: failures.lock().unwrap().clone() }
}

/// What changes from now on has a later ctime in whole seconds. The kernel's clock for files lags by a tick.
pub async fn next_second() {
    tokio::time::sleep(Duration::from_millis(1050)).await;
}

pub fn keys() -> Option<Credentials> {
    Some(Credentials::new("access", "secret"))
}

pub fn url(address: SocketAddr, prefix: &str) -> BucketUrl {
    BucketUrl::parse(&format!("s3+http://{address}/shore/{prefix}")).unwrap()
}

pub struct Served {
    pub address: SocketAddr,
    directory: TempDir,
}

impl Served {
    pub async fn start() -> Served {
        let (directory, listen) = (tempfile::tempdir().unwrap(), "127.0.0.1:0".parse().unwrap());
        let config = BucketConfig {
            directory: directory.path().into(),
            listen,
            bucket_name: "shore".into(),
            credentials: keys().unwrap(),
        };
        let server = Server::bind(config).await.unwrap();
        let address = server.address();
        tokio::spawn(server.run(std::future::pending()));
        Served { address, directory }
    }

    pub async fn store(&self, prefix: &str) -> Arc<dyn Store> {
        Arc::new(Bucket::open(&url(self.address, prefix), keys()).await.unwrap())
    }

    pub async fn objects(&self) -> PlainBucket {
        PlainBucket::open(&url(self.address, ""), keys()).await.unwrap()
    }

    /// Parts of uploads that have not ended.
    pub fn parts(&self) -> usize {
        fs::read_dir(self.directory.path().join(".tmp")).unwrap().count()
    }
}

/// A store whose listing, and the content that it gets, pass through a function.
pub struct Planted {
    store: Arc<dyn Store>,
    listing: Box<dyn Fn(Listing) -> Listing + Send + Sync>,
    content: Box<dyn Fn(Content) -> Content + Send + Sync>,
    /// Runs when the store is flushed, as a conflict of write-back does.
    undo: Option<Box<dyn Fn() + Send + Sync>>,
}

impl Planted {
    pub fn listing(store: Arc<dyn Store>, change: impl Fn(Listing) -> Listing + Send + Sync + 'static) -> Arc<dyn Store> {
        Arc::new(Planted { store, listing: Box::new(change), content: Box::new(|content| content), undo: None })
    }

    pub fn content(store: Arc<dyn Store>, change: impl Fn(Content) -> Content + Send + Sync + 'static) -> Arc<dyn Store> {
        Arc::new(Planted { store, listing: Box::new(|listing| listing), content: Box::new(change), undo: None })
    }

    pub fn undoing(store: Arc<dyn Store>, undo: impl Fn() + Send + Sync + 'static) -> Arc<dyn Store> {
        Arc::new(Planted {
            store,
            listing: Box::new(|listing| listing),
            content: Box::new(|content| content),
            undo: Some(Box::new(undo)),
        })
    }
}

#[async_trait]
impl Store for Planted {
    fn place(&self) -> Vec<u8> {
        format!("{self:p}/").into_bytes()
    }

    fn is_file_system(&self) -> bool {
        self.store.is_file_system()
    }

    async fn prepare(&self, missing: Missing) -> Result<(), Error> {
        self.store.prepare(missing).await
    }

    fn list(&self, scan: Scan) -> Listing {
        (self.listing)(self.store.list(scan))
    }

    async fn stat(&self, key: &[u8], follows_links: bool) -> Result<Option<Entry>, Error> {
        self.store.stat(key, follows_links).await
    }

    async fn open(&self, entry: &Entry, follows_links: bool) -> Result<Arc<dyn Reader>, Error> {
        self.store.open(entry, follows_links).await
    }

    async fn read_link(&self, link: &Entry) -> Result<Vec<u8>, Error> {
        self.store.read_link(link).await
    }

    async fn write(&self, key: &[u8], content: Content, attributes: Attributes, inherit: Inherit) -> Result<(), Error> {
        self.store.write(key, (self.content)(content), attributes, inherit).await
    }

    async fn make(&self, key: &[u8], node: NewNode, attributes: Attributes, limit: Limit) -> Result<(), Error> {
        self.store.make(key, node, attributes, limit).await
    }

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error> {
        self.store.set_attributes(key, attributes).await
    }

    async fn remove(&self, key: &[u8]) -> Result<bool, Error> {
        self.store.remove(key).await
    }

    fn may_undo(&self) -> bool {
        self.undo.is_some()
    }

    async fn persist(&self) -> Result<(), Error> {
        self.undo.iter().for_each(|undo| undo());
        Ok(())
    }
}
