//! The groups behind one listener, by the names of their volumes (decision 0120).
//!
//! The header of a call selects one group, and only that group sees the call. So a token is checked against its own volume alone.

use crate::node::Node;
use crate::rest::GroupHost;
use farshore_types::{Locked, Uuid};
use farshore_wire::accept::Caller;
use farshore_wire::audit::AuditEvent;
use farshore_wire::v1;
use futures::future::BoxFuture;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tonic::Status;

/// Most characters of an unknown volume's name that an error repeats.
const NAME_SHOWN_MAX: usize = 64;

/// A volume's Raft group on this node.
#[derive(Clone)]
pub struct Group {
    pub node: Arc<Node>,
    /// The host that `node` was started with.
    pub host: Arc<GroupHost>,
    /// For [`farshore_wire::admin::Health::settings`].
    pub settings: Arc<str>,
}

/// Starts and removes groups for an operator. The work goes on if the future is dropped. An error names cause and fix.
pub trait GroupControl: Send + Sync {
    fn start(self: Arc<Self>, volume: String) -> BoxFuture<'static, Result<(), String>>;
    fn remove(self: Arc<Self>, volume: String, uuid: Option<Uuid>) -> BoxFuture<'static, Result<(), String>>;

    /// Answers a call about the node's host. It checks the caller's rights itself.
    fn answer_host(self: Arc<Self>, _caller: Caller, _request: Value) -> BoxFuture<'static, HostOutcome> {
        Box::pin(std::future::ready((Err("this node knows nothing of its host".to_owned()), None)))
    }
}

/// The answer to a call about the host, and what the audit logs of all volumes say about it.
pub type HostOutcome = (Result<Value, String>, Option<AuditEvent>);

/// The control of a listener that was given its only group.
pub(super) struct OneGroup;

impl OneGroup {
    fn refuse() -> BoxFuture<'static, Result<(), String>> {
        Box::pin(std::future::ready(Err("this node runs one fixed volume: start it with `farshore node run`".to_owned())))
    }
}

impl GroupControl for OneGroup {
    fn start(self: Arc<Self>, _: String) -> BoxFuture<'static, Result<(), String>> {
        OneGroup::refuse()
    }

    fn remove(self: Arc<Self>, _: String, _: Option<Uuid>) -> BoxFuture<'static, Result<(), String>> {
        OneGroup::refuse()
    }
}

/// Each volume's group, or why it does not serve.
#[derive(Default)]
pub struct Routes(Mutex<BTreeMap<String, Result<Group, String>>>);

impl Routes {
    /// Sends the calls for a volume to its group, or answers them with the reason why it is unavailable.
    pub fn set(&self, volume: &str, route: Result<Group, String>) {
        let before = self.0.locked().insert(volume.to_owned(), route);
        // The last owner of a group joins its threads, which must not happen under the lock.
        drop(before);
    }

    pub fn forget(&self, volume: &str) {
        let before = self.0.locked().remove(volume);
        drop(before);
    }

    /// The groups that serve, in the order of their names.
    pub fn serving(&self) -> Vec<Group> {
        self.0.locked().values().flatten().cloned().collect()
    }

    /// The group of exactly this volume, if it serves.
    pub fn get(&self, volume: &str) -> Option<Group> {
        self.0.locked().get(volume)?.clone().ok()
    }

    /// The group for a call. A node's only group also gets the calls for other volumes, and refuses them with both names. Among several
    /// groups the error names none of them.
    pub(super) fn find(&self, header: Option<&v1::Header>) -> Result<Group, Status> {
        let (routes, volume) = (self.0.locked(), header.map_or("", |header| header.volume.as_str()));
        let only = || routes.values().next().filter(|route| routes.len() == 1 && route.is_ok());
        match routes.get(volume).or_else(only) {
            Some(route) => route.clone().map_err(Status::unavailable),
            None => {
                let volume: String = volume.chars().take(NAME_SHOWN_MAX).collect();
                let fix = "check the name and the topology; `farshore apply` starts a declared volume";
                Err(Status::failed_precondition(format!("this node has no volume `{volume}`: {fix}")))
            }
        }
    }
}
