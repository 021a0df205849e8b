//! Begins a request's work on the thread that has taken the request, and moves it to tokio only if it has to wait.
//!
//! Many requests need nothing but memory: the lookup of a new name, the attributes of an open file, the release of a file that was only
//! read. Waking another thread for them costs more than their work (decision 0115).

use futures::future::BoxFuture;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll, Waker};
use tokio::runtime::Handle;

/// Runs `work` until it first waits, and the rest in a task. As in a task, a panic ends only the work.
pub(super) fn spawn(runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
    start(runtime, Box::pin(work));
}

fn start(runtime: &Handle, mut work: BoxFuture<'static, ()>) {
    let _entered = runtime.enter();
    // No wake-up is lost, because the task begins with a poll that registers its own waker.
    let first = catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(&mut Context::from_waker(Waker::noop()))));
    if matches!(first, Ok(Poll::Pending)) {
        runtime.spawn(work);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    #[test]
    fn work_needs_the_runtime_s_threads_only_if_it_waits() {
        // This runtime runs tasks only during `block_on`.
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        let (answer, mut answered) = oneshot::channel();
        spawn(runtime.handle(), async move { answer.send(1).unwrap() });
        assert_eq!(answered.try_recv(), Ok(1));

        spawn(runtime.handle(), async { panic!("this must not end the calling thread") });

        let ((input, arrived), (answer, answered)) = (oneshot::channel(), oneshot::channel());
        spawn(runtime.handle(), async move {
            let value = tokio::time::timeout(Duration::from_secs(60), arrived).await;
            answer.send(value.unwrap().unwrap()).unwrap();
        });
        input.send(2).unwrap();
        assert_eq!(runtime.block_on(answered), Ok(2), "the wake-up came before the task's first poll");
    }
}
