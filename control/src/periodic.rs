//! Runs the background tasks that are tried again for ever, without a line in the log for each try.

use std::convert::Infallible;
use std::time::Duration;

/// Repeats a task with pauses. A failure is told once, until the task succeeds or fails in another way.
pub async fn repeat<F>(every: Duration, tell: impl Fn(&str), mut task: impl FnMut() -> F) -> Infallible
where
    F: Future<Output = Result<(), String>>,
{
    let mut told = None;
    loop {
        let failure = task().await.err();
        if let Some(why) = failure.as_ref().filter(|_| failure != told) {
            tell(why);
        }
        told = failure;
        tokio::time::sleep(every).await;
    }
}
