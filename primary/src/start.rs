//! Makes the parts of a node, wires them together, and starts them on openraft. Only this module knows the runtime of a node's consensus.

use crate::config::NodeConfig;
use crate::consensus::NodeDeps;
use crate::consensus::heal::Healing;
use crate::consensus::members::Members;
use crate::consensus::peers::Peers;
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::snapshot::Checkpoints;
use crate::consensus::raft::{Committed, ConsensusParts, LogStore, Machine, MachineLog, OpenRaft, PeerTransport, StartError};
use crate::consensus::voting::VotingState;
use crate::host::SharedHost;
use crate::machine::apply::ApplyContext;
use crate::machine::state::State;
use crate::machine::store::SharedStore;
use crate::node::Node;
use crate::replicate::dispatch::Dispatch;
use crate::replicate::feed::Feed;
use crate::replicate::ledgers::Ledgers;
use crate::replicate::listing::FullSync;
use crate::replicate::observe::{Figures, Observations};
use crate::replicate::shared_log::SharedLog;
use crate::serve::ingress::{ClientRegistry, Ingress, Queues};
use crate::serve::merges::MergeLeases;
use crate::serve::repacks::RepackLeases;
use crate::zones::link::Link;
use openraft::AsyncRuntime;
use std::sync::Arc;
use tokio::sync::Notify;

/// The parts that a node is started with.
pub struct NodeParts {
    pub config: NodeConfig,
    pub store: SharedStore,
    pub log: Arc<dyn RaftLog>,
    pub checkpoints: Arc<Checkpoints>,
    pub transport: Arc<dyn PeerTransport>,
    pub host: SharedHost,
}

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
        let (node, queues) =
            Node::of(NodeDeps { config, consensus, state, log, checkpoints, transport, host }, registry, voting_state);
        let node = Arc::new(node);
        crate::serve::ingress::spawn(&node, queues, flushed);
        crate::reconcile::spawn(&node);
        crate::consensus::heal::spawn(&node.healing, node.registry.clone(), &node.host);
        node.prove_checkpoints();
        Ok(node)
    }

    /// Makes the parts of a node. Nothing runs yet.
    pub(crate) fn of(deps: NodeDeps, registry: Arc<ClientRegistry>, voting_state: VotingState) -> (Node, Queues) {
        let peers = Arc::new(Peers::new(&deps));
        let healing = Arc::new(Healing::new(&deps, voting_state));
        let observations = Arc::new(Observations::default());
        let shared_log = Arc::new(SharedLog::new(&deps, Link::new(&deps, registry.clone(), peers.clone(), observations.clone())));
        let ledgers = Arc::new(Ledgers::new(&deps, shared_log.clone()));
        let dispatch = Arc::new(Dispatch::new(&deps, registry.clone(), ledgers.clone()));
        let full_sync = Arc::new(FullSync::new(&deps, ledgers.clone(), dispatch.clone()));
        let figures = Arc::new(Figures::new(&deps, dispatch.clone(), observations.clone()));
        let members = Arc::new(Members::new(&deps, peers.clone()));
        let feed = Arc::new(Feed::new(&deps, registry.clone(), peers.clone(), figures.clone(), observations.clone()));
        let NodeDeps { config, consensus, state, log, checkpoints, host, .. } = deps;
        let (ingress, queues) = Ingress::new();
        let node = Node {
            config,
            consensus,
            state,
            peers,
            healing,
            log,
            checkpoints,
            host,
            registry,
            ingress,
            shared_log,
            ledgers,
            dispatch,
            merges: MergeLeases::default(),
            repacks: RepackLeases::default(),
            full_sync,
            observations,
            figures,
            members,
            feed,
            operators: Default::default(),
        };
        (node, queues)
    }

    /// Verifies the checkpoints of an earlier process, in the background.
    fn prove_checkpoints(self: &Arc<Self>) {
        let (checkpoints, proving) = (self.checkpoints.clone(), Arc::downgrade(self));
        self.host.run(Box::new(move || {
            if let Err(error) = checkpoints.prove(|| Some(proving.upgrade()?.state.store().clone())) {
                tracing::error!(%error, "a damaged checkpoint was not replaced");
                proving.upgrade().inspect(|node| error.stop_if_of_state(&node.registry));
            }
        }));
    }
}
