//! The dispatcher with 10,000 workers, on a simulated clock. The owed rows are generated as they are read.
//!
//! `FARSHORE_OWED=100000000 cargo test -p farshore-syncer scale -- --nocapture` runs it with more than a million blocks.

use crate::fixture::*;
use farshore_meta::kv::{KvRead, Order, Rows, Space, StorageError};
use farshore_syncer::*;
use farshore_types::*;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, HashMap};

const WORKERS: u128 = 10_000;
const SLOTS: u32 = 4;
const SIZE: u32 = 4 << 20;
const TICK: LocalTime = 10_000;
const SECOND: LocalTime = 1_000_000;
const LEASE: LocalTime = 30 * SECOND;
/// A worker that hangs goes on after so long, and finishes the copies whose leases have expired.
const HANG: LocalTime = LEASE + 5 * SECOND;
/// The layout of the ledger's owed rows, and of their index by block. Golden tests fix both.
const OWED: &[u8] = b"Lo";
const BY_BLOCK: &[u8] = b"Lb";
const KEY_BYTES: usize = 26;
/// The dispatcher reads no more rows at once.
const PAGE: usize = 256;

/// A real ledger in which the first block of each slice below `copied.len()` is owed until it is copied. One entry has added them all.
struct Generated<'a> {
    real: &'a dyn KvRead,
    /// The entry's index as in a key, and the values of both rows.
    template: &'a [Vec<u8>; 3],
    copied: &'a Bits,
    /// The keys of the pages that were read, which must live as long as this does.
    pages: Vec<OnceCell<Vec<u8>>>,
    used: Cell<usize>,
}

struct Bits(Vec<u64>, u64);

impl Bits {
    fn lacks(&self, at: u64) -> bool {
        at < self.1 && self.0[at as usize / 64] >> (at % 64) & 1 == 0
    }
}

fn slice_at(key: &[u8], at: usize) -> u64 {
    key.get(at..at + 8).map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()))
}

impl KvRead for Generated<'_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        match (space, &key[..2.min(key.len())]) {
            (Space::Local, OWED) => Ok(self.copied.lacks(slice_at(key, 10)).then_some(&self.template[1])),
            (Space::Local, BY_BLOCK) => Ok(self.copied.lacks(slice_at(key, 2)).then_some(&self.template[2])),
            _ => self.real.get(space, key),
        }
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        if space != Space::Local || !from.starts_with(OWED) {
            return self.real.range(space, from, to, order);
        }
        let key = |slice: u64| [OWED, &self.template[0], &slice.to_be_bytes(), &[0; 4], &SIZE.to_be_bytes()].concat();
        let slices = (slice_at(from, 10)..self.copied.1).filter(|slice| self.copied.lacks(*slice)).take(PAGE);
        let page = self.pages[self.used.replace(self.used.get() + 1)].get_or_init(|| slices.flat_map(key).collect());
        Ok(Box::new(page.chunks(KEY_BYTES).map(|key| Ok((key, &self.template[1][..])))))
    }
}

enum Happening {
    /// A worker has finished a copy.
    Copied(u128, Lease),
    /// The report of a copy is committed.
    Applied(BlockKey),
}

#[derive(Default)]
struct Worker {
    /// The blocks that it copies.
    blocks: Vec<u64>,
    hangs_until: LocalTime,
}

fn session(worker: u128) -> SessionId {
    SessionId(worker.to_be_bytes())
}

fn block_of(lease: &Lease) -> BlockKey {
    let TaskKind::Copy { block, .. } = lease.kind else { panic!("only copies are owed") };
    block
}

fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    status.split_once("VmRSS:").unwrap().1.split_whitespace().next().unwrap().parse::<u64>().unwrap() >> 10
}

#[test]
fn ten_thousand_workers_stay_busy_while_some_die_and_some_hang() {
    let owed: u64 = std::env::var("FARSHORE_OWED").map_or(1_000_000, |text| text.parse().unwrap());
    let mut shore = Shore::new();
    shore.add(THERE, 1);
    let template = shore.read(|kv| {
        let [row, index] = [OWED, BY_BLOCK].map(|prefix| kv.scan(Space::Local, prefix, None).unwrap().next().unwrap().unwrap());
        [row.0[2..10].to_vec(), row.1.to_vec(), index.1.to_vec()]
    });
    let (mut dispatcher, mut copied) = (Dispatcher::new(LEASE), Bits(vec![0; owed.div_ceil(64) as usize], owed));
    let mut workers: HashMap<u128, Worker> = (0..WORKERS).map(|worker| (worker, Worker::default())).collect();
    (0..WORKERS).for_each(|worker| dispatcher.offer(session(worker), SLOTS));
    dispatcher.look(0, 0);
    let mut due: BTreeMap<LocalTime, Vec<Happening>> = BTreeMap::new();
    // The blocks of workers that have died (0) or hang (1), each with the time of that; and the longest time until one was leased again.
    let (mut orphans, mut waited) = (HashMap::<u64, (usize, LocalTime)>::new(), [0; 2]);
    let (mut now, mut leased, mut done, mut duplicates, mut orphaned, mut most_leases) = (0, 0u64, 0, 0u64, [0u64; 2], 0);
    // From when all slots are first busy until nothing is left to lease: the time, and the copies that ran in each tick.
    let (mut full_at, mut running, mut samples, mut memory) = (None, 0u64, (0, 0), 0);
    let (began, first_memory) = (std::time::Instant::now(), resident_mib());
    while done < owed || !due.is_empty() {
        now += TICK;
        for happening in due.remove(&now).unwrap_or_default() {
            match happening {
                Happening::Copied(id, lease) => match workers.get_mut(&id) {
                    Some(worker) if worker.hangs_until > now => {
                        due.entry(worker.hangs_until).or_default().push(Happening::Copied(id, lease))
                    }
                    Some(worker) => {
                        worker.blocks.swap_remove(worker.blocks.iter().position(|it| *it == block_of(&lease).slice.0).unwrap());
                        dispatcher.copied(&lease, now);
                        due.entry(now + 2 * TICK).or_default().push(Happening::Applied(block_of(&lease)));
                        running -= 1;
                    }
                    None => running -= 1,
                },
                Happening::Applied(block) => {
                    *if copied.lacks(block.slice.0) { &mut done } else { &mut duplicates } += 1;
                    copied.0[block.slice.0 as usize / 64] |= 1 << (block.slice.0 % 64);
                    dispatcher.release(block);
                }
            }
        }
        let leases = shore.read(|real| {
            let kv =
                Generated { real, template: &template, copied: &copied, pages: vec![OnceCell::new(); 256], used: Cell::new(0) };
            let mut draw = || {
                leased += 1;
                TaskId(u128::from(leased).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes())
            };
            dispatcher.next_leases(&kv, now, &mut draw).unwrap()
        });
        for (worker, lease) in leases {
            let (id, slice) = (u128::from_be_bytes(worker.0), block_of(&lease).slice.0);
            assert!(copied.lacks(slice), "a block that has arrived is leased");
            if let Some((kind, since)) = orphans.remove(&slice) {
                waited[kind] = waited[kind].max(now - since);
            }
            workers.get_mut(&id).unwrap().blocks.push(slice);
            orphaned[1] += u64::from(workers[&id].hangs_until > now);
            // A copy takes 0.5 to 1.5 s.
            due.entry(now + SECOND / 2 + u64::from(lease.task.0[0]) * 100 / 256 * TICK)
                .or_default()
                .push(Happening::Copied(id, lease));
            running += 1;
        }
        if now % SECOND == 0 {
            dispatcher.look(now, (done + duplicates) * u64::from(SIZE));
            // Each second one worker dies and is replaced, and another one hangs with all that it was leased so far.
            let second = u128::from(now / SECOND);
            for (kind, id) in [(0, 2 * second), (1, 2 * second + 1)].into_iter().filter(|_| full_at.is_some() && leased < owed) {
                let worker = workers.get_mut(&id).unwrap();
                orphans.extend(worker.blocks.iter().map(|block| (*block, (kind, now))));
                (worker.hangs_until, orphaned[kind]) = (now + HANG, orphaned[kind] + worker.blocks.len() as u64);
                if kind == 0 {
                    workers.remove(&id);
                    dispatcher.withdraw(session(id));
                    workers.insert(WORKERS + id, Worker::default());
                    dispatcher.offer(session(WORKERS + id), SLOTS);
                }
            }
            memory = memory.max(resident_mib());
        }
        most_leases = most_leases.max(dispatcher.leases());
        full_at = full_at.or((running >= WORKERS as u64 * u64::from(SLOTS)).then_some(now));
        if full_at.is_some() && leased < owed {
            let hanging =
                (0..HANG / SECOND).filter_map(|ago| workers.get(&u128::from(2 * (now / SECOND).saturating_sub(ago) + 1)));
            let stuck: usize = hanging.filter(|worker| worker.hangs_until > now).map(|worker| worker.blocks.len()).sum();
            samples = (samples.0 + WORKERS as u64 * u64::from(SLOTS), samples.1 + running - stuck as u64);
        }
        assert!(now < 600 * SECOND + owed * SECOND / 20_000, "after {} s only {done} blocks are copied", now / SECOND);
    }
    let (utilisation, seconds) = (samples.1 as f64 / samples.0 as f64, |time: LocalTime| time as f64 / 1e6);
    println!(
        "{owed} blocks in {} simulated s; all slots busy after {} s, then {:.2} % of them\n\
         {leased} leases, at most {most_leases} at once; {duplicates} blocks copied twice\n\
         {} blocks of dead workers leased again within {} s, {} of hanging ones within {} s\n\
         resident memory from {first_memory} to at most {memory} MiB; {:.1} us a block, with the simulation's own work",
        seconds(now),
        seconds(full_at.unwrap()),
        100.0 * utilisation,
        orphaned[0],
        seconds(waited[0]),
        orphaned[1],
        seconds(waited[1]),
        began.elapsed().as_secs_f64() * 1e6 / owed as f64,
    );
    assert!(utilisation > 0.95 && most_leases <= LEASES_MAX && orphaned.iter().all(|blocks| *blocks > 0));
    assert!(duplicates <= orphaned[1], "only a worker that has hung copies a block twice");
    assert!(waited[0] <= 2 * TICK && waited[1] <= LEASE + 2 * TICK);
}
