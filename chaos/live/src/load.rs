//! Writers that create files through a mount until they are stopped. They record the acknowledged files and the duration of
//! the longest call.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The most files in one directory.
const FILES_IN_DIRECTORY: u64 = 500;

/// Running writers.
pub struct Load {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    /// Each writer passes it before each file.
    gate: Arc<RwLock<()>>,
    writers: Vec<JoinHandle<Written>>,
}

/// The results of the writers.
#[derive(Clone, Debug, Default)]
pub struct Written {
    /// Acknowledged files, relative to the target directory. Each file contains its own name.
    pub files: Vec<PathBuf>,
    /// The duration of the longest call.
    pub longest: Duration,
}

impl Load {
    /// Starts `writers` threads that make files below `root`. They pause in between, or they would take the processors of all other scenarios.
    pub fn start(root: &Path, writers: usize) -> Load {
        Load::with_pause(root, writers, Duration::from_millis(100), false)
    }

    /// Starts one writer that leaves most of the processors to others, for long scenarios.
    pub fn steady(root: &Path) -> Load {
        Load::with_pause(root, 1, Duration::from_millis(30), false)
    }

    /// Starts one writer that makes only a few files in a second.
    pub fn slow(root: &Path) -> Load {
        Load::with_pause(root, 1, Duration::from_millis(300), false)
    }

    /// Starts one slow writer that also calls `fsync`, so that a commit which fails is a call that fails.
    pub fn durable(root: &Path) -> Load {
        Load::with_pause(root, 1, Duration::from_millis(300), true)
    }

    fn with_pause(root: &Path, writers: usize, pause: Duration, syncs: bool) -> Load {
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let gate = Arc::new(RwLock::new(()));
        let one = |number: usize| {
            let (root, stop, written, gate) = (root.to_owned(), stop.clone(), written.clone(), gate.clone());
            let goes_on = move || gate.read().is_ok() && !stop.load(Ordering::Relaxed);
            std::thread::spawn(move || write(&root, number, pause, syncs, goes_on, &written))
        };
        Load { writers: (0..writers).map(one).collect(), stop, written, gate }
    }

    /// Lets the writers begin no file until `work` has ended.
    pub fn rest_during(&self, work: impl FnOnce()) {
        let _closed = self.gate.write();
        work();
    }

    /// The number of acknowledged files so far.
    pub fn count(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Waits until `files` more files are acknowledged.
    pub fn wait_for_more(&self, files: u64, bound: Duration) {
        let goal = self.count() + files;
        crate::wait_for(&format!("{files} more files"), bound, || (self.count() >= goal).then_some(()));
    }

    /// Stops the writers; fails if any call failed.
    pub fn finish(self) -> Written {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Written::default();
        for writer in self.writers {
            let one = writer.join().expect("no call failed");
            all.files.extend(one.files);
            all.longest = all.longest.max(one.longest);
        }
        all
    }
}

impl Written {
    /// Panics unless every file exists below `root` with its contents.
    pub fn assert_in(&self, root: &Path) {
        for file in &self.files {
            let content = fs::read(root.join(file)).unwrap_or_else(|error| panic!("{} is lost: {error}", file.display()));
            assert_eq!(content, file.as_os_str().as_encoded_bytes(), "{}", file.display());
        }
    }
}

/// Writes a file, and succeeds only if it is acknowledged. `fs::write` ignores the result of `close`.
pub fn write_durably(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = fs::File::create(path)?;
    file.write_all(content)?;
    file.sync_all()
}

fn write(root: &Path, number: usize, pause: Duration, syncs: bool, goes_on: impl Fn() -> bool, written: &AtomicU64) -> Written {
    let mut done = Written::default();
    let timed = |what: &mut dyn FnMut() -> std::io::Result<()>, path: &Path| {
        let began = Instant::now();
        what().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        began.elapsed()
    };
    for at in (0..).take_while(|_| goes_on()) {
        let directory = PathBuf::from(format!("w{number}-{}", at / FILES_IN_DIRECTORY));
        if at % FILES_IN_DIRECTORY == 0 {
            let path = root.join(&directory);
            done.longest = done.longest.max(timed(&mut || fs::create_dir(&path), &path));
        }
        let name = directory.join(format!("f{at}"));
        let path = root.join(&name);
        let mut create = || {
            let mut file = fs::File::create_new(&path)?;
            file.write_all(name.as_os_str().as_encoded_bytes())?;
            if syncs { file.sync_all() } else { Ok(()) }
        };
        let took = timed(&mut create, &path);
        done.longest = done.longest.max(took);
        done.files.push(name);
        written.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(pause);
    }
    done
}
