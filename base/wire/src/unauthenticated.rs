//! Bounds the resources that connections without a valid token can use on a node (law 27).
//!
//! A client's certificate outlives its token. So the holder of a revoked token can connect, and can send messages that the node must
//! decode in order to refuse them. All such connections share one budget. When the budget is exceeded, the node closes the costliest
//! connection of the address that uses most. A connection costs nothing while its last call had a valid token.

use farshore_types::Locked;
use futures::task::AtomicWaker;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;

/// The total budget of all unauthenticated connections, in bytes, inclusive.
pub(crate) const BUDGET: u64 = 64 << 20;
/// The cost of being connected, for the buffers of TLS and HTTP/2.
const CONNECTION_COST: u64 = 64 << 10;
/// The cost of a call, for its task and queues.
pub(crate) const CALL_COST: u64 = 128 << 10;
/// The cost of a received byte once a call decodes it: two bytes can become a structure of about a hundred. Before that it costs 1.
const DECODED_BYTE_COST: u64 = 64;
/// All connections up to this cost count as equal, so that old idle connections are evicted before a new one.
const USUAL_COST: u64 = 1 << 20;

/// The unauthenticated connections of one listener.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    table: Mutex<UsageTable>,
    accounts: AtomicU64,
}

/// The address and the number of a connection.
type Key = (IpAddr, u64);

#[derive(Debug, Default)]
struct UsageTable {
    of: BTreeMap<Key, Usage>,
    total: u64,
}

#[derive(Debug)]
struct Usage {
    calls: u64,
    bytes: u64,
    closing: Arc<Closing>,
}

impl Usage {
    fn cost(&self) -> u64 {
        CONNECTION_COST + self.calls * CALL_COST + self.bytes * if self.calls > 0 { DECODED_BYTE_COST } else { 1 }
    }
}

#[derive(Debug, Default)]
struct Closing {
    is_due: AtomicBool,
    waker: AtomicWaker,
}

impl UsageTable {
    fn remove(&mut self, key: Key) -> Option<Usage> {
        self.of.remove(&key).inspect(|usage| self.total -= usage.cost())
    }

    /// The costliest connection of the address that has spent most; of equal ones the oldest.
    fn costliest(&self) -> Option<Key> {
        let costs = || self.of.iter().map(|(key, usage)| (*key, usage.cost().max(USUAL_COST)));
        let mut sums = BTreeMap::<IpAddr, u64>::new();
        costs().for_each(|((address, _), cost)| *sums.entry(address).or_default() += cost);
        costs().max_by_key(|((address, number), cost)| (sums[address], *cost, Reverse(*number))).map(|(key, _)| key)
    }
}

impl Budget {
    /// Opens the account of a new connection.
    pub fn open(self: &Arc<Self>, address: IpAddr) -> Account {
        let key = (address, self.accounts.fetch_add(1, Ordering::Relaxed));
        let account = Account { budget: self.clone(), key, is_authenticated: AtomicBool::new(false), closing: Arc::default() };
        account.received(0);
        account
    }

    fn table(&self) -> MutexGuard<'_, UsageTable> {
        self.table.locked()
    }
}

/// One connection's share of a [`Budget`]. Counting may close this connection or others.
#[derive(Debug)]
pub(crate) struct Account {
    budget: Arc<Budget>,
    key: Key,
    is_authenticated: AtomicBool,
    closing: Arc<Closing>,
}

impl Account {
    pub fn received(&self, bytes: usize) {
        // Clients with a valid token take no lock.
        if !self.is_authenticated.load(Ordering::SeqCst) {
            self.count(0, bytes as u64);
        }
    }

    /// Counts a call before its body is decoded.
    pub fn called(&self, has_valid_token: bool) {
        self.is_authenticated.store(has_valid_token, Ordering::SeqCst);
        self.count(1, 0);
    }

    fn count(&self, calls: u64, bytes: u64) {
        let mut table = self.budget.table();
        let before = table.remove(self.key);
        if self.is_authenticated.load(Ordering::SeqCst) || self.is_closed() {
            return;
        }
        let (calls, bytes) = before.map_or((calls, bytes), |before| (before.calls + calls, before.bytes + bytes));
        let usage = Usage { calls, bytes, closing: self.closing.clone() };
        table.total += usage.cost();
        table.of.insert(self.key, usage);
        while table.total > BUDGET
            && let Some(Usage { closing, .. }) = table.costliest().and_then(|key| table.remove(key))
        {
            closing.is_due.store(true, Ordering::SeqCst);
            closing.waker.wake();
        }
    }

    /// Whether the connection must end.
    pub fn is_closed(&self) -> bool {
        self.closing.is_due.load(Ordering::SeqCst)
    }

    /// Wakes this task when the connection must end.
    pub fn watch(&self, waker: &Waker) {
        self.closing.waker.register(waker);
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.table().remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRANGER: [u8; 4] = [10, 0, 0, 1];
    const CLIENT: [u8; 4] = [10, 0, 0, 2];

    #[test]
    fn law_27_the_address_that_spends_most_loses_its_connections_the_oldest_first() {
        let budget = Arc::new(Budget::default());
        let client = budget.open(CLIENT.into());
        client.received(BUDGET as usize / 4);
        let strangers: Vec<_> = (0..2000).map(|_| budget.open(STRANGER.into())).collect();
        let capacity = (BUDGET / 4 * 3 / CONNECTION_COST - 1) as usize;
        let open: Vec<_> = (0..2000).filter(|at| !strangers[*at].is_closed()).collect();
        assert_eq!((open, client.is_closed()), (Vec::from_iter(2000 - capacity..2000), false));
        let neighbour = budget.open(STRANGER.into());
        neighbour.received(100_000);
        assert!(!neighbour.is_closed(), "idle connections keep nobody at their address out");
        drop((client, strangers, neighbour));
        assert_eq!(budget.table().total, 0);
    }

    #[test]
    fn law_27_bytes_are_free_with_a_valid_token_and_dear_once_a_call_without_one_decodes_them() {
        let budget = Arc::new(Budget::default());
        let [early, revoked] = [STRANGER, CLIENT].map(|address| budget.open(address.into()));
        early.received(1 << 20);
        assert!(!early.is_closed());
        early.called(false);
        assert!(early.is_closed());
        revoked.called(true);
        revoked.received(1 << 30);
        revoked.called(false);
        assert!(!revoked.is_closed());
        revoked.received(1 << 20);
        assert!(revoked.is_closed());
    }
}
