//! The only way in which the parts of a node read its state. A failed read of the state (law 5) or of the log (law 24) stops the node.
//! Otherwise a part of the node could fail silently, or a client could get a storage error as an answer.

use super::proposal::ProposeError;
use super::store::SharedStore;
use super::verify::Schedule;
use farshore_meta::kv::{KvRead, StorageError, Store};
use farshore_meta::{Applied, Header};
use farshore_types::{ClusterId, FIRST_VERSION, Role};
use std::fmt::Display;
use std::sync::Arc;

/// The state or the log could not be read, and the node is stopping. The node's stop reason names the cause, which is never sent as an
/// answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node is stopping")]
pub struct Stopped;

/// Receives every applied shared entry, in order, after its transaction has committed.
pub trait Observer: Send + Sync + 'static {
    /// Readers are about to see these entries. [`Observer::applied`] follows for each.
    fn committing(&self, _applied: &[Applied]) {}
    fn applied(&self, applied: &Applied);
    /// Local rows changed: figures, leases and floors may have moved.
    fn local_changed(&self);
    /// The node cannot go on.
    fn stopped(&self, why: &str);
    fn has_stopped(&self) -> bool {
        false
    }
    /// This node has handed its leadership to the node at this address.
    fn handed_over(&self, _leader: Option<String>) {}
}

/// A node's state. Clones share it.
#[derive(Clone)]
pub struct State {
    store: SharedStore,
    own: ClusterId,
    pub(crate) observer: Arc<dyn Observer>,
    pub(super) verification: Arc<Schedule>,
}

impl State {
    /// The state of a node of the cluster `own`. A failed read is reported to `observer`.
    pub fn new(store: SharedStore, own: ClusterId, observer: Arc<dyn Observer>) -> State {
        State { store, own, observer, verification: Arc::default() }
    }

    /// Reads one consistent version of this node's state. Entries applied meanwhile are not in it, so `reader` must be short.
    pub fn read<T>(&self, reader: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> Result<T, Stopped> {
        self.or_stop(self.store.read().and_then(|kv| reader(&*kv)))
    }

    /// Stops the node if its store has lost something that was committed.
    pub fn check(&self) -> Result<(), Stopped> {
        self.or_stop(self.store.check())
    }

    /// The shared state's header.
    pub fn header(&self) -> Result<Header, Stopped> {
        self.read(farshore_meta::header)
    }

    /// This cluster's role for its volume.
    pub fn role(&self) -> Result<Role, Stopped> {
        self.read(|kv| crate::role(kv, self.own))
    }

    pub(crate) fn tenure(&self) -> Result<super::role::Tenure, Stopped> {
        self.read(|kv| super::role::tenure(kv, self.own))
    }

    /// Refuses entries that came with the version `since` of the state machine until the volume has reached it. An older node could not
    /// decode them, and would stop (law 4).
    pub fn check_version(&self, since: u32) -> Result<(), ProposeError> {
        // Every volume has the first version, so its entries need no read of the state.
        if since > FIRST_VERSION && since > self.header()?.version {
            return Err(ProposeError::Unsupported(since));
        }
        Ok(())
    }

    /// The store itself, for checkpoints, which copy all of it, and for observers outside the node.
    pub fn store(&self) -> &SharedStore {
        &self.store
    }

    /// Stops the node if the state or the log on its disk could not be read.
    pub(crate) fn or_stop<T, E: Display>(&self, result: Result<T, E>) -> Result<T, Stopped> {
        result.map_err(|error| {
            self.observer.stopped(&error.to_string());
            Stopped
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply;
    use crate::{ApplyContext, MACHINE_VERSION, Proposal, fake};
    use farshore_types::{Control, RaftIndex, SharedBody, SharedEntry};
    use farshore_wire::admin::{AdminAnswer, AdminCall};

    #[tokio::test]
    async fn law_4_nothing_is_proposed_before_the_volume_has_reached_its_version() {
        let (node, _) = fake::node(0);
        assert_eq!(node.admin(AdminCall::Format { volume: fake::volume() }).await, AdminAnswer::Done);
        let next = MACHINE_VERSION + 1;
        assert_eq!(node.state.check_version(MACHINE_VERSION), Ok(()));
        assert_eq!(node.state.check_version(next), Err(ProposeError::Unsupported(next)));
        let header = node.state.header().unwrap();
        let body = SharedBody::Control(Control::Version(next));
        let raise = SharedEntry { epoch: header.lineage.head_id(), time: header.time, body };
        let upgraded = ApplyContext { cluster: node.config.cluster, machine: next };
        let mut kv = node.state.store().write().unwrap();
        let proposal = Proposal::Shared(farshore_meta::encode_entry(&raise)).encode();
        apply(&mut *kv, upgraded, RaftIndex(99), &proposal, None).unwrap();
        kv.commit().unwrap();
        assert_eq!(node.state.check_version(next), Ok(()));
    }
}
