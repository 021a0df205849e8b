//! Bits flip in the states of running nodes. A node that reads such a row must stop, and one that does not must find it by itself. Both
//! then rebuild their states (law 5).
//!
//! The store in memory has no checksums, so [`Flippable`] fails each read of the row as LMDB's store does. The oracle reads the intact rows
//! below it, and so sees whatever a node has derived from a damaged one.

use crate::common::Common;
use crate::dice::Dice;
use crate::net::Life;
use crate::nodes::{self, Loss};
use crate::plant::{self, Fault};
use crate::trace::now_us;
use farshore_meta::kv::{KvRead, KvWrite, Memory, Order, Rows, Space, StorageError, Store};
use farshore_primary::boot;
use farshore_types::Locked;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// A node verifies its state once a minute, so it has found a damaged row after so many microseconds.
const FOUND_US: u64 = 65_000_000;
/// A node has stopped so many microseconds after it has read one.
const STOPPED_US: u64 = 1_000_000;

/// A row with a flipped bit.
struct Flip {
    space: Space,
    key: Vec<u8>,
    value: Vec<u8>,
    flipped_us: u64,
    first_read_us: OnceLock<u64>,
    is_overwritten: AtomicBool,
}

impl Flip {
    /// Each kind of row is as likely as any other, however many rows it has. `None` if the state is empty.
    fn draw(kv: &dyn KvRead, dice: &Dice) -> Result<Option<Flip>, StorageError> {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for space in Space::ALL {
            for row in kv.scan(space, &[], None)? {
                let (key, value) = row?;
                kinds.entry((space, key[0])).or_default().push((space, key, value));
            }
        }
        let row = dice.pick(&Vec::from_iter(kinds.values())).and_then(|rows| dice.pick(rows));
        Ok(row.map(|(space, key, value)| {
            let (mut value, bit) = (value.to_vec(), dice.below(8 * value.len().max(1) as u64) as usize);
            value.get_mut(bit / 8).into_iter().for_each(|byte| *byte ^= 1 << (bit % 8));
            let (first_read_us, is_overwritten) = Default::default();
            Flip { space, key: key.to_vec(), value, flipped_us: now_us(), first_read_us, is_overwritten }
        }))
    }

    fn is_at(&self, space: Space, key: &[u8]) -> bool {
        self.space == space && self.key == key && !self.is_overwritten.load(Ordering::Relaxed)
    }

    /// What a read of the row gives.
    fn read(&self) -> Result<Option<&[u8]>, StorageError> {
        if plant::is(Fault::FlippedRowBelieved) {
            return Ok(Some(&self.value));
        }
        self.first_read_us.get_or_init(now_us);
        if plant::is(Fault::FlippedRowSkipped) {
            Ok(None)
        } else {
            Err(StorageError::Corrupt(format!("{self} has a flipped bit")))
        }
    }
}

impl std::fmt::Display for Flip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the row {:?} {}", self.space, self.key.escape_ascii())
    }
}

/// The store of one life of a node. At most one of its rows is damaged.
#[derive(Clone)]
pub struct Flippable {
    pub intact: Memory,
    flip: Arc<Mutex<Option<Arc<Flip>>>>,
}

impl Flippable {
    pub fn new(intact: Memory) -> Self {
        Flippable { intact, flip: Arc::default() }
    }

    fn flip(&self) -> Option<Arc<Flip>> {
        self.flip.locked().clone()
    }
}

impl Store for Flippable {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        let kv = self.intact.read()?;
        Ok(if let Some(flip) = self.flip() { Box::new(Damaged { kv, flip }) } else { kv })
    }

    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        let kv = self.intact.write()?;
        Ok(if let Some(flip) = self.flip() { Box::new(Damaged { kv, flip }) } else { kv })
    }

    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.flip().inspect(|flip| flip.is_overwritten.store(true, Ordering::Relaxed));
        self.intact.replace()
    }
}

/// A transaction on a state with a damaged row.
struct Damaged<K> {
    kv: K,
    flip: Arc<Flip>,
}

impl<K: Deref<Target: KvRead>> KvRead for Damaged<K> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        if self.flip.is_at(space, key) { self.flip.read() } else { self.kv.get(space, key) }
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let flip = &*self.flip;
        Ok(Box::new(self.kv.range(space, from, to, order)?.filter_map(move |row| match row {
            Ok((key, _)) if flip.is_at(space, key) => flip.read().map(|value| Some((key, value?))).transpose(),
            row => Some(row),
        })))
    }
}

impl KvWrite for Damaged<Box<dyn KvWrite + '_>> {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.flip.is_overwritten.fetch_or(self.flip.is_at(space, key), Ordering::Relaxed);
        self.kv.put(space, key, value)
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        self.flip.is_overwritten.fetch_or(self.flip.is_at(space, key), Ordering::Relaxed);
        self.kv.delete(space, key)
    }

    fn clear(&mut self, space: Space) -> Result<(), StorageError> {
        self.flip.is_overwritten.fetch_or(self.flip.space == space, Ordering::Relaxed);
        self.kv.clear(space)
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.kv.commit()
    }
}

/// Flips a bit in the state of the node at a position, unless it is down or damaged already.
pub fn flip(common: &Common, at: usize) -> Result<(), String> {
    let Some(life) = common.net.life(at).filter(|life| !is_damaged(life)) else { return Ok(()) };
    // Otherwise the pass of the node's start would find the row at once.
    life.node.state.verify_if_due(&life.node.host);
    let drawn = life.store.intact.read().and_then(|kv| Flip::draw(&*kv, &common.dice)).map_err(|error| error.to_string())?;
    drawn.iter().for_each(|flip| common.trace.say(format!("a bit flips in {flip} of {}", common.net.name(at))));
    *life.store.flip.locked() = drawn.map(Arc::new);
    Ok(())
}

fn is_damaged(life: &Life) -> bool {
    life.store.flip().is_some_and(|flip| flip.first_read_us.get().is_some() || !flip.is_overwritten.load(Ordering::Relaxed))
}

/// A node that has a damaged row, or has read one.
pub fn damaged_node(common: &Common) -> Option<String> {
    let at = (0..common.net.count()).find(|at| common.net.life(*at).is_some_and(|life| is_damaged(&life)))?;
    Some(format!("{} is damaged", common.net.name(at)))
}

/// Does for each damaged node what its process does: lets it verify its state, and starts it from its checkpoint and log once it has
/// stopped. Fails if one is late with that.
pub async fn watch(common: &Arc<Common>, full_sync_every_us: u64) -> Result<(), String> {
    for at in 0..common.net.count() {
        let Some((flip, life)) = common.net.life(at).and_then(|life| Some((life.store.flip()?, life))) else { continue };
        if !plant::is(Fault::StateNeverVerified) {
            life.node.state.verify_if_due(&life.node.host);
        }
        let (name, fatal) = (common.net.name(at), life.node.consensus.is_initialized().await.err());
        match life.node.registry.stop_reason().or(fatal) {
            Some(why) if boot::is_repairable(&why) => {
                common.trace.say(format!("{name} repairs its state"));
                nodes::kill(common, at, Loss::State)?;
                nodes::start(common, at, full_sync_every_us).await?;
            }
            Some(why) => return Err(format!("repair: {name} stops for good: {why}")),
            None if flip.first_read_us.get().is_some_and(|read_us| now_us() > read_us + STOPPED_US) => {
                return Err(format!("repair: {name} goes on although it has read {flip}"));
            }
            None if is_damaged(&life) && now_us() > flip.flipped_us + FOUND_US => {
                return Err(format!("repair: {name} does not find {flip}"));
            }
            None => {}
        }
    }
    Ok(())
}
