//! The witness object, in a bucket that a region reaches as long as it reaches another region.

use crate::net::{End, Net};
use farshore_mirror::witness::{Witness, WitnessConfig};
use farshore_types::Locked;
use farshore_types::topology::AutomaticFailover;
use farshore_wire::handover::At;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// The witness of a world, whose failovers are automatic.
pub struct SimWitness {
    pub at: At,
    object: Arc<Mutex<Option<Vec<u8>>>>,
}

impl SimWitness {
    pub fn new(at: At) -> SimWitness {
        SimWitness { at, object: Arc::default() }
    }

    /// The settings for one life of the node at a position.
    pub fn config(&self, net: Arc<Net>, from: usize, dead: Arc<AtomicBool>) -> WitnessConfig {
        let object = Arc::new(Line { object: self.object.clone(), net, from, dead });
        WitnessConfig { object, automatic: AutomaticFailover::On, at: self.at }
    }
}

struct Line {
    object: Arc<Mutex<Option<Vec<u8>>>>,
    net: Arc<Net>,
    from: usize,
    dead: Arc<AtomicBool>,
}

impl std::fmt::Debug for Line {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the witness of {}", self.net.name(self.from))
    }
}

type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + Send + 'a>>;

impl Line {
    async fn ask<T>(&self, request: impl FnOnce(&mut Option<Vec<u8>>) -> T) -> Result<T, String> {
        let (net, node) = (&self.net, End::Node(self.from));
        let others = net.clusters().into_iter().filter(|cluster| *cluster != net.cluster(self.from));
        let far = others.map(End::Client).find(|far| net.is_open(node, *far)).ok_or("its region is cut off")?;
        net.deliver(node, far, &self.dead).await;
        let answer = request(&mut self.object.locked());
        net.deliver(far, node, &self.dead).await;
        Ok(answer)
    }
}

impl Witness for Line {
    fn read(&self) -> Answer<'_, Option<Vec<u8>>> {
        Box::pin(self.ask(|object| object.clone()))
    }

    fn swap(&self, old: Option<Vec<u8>>, new: Vec<u8>) -> Answer<'_, bool> {
        Box::pin(self.ask(move |object| {
            let is_same = *object == old;
            if is_same {
                *object = Some(new);
            }
            is_same
        }))
    }
}
