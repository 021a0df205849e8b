//! The line between two regions, or in front of one server: it limits the rate, delays, can be cut, and counts what it carries.
//!
//! Each region has a [`Namespace`]. In each one, the harness listens on the addresses of the other region's processes (`forward`),
//! and passes the bytes on through a socket in the other namespace. Nodes tell everyone their own addresses, so an ordinary proxy
//! would be bypassed; here there is no other way.
//!
//! All connections share the line (`direction`). The harness reads from a socket only what the line takes, and its receive
//! buffers are small. So what the kernel of a sender counts as acknowledged is about what has crossed the line.

mod direction;
mod forward;
#[cfg(test)]
mod tests;

use crate::namespace::Namespace;
use direction::Direction;
use forward::Forward;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A line's bandwidth and delay in each direction. The default is a line without limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LineSpec {
    /// The rate that all connections share; `None`: no limit.
    pub bytes_per_second: Option<u64>,
    /// The time from one end to the other. A request and its answer take twice as long.
    pub delay: Duration,
}

/// The present state of a line.
#[derive(Clone, Copy, Debug)]
struct Condition {
    spec: LineSpec,
    /// Whether what the first and the second region send arrives.
    open: [bool; 2],
}

/// A region at one end of a line.
pub struct End<'a> {
    pub region: &'a str,
    pub namespace: &'a Namespace,
    /// The addresses of the region's processes, each with the process's name.
    pub listeners: Vec<(String, SocketAddr)>,
}

/// The bytes that have crossed towards a process, and back.
#[derive(Debug, Default)]
struct Carried {
    there: AtomicU64,
    back: AtomicU64,
}

/// A line. It works until its namespaces are dropped.
pub struct Line {
    condition: watch::Sender<Condition>,
    /// All sockets that stand for a process at the other end.
    listeners: Vec<TcpListener>,
    regions: [String; 2],
    directions: [Arc<Direction>; 2],
    carried: BTreeMap<String, Arc<Carried>>,
}

impl Line {
    /// Connects the processes of two regions.
    pub fn between(ends: [End<'_>; 2], spec: LineSpec) -> Line {
        let mut line = Line::new(ends.each_ref().map(|end| end.region), spec);
        for (near, far) in [(0, 1), (1, 0)] {
            for (process, address) in &ends[far].listeners {
                line.lead(process, (ends[near].namespace, *address), (ends[far].namespace, *address), near);
            }
        }
        line.set(spec);
        line
    }

    /// Leads from `front` to one server in the same namespace. Its ends are called `clients` and `process`. It has no limits yet.
    pub fn before(process: &str, namespace: &Namespace, front: SocketAddr, server: SocketAddr) -> Line {
        let spec = LineSpec::default();
        let mut line = Line::new(["clients", process], spec);
        line.lead(process, (namespace, front), (namespace, server), 0);
        line.set(spec);
        line
    }

    fn new(regions: [&str; 2], spec: LineSpec) -> Line {
        let (condition, present) = watch::channel(Condition { spec, open: [true; 2] });
        let directions = [0, 1].map(|index| Arc::new(Direction::new(present.clone(), index)));
        Line { condition, listeners: vec![], regions: regions.map(str::to_owned), directions, carried: BTreeMap::new() }
    }

    /// Listens at one place for a process at another. `near` is the index of the end where the line listens.
    fn lead(&mut self, process: &str, front: (&Namespace, SocketAddr), server: (&Namespace, SocketAddr), near: usize) {
        let forward = Forward {
            address: server.1,
            there: self.directions[near].clone(),
            back: self.directions[1 - near].clone(),
            carried: self.carried.entry(process.to_owned()).or_default().clone(),
            far: server.0.runtime().clone(),
        };
        let listener = front.0.listen(front.1);
        self.listeners.push(listener.try_clone().expect("a descriptor can be shared"));
        front.0.runtime().spawn(Arc::new(forward).serve(listener));
    }

    /// Changes the line's condition. When this returns, also new connections meet it.
    fn change(&self, change: impl FnOnce(&mut Condition)) {
        self.condition.send_modify(change);
        let condition = *self.condition.borrow();
        for listener in &self.listeners {
            forward::adapt(listener, condition).expect("a listener's options can be changed");
        }
    }

    /// Changes rate and delay. Connections that exist keep the socket buffers of their first rate.
    pub fn set(&self, spec: LineSpec) {
        self.change(|condition| condition.spec = spec);
    }

    /// Cuts the line. Connections stay and are silent, and new ones get no answer, as when a router fails.
    pub fn cut(&self) {
        self.change(|condition| condition.open = [false; 2]);
    }

    /// Cuts one direction: nothing that this region sends arrives. No connection can begin then, from either end.
    pub fn cut_from(&self, region: &str) {
        let index = self.index(region);
        self.change(|condition| condition.open[index] = false);
    }

    /// Ends all cuts. The bytes that were in flight arrive now.
    pub fn mend(&self) {
        self.change(|condition| condition.open = [true; 2]);
    }

    /// The bytes that this region has sent so far, to all processes of the other one.
    pub fn carried_from(&self, region: &str) -> u64 {
        self.directions[self.index(region)].carried()
    }

    /// Counts the bytes that cross towards a process from now on. A process has the name that the topology gives it, and a
    /// bucket's server is `bucket-REGION`.
    pub fn meter(&self, process: &str) -> Meter {
        let carried = self.carried.get(process).unwrap_or_else(|| panic!("the line leads to no {process}")).clone();
        let start = carried.there.load(Ordering::Relaxed);
        Meter { carried, start }
    }

    fn index(&self, region: &str) -> usize {
        self.regions.iter().position(|name| name == region).unwrap_or_else(|| panic!("the line does not end in {region}"))
    }
}

/// Counts the bytes that cross towards one process.
#[derive(Clone, Debug)]
pub struct Meter {
    carried: Arc<Carried>,
    start: u64,
}

impl Meter {
    pub fn bytes(&self) -> u64 {
        self.carried.there.load(Ordering::Relaxed) - self.start
    }

    /// Panics unless `data` bytes crossed once: a tenth more is allowed, for requests and headers.
    pub fn assert_sent_once(&self, data: u64) {
        let crossed = self.bytes();
        assert!(crossed >= data, "only {crossed} bytes have crossed the line, of {data}");
        assert!(
            crossed <= data + data / 10,
            "{crossed} bytes have crossed the line for {data} bytes of data: some were sent twice"
        );
    }
}
