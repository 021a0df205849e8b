//! Handovers in a row, while mounts of both regions write. `FARSHORE_HANDOVERS=60` makes more of them.

use super::*;
use farshore_live::{Caller, Random, from_env, fuse};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// So many have each of the [`TROUBLES`] in both regions.
const HANDOVERS: u64 = 30;
/// The pause between two files of a writer, which leaves the processors to other scenarios.
const PACE: Duration = Duration::from_millis(150);
/// An upload stops for a handover in the middle of a block.
const HALF: usize = 2 * BLOCK + 1000;
/// All that a program may notice of a failover: ESTALE and EIO.
const FAILOVER_ERRORS: [&str; 2] = ["Stale file handle", "Input/output error"];

/// The state of the old primary's region at a failover.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Running,
    /// It runs, but the target lacks blocks and is promoted at its data.
    Ahead,
    Paused,
    Killed,
}

/// Every third handover has the next of these. Their number is odd, so each meets both regions.
const TROUBLES: [Trouble; 5] = [Trouble::Running, Trouble::Paused, Trouble::Ahead, Trouble::Killed, Trouble::Running];

#[derive(Default)]
struct Outcomes {
    /// Names and contents. A content of [`HALF`] bytes may be followed by more, which was not acknowledged.
    acknowledged: Vec<(String, Vec<u8>)>,
    errors: Vec<String>,
}

/// Writes small files, and goes on after errors, until it is finished or dropped.
struct Writer {
    outcomes: Arc<Mutex<Outcomes>>,
    running: SyncSender<()>,
    thread: JoinHandle<()>,
}

impl Writer {
    fn start(mount: &Mount, prefix: &'static str) -> Writer {
        let (outcomes, (running, stopped)) = (Arc::new(Mutex::new(Outcomes::default())), sync_channel(0));
        let (root, noted) = (mount.path().to_owned(), outcomes.clone());
        let thread = std::thread::spawn(move || {
            for number in (0..u64::MAX).take_while(|_| stopped.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout)) {
                let (name, content) = (format!("{prefix}-{number}"), Random::new(number).bytes(100));
                match write_durably(&root.join(&name), &content) {
                    Ok(()) => noted.lock().unwrap().acknowledged.push((name, content)),
                    Err(error) => noted.lock().unwrap().errors.push(format!("{name}: {error}")),
                }
            }
        });
        Writer { outcomes, running, thread }
    }

    /// Waits until a file is acknowledged that was begun after this call. Returns the errors since the last call.
    fn advance(&self) -> Vec<String> {
        let look = || {
            let outcomes = self.outcomes.lock().unwrap();
            (outcomes.acknowledged.len(), outcomes.errors.last().cloned())
        };
        let goal = look().0 + 2;
        wait_until("a writer to go on", look, |(count, _)| *count >= goal);
        std::mem::take(&mut self.outcomes.lock().unwrap().errors)
    }

    fn finish(self) -> Vec<(String, Vec<u8>)> {
        drop(self.running);
        self.thread.join().unwrap();
        std::mem::take(&mut self.outcomes.lock().unwrap().acknowledged)
    }
}

/// The files that programs hold open on one mount during a handover. Each file gets half of the content before it, and half after it.
struct OpenFiles {
    name: String,
    content: Vec<u8>,
    open: File,
    unlinked: File,
    upload: Upload,
}

impl OpenFiles {
    fn begin(mount: &Mount, name: String, content: Vec<u8>) -> OpenFiles {
        let path = |kind: &str| mount.join(format!("{name}-{kind}"));
        let [open, unlinked] = ["open", "unlinked"].map(|kind| {
            let file = File::create_new(path(kind)).unwrap();
            file.write_all_at(&content[..HALF], 0).unwrap();
            file.sync_all().unwrap();
            file
        });
        open.lock().unwrap();
        fs::remove_file(path("unlinked")).unwrap();
        let upload = Upload::begin(&path("upload"), &content[..HALF]);
        OpenFiles { name, content, open, unlinked, upload }
    }

    fn finish(self, mount: &Mount, outcomes: &mut Outcomes) {
        let OpenFiles { name, content, open, unlinked, upload } = self;
        let is_unlocked = File::open(mount.join(format!("{name}-open"))).is_ok_and(|other| other.try_lock().is_ok());
        let complete = |file: File| {
            let mut read = vec![0; content.len()];
            let written = file.write_all_at(&content[HALF..], HALF as u64).and_then(|()| file.sync_all());
            written.and_then(|()| file.read_exact_at(&mut read, 0)).map_err(|error| error.to_string())?;
            if read == content { Ok(()) } else { Err("it has another content".to_owned()) }
        };
        let ends = [("open", complete(open)), ("unlinked", complete(unlinked)), ("upload", upload.finish(&content[HALF..]))];
        if ends[0].1.is_err() {
            outcomes.acknowledged.push((format!("{name}-open"), content[..HALF].to_vec()));
        } else {
            assert!(!is_unlocked, "{name}-open works, and its lock is gone");
        }
        for (kind, end) in ends {
            match end {
                Ok(()) if kind == "unlinked" => {}
                Ok(()) => outcomes.acknowledged.push((format!("{name}-{kind}"), content.clone())),
                Err(error) => outcomes.errors.push(format!("{name}-{kind}: {error}")),
            }
        }
    }
}

/// Promotes `to`, and makes `from` its mirror. `writer` writes in the region `from`.
fn fail_over(world: &World, from: &str, to: &str, trouble: Trouble, writer: &Writer) {
    let promote = |flags: &str| run(world, to, &format!("failover demo --to {to} {flags}"));
    let dead = format!("--at metadata --confirm-dead {from}");
    match trouble {
        Trouble::Running => drop(promote("--at metadata --accept-divergence")),
        Trouble::Ahead => {
            run(world, to, &format!("replication pause demo --target {to}"));
            writer.advance();
            promote("--at data --accept-divergence");
            run(world, to, &format!("replication resume demo --target {to}"));
        }
        Trouble::Paused => {
            world.pause_region(from);
            promote(&dead);
            world.resume_region(from);
        }
        Trouble::Killed => {
            world.kill_region(from);
            promote(&dead);
            world.start_region(from);
        }
    }
    run(world, from, &format!("failback demo --to {from} --stay-mirror"));
}

/// Waits until the primary at `node` frees unlinked files, which a new one does only after a grace.
fn wait_purge(world: &World, node: &str, mount: &Mount) {
    let (path, mut caller) = (mount.join("unheld"), Caller::open_at(world, node, [1; 16]));
    write_durably(&path, b"unheld").unwrap();
    let ino = Ino::from_number(path.metadata().unwrap().ino());
    assert!(caller.finds(ino));
    fs::remove_file(path).unwrap();
    wait_for("the file that nobody holds to be freed", SOON, || (!caller.finds(ino)).then_some(()));
}

/// Whether anything of a file is lost. Panics unless its lines of the manifest explain each byte of that.
fn is_lost(mount: &Mount, name: &str, content: &[u8], lines: &[Value]) -> bool {
    let path = format!("/{name}");
    let lines: Vec<&Value> = lines.iter().filter(|line| line["path"] == path).collect();
    let read = fs::read(mount.join(name)).unwrap_or_else(|error| {
        let is_listed = lines.iter().any(|line| line["operation"] == "create");
        assert!(error.kind() == ErrorKind::NotFound && is_listed, "{name} was acknowledged: {error}; listed: {lines:?}");
        vec![]
    });
    assert!(read.len() <= content.len() || content.len() == HALF, "{name} has grown to {} bytes", read.len());
    if read.starts_with(content) {
        return false;
    }
    let mut listed = vec![];
    for range in lines.iter().filter(|line| line["operation"] == "write").flat_map(|line| line["ranges"].as_array().unwrap()) {
        let [offset, length] = ["offset", "length"].map(|key| range[key].as_u64().unwrap() as usize);
        listed.push(offset..offset + length);
    }
    let is_unexplained = |at: &usize| read.get(*at) != content.get(*at) && !listed.iter().any(|range| range.contains(at));
    assert_eq!((0..content.len()).find(is_unexplained), None, "this byte of {name} differs, and is not in {lines:?}");
    true
}

fn assert_read_or_listed(world: &World, acknowledged: &[(String, Vec<u8>)]) {
    let (manifest, fresh) = (complete_manifest(world), mount_near(world, "fresh"));
    let lines = manifest["lines"].as_array().unwrap();
    let lost = acknowledged.iter().filter(|(name, content)| is_lost(&fresh, name, content, lines)).count();
    assert!(lost > 0, "the failovers at data have lost nothing, so the manifest was not tested");
    let epoch = &lines[0]["epoch"];
    let of_epoch: Value = lines.iter().filter(|line| line["epoch"] == *epoch).cloned().collect();
    assert_ne!(of_epoch, manifest["lines"], "several epochs have lost something");
    assert_eq!(run(world, MIRROR, &format!("manifest show demo --epoch {epoch}"))["lines"], of_epoch);
    for line in lines {
        if line["operation"] == "create" && line["status"] == "acknowledged" {
            assert!(!fresh.join(line["path"].as_str().unwrap().trim_start_matches('/')).exists(), "this is not lost: {line}");
        }
    }
}

#[test]
fn law_22_after_many_handovers_everything_acknowledged_is_read_back_or_in_the_manifest() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (regions, mounts) = ([PRIMARY, MIRROR], [mount_near(&world, "near"), mount_far(&world)]);
    world.wait_recoverable();
    let writers = [0, 1].map(|at| Writer::start(&mounts[at], regions[at]));
    let (mut outcomes, mut random) = (Outcomes::default(), Random::new(4));
    for round in 0..from_env("FARSHORE_HANDOVERS", HANDOVERS) as usize {
        let (from, to) = (regions[round % 2], regions[1 - round % 2]);
        let trouble = (round % 3 == 1).then_some(TROUBLES[round / 3 % TROUBLES.len()]);
        eprintln!("handover {round}, from {from} to {to}; trouble: {trouble:?}");
        let held = [0, 1].map(|at| OpenFiles::begin(&mounts[at], format!("held-{round}-{at}"), random.bytes(2 * HALF)));
        match trouble {
            Some(trouble) => fail_over(&world, from, to, trouble, &writers[round % 2]),
            None => drop(run(&world, to, &format!("switchover demo --to {to} --timeout 2m"))),
        }
        assert_eq!(world.standing(to).role, Role::Primary);
        wait_follows(&world, from, to);
        if round == 0 {
            wait_purge(&world, "euw-a", &mounts[1]);
        }
        // A mount that has lost a lock in a failover takes changes again only when the locked file is closed (law 33).
        outcomes.errors = if trouble.is_none() { writers.iter().flat_map(Writer::advance).collect() } else { vec![] };
        held.into_iter().zip(&mounts).for_each(|(held, mount)| held.finish(mount, &mut outcomes));
        outcomes.errors.extend(writers.iter().flat_map(Writer::advance));
        let is_allowed = |error: &String| trouble.is_some() && FAILOVER_ERRORS.iter().any(|words| error.contains(*words));
        assert!(outcomes.errors.iter().all(is_allowed), "programs have noticed too much: {:?}", outcomes.errors);
    }
    outcomes.acknowledged.extend(writers.into_iter().flat_map(Writer::finish));
    world.wait_recoverable();
    assert_read_or_listed(&world, &outcomes.acknowledged);
}
