//! Starts a node on openraft. Only this module knows the runtime of its consensus.

use super::{Committed, ConsensusParts, LogStore, Machine, MachineLog, OpenRaft, StartError};
use crate::consensus::voting::VotingState;
use crate::machine::apply::ApplyContext;
use crate::machine::state::State;
use crate::node::{Node, NodeDeps, NodeParts};
use crate::serve::ingress::ClientRegistry;
use openraft::AsyncRuntime;
use std::sync::Arc;
use tokio::sync::Notify;

impl Node {
    /// Starts consensus by openraft on the runtime `R`, and the leader's tasks. The node serves once its cluster is initialised.
    pub async fn start<R: AsyncRuntime>(parts: NodeParts) -> Result<Arc<Node>, StartError> {
        let NodeParts { config, store, log, checkpoints, transport, host } = parts;
        let voting_state = VotingState::load(&*log)?;
        let registry = Arc::new(ClientRegistry::new(host.clone()));
        registry.label_metrics(&config.volume);
        let flushed = Arc::new(Notify::new());
        let committed = Committed::default();
        let machine_log = MachineLog { log: log.clone(), flushed: flushed.clone(), committed: committed.clone() };
        let own = ApplyContext { cluster: config.cluster, machine: config.machine };
        let state = State::new(store.clone(), config.cluster, registry.clone());
        let parts = ConsensusParts::<R> {
            log_store: LogStore::new(log.clone(), flushed.clone(), committed),
            machine: Machine::new(own, store, machine_log, checkpoints.clone(), registry.clone(), host.clone()),
            state: state.clone(),
            log: log.clone(),
            transport: transport.clone(),
            host: host.clone(),
        };
        let consensus = Arc::new(OpenRaft::start(&config, voting_state == VotingState::Member, parts).await?);
        let config = Arc::new(config);
        let deps = NodeDeps { config, consensus, state, log, checkpoints, transport, host, registry };
        Ok(Node::run(deps, voting_state, flushed))
    }
}
