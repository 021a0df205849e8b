//! What all calls have in common: their checks, their errors, and that only one at a time works on a thing.

use crate::proto::r#use::Mode;
use crate::proto::{Capabilities, Capability, Use, capability};
use farshore_control::internal::periodic;
use farshore_control::{Error, ErrorKind};
use farshore_types::Locked;
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::{Response, Status};

pub(crate) type Answer<T> = Result<Response<T>, Status>;

/// The key under which a mounter gets a token's file.
pub(crate) const TOKEN: &str = "token";

pub(crate) fn capabilities(numbers: &[i32]) -> Capabilities {
    let one = |number: &i32| Capability { of_service: Some(capability::Number { number: *number }), of_expansion: None };
    Capabilities { all: numbers.iter().map(one).collect() }
}

pub(crate) fn require(fields: &[(&str, &str)]) -> Result<(), Status> {
    match fields.iter().find(|(_, value)| value.is_empty()) {
        Some((name, _)) => Err(Status::invalid_argument(format!("the call lacks its {name}"))),
        None => Ok(()),
    }
}

/// Refuses a use that is missing or impossible. Returns whether it only reads.
pub(crate) fn check_use(used: Option<&Use>) -> Result<bool, Status> {
    let used = used.ok_or_else(|| Status::invalid_argument("the call lacks its volume capability"))?;
    match used.access.map_or(Mode::Unknown, |access| access.mode()) {
        _ if used.file_system.is_none() => {
            Err(Status::invalid_argument("a claim is no block device; set volumeMode to Filesystem"))
        }
        Mode::Unknown => Err(Status::invalid_argument("the call lacks its access mode")),
        mode => Ok(matches!(mode, Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly)),
    }
}

pub(crate) fn status(error: Error) -> Status {
    match error.kind {
        ErrorKind::Invalid => Status::invalid_argument(error.to_string()),
        ErrorKind::Refused => Status::failed_precondition(error.to_string()),
        ErrorKind::Unavailable | ErrorKind::TimedOut => Status::unavailable(error.to_string()),
        _ => Status::internal(error.to_string()),
    }
}

/// Repeats a task for ever. A failure is logged once, with what follows from it, until the task succeeds or fails in another way.
pub(crate) async fn repeat<F>(every: Duration, consequence: &str, task: impl Fn() -> F) -> Infallible
where
    F: Future<Output = Result<(), Status>>,
{
    let tell = |why: &str| tracing::error!("{consequence}: {why}");
    periodic::repeat(every, tell, || async { task().await.map_err(|status| status.message().to_owned()) }).await
}

pub(crate) fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// The things on which calls are working.
#[derive(Clone, Default)]
pub(crate) struct Busy(Arc<Mutex<HashSet<String>>>);

struct Turn(Busy, String);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.0.locked().remove(&self.1);
    }
}

impl Busy {
    /// Does the work to its end, also if the caller gives up. So a long clone is complete when a later call asks for it.
    pub async fn run<T: Send + 'static>(
        &self,
        call: &'static str,
        thing: String,
        work: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Answer<T> {
        if !self.0.locked().insert(thing.clone()) {
            return Err(Status::aborted("an earlier call is still working on it"));
        }
        let turn = Turn(self.clone(), thing);
        let done = tokio::spawn(async move {
            let done = work.await;
            let code = format!("{:?}", done.as_ref().map_or_else(Status::code, |_| tonic::Code::Ok));
            metrics::counter!("farshore_server_requests_total", "protocol" => "csi", "method" => call, "status" => code)
                .increment(1);
            done.inspect_err(|error| tracing::warn!("{call} of {:?} has failed: {}", { turn }.1, error.message()))
        });
        done.await.map_err(internal)?.map(Response::new)
    }
}
