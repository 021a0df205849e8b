//! Runs the library's calls: each has a span, its failure is counted, and most run in a task of their own.
//!
//! The volume's operations must not be dropped halfway, but a program may drop any future. So the program only waits for a task. An error
//! about written data that the program has not taken from its task is kept here, until the program asks for it.

use super::{Cause, Error, Result, Step};
use crate::error::{FsError, FsErrorKind};
use farshore_types::Locked;
use std::collections::BTreeSet;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tracing::{Instrument, Span};

/// One call of the library.
#[derive(Clone)]
pub(super) struct Call {
    operation: &'static str,
    path: Arc<Path>,
    span: Span,
}

impl Call {
    pub fn new(operation: &'static str, path: Arc<Path>) -> Call {
        let span = tracing::debug_span!("call", operation, path = ?path);
        Call { operation, path, span }
    }

    pub fn span(&self) -> &Span {
        &self.span
    }

    /// Runs the call in the present task.
    pub async fn run<T>(&self, work: impl Future<Output = Step<T>>) -> Result<T> {
        work.instrument(self.span.clone()).await.map_err(|cause| self.failed(cause))
    }

    /// Counts the call's failure, and returns its error.
    pub fn failed(&self, cause: Cause) -> Error {
        crate::counters::call_failed(self.operation, cause.errno());
        tracing::debug!(parent: &self.span, "the call has failed: {cause}");
        Error { operation: self.operation, path: self.path.clone(), cause }
    }
}

/// The tasks of one file system and all its clones.
pub(super) struct Calls {
    pub runtime: Handle,
    next_write: AtomicU64,
    /// The numbers of the running calls that write or commit data.
    writes: watch::Sender<BTreeSet<u64>>,
    /// The first error of such a call that nobody has received.
    unheard: Mutex<Option<Error>>,
}

impl Calls {
    pub fn new() -> Arc<Calls> {
        let writes = watch::Sender::new(BTreeSet::new());
        Arc::new(Calls { runtime: Handle::current(), next_write: AtomicU64::new(0), writes, unheard: Mutex::new(None) })
    }

    /// Starts a call whose error may be forgotten if nobody waits for it.
    pub fn spawn<T: Send + 'static>(&self, call: Call, work: impl Future<Output = Step<T>> + Send + 'static) -> Running<T> {
        self.start(call, None, work)
    }

    /// Starts a call that writes or commits data. Its error is kept if nobody waits for it.
    pub fn spawn_write<T: Send + 'static>(
        self: &Arc<Self>,
        call: Call,
        work: impl Future<Output = Step<T>> + Send + 'static,
    ) -> Running<T> {
        let number = self.next_write.fetch_add(1, Ordering::Relaxed);
        self.writes.send_modify(|writes| {
            writes.insert(number);
        });
        let write = Write { calls: self.clone(), number, path: call.path.clone(), is_done: false };
        self.start(call, Some(write), work)
    }

    fn start<T: Send + 'static>(
        &self,
        call: Call,
        write: Option<Write>,
        work: impl Future<Output = Step<T>> + Send + 'static,
    ) -> Running<T> {
        let (sender, reply) = oneshot::channel();
        let running = Running { call: call.clone(), reply };
        self.runtime.spawn(async move {
            let result = call.run(work).await;
            // A reply that nobody takes is dropped here, or with its receiver.
            drop(sender.send(Reply { result: Some(result), keeper: write.as_ref().map(|write| write.calls.clone()) }));
            if let Some(write) = write {
                write.finish();
            }
        });
        running
    }

    /// Waits for the calls that write or commit data and have started by now.
    pub async fn wait_for_writes(&self) {
        // A call may own the last clone of a file, whose close starts when that call ends. The second round waits for those closes.
        for _ in 0..2 {
            let next = self.next_write.load(Ordering::Relaxed);
            let mut writes = self.writes.subscribe();
            // It cannot fail, since `self` has the sender.
            drop(writes.wait_for(|writes| writes.first().is_none_or(|oldest| *oldest >= next)).await);
        }
    }

    pub fn take_unheard(&self) -> Result<()> {
        self.unheard.locked().take().map_or(Ok(()), Err)
    }
}

/// A running call that writes or commits data.
struct Write {
    calls: Arc<Calls>,
    number: u64,
    path: Arc<Path>,
    is_done: bool,
}

impl Write {
    fn finish(mut self) {
        self.is_done = true;
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        if !self.is_done {
            tracing::error!(path = ?self.path, "the runtime has stopped before written data was committed; call `shutdown` first");
        }
        self.calls.writes.send_modify(|writes| {
            writes.remove(&self.number);
        });
    }
}

/// The result of a call on its way to the caller.
struct Reply<T> {
    /// `None` once the caller has it.
    result: Option<Result<T>>,
    /// Where an error goes that the caller has not taken.
    keeper: Option<Arc<Calls>>,
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        if let (Some(Err(error)), Some(calls)) = (self.result.take(), &self.keeper) {
            tracing::error!("written data may not be committed, and no caller waits for this error: {error}");
            calls.unheard.locked().get_or_insert(error);
        }
    }
}

/// Waits for a call. The call goes on if this is dropped.
pub(super) struct Running<T> {
    call: Call,
    reply: oneshot::Receiver<Reply<T>>,
}

impl<T> Future for Running<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let result = ready!(Pin::new(&mut self.reply).poll(context)).ok().and_then(|mut reply| reply.result.take());
        let stopped = || Cause::Volume(FsError::new(FsErrorKind::Closed, "the call's task has stopped"));
        Poll::Ready(result.unwrap_or_else(|| Err(self.call.failed(stopped()))))
    }
}
