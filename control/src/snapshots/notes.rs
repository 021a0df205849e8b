//! Bounds what a finished restore reads only for its notes.

use crate::{Deployment, Error};
use farshore_client::Volume;
use std::time::Duration;

/// How long it waits for zones that may have no part in the restored tree.
const READ_WITHIN: Duration = Duration::from_secs(15);

/// Returns `None` if the reading fails or takes too long, and then notes why it is not known whether `question` holds.
pub(super) async fn read_for_note<T>(
    deployment: &Deployment,
    client: &Volume,
    question: &str,
    reading: impl Future<Output = Result<T, Error>>,
) -> Option<T> {
    let patience = if client.zone_count() > 1 { READ_WITHIN } else { Duration::MAX };
    let cause = match tokio::time::timeout(patience, reading).await {
        Ok(Ok(read)) => return Some(read),
        Ok(Err(error)) => error.what,
        Err(_) => "a zone does not answer".to_owned(),
    };
    deployment.context.note(&format!("it is not known whether {question}: {cause}; see `farshore status`"));
    None
}
