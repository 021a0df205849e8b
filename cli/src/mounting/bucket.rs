//! Whether there are credentials for the buckets that `--bucket` and `--bucket2` name.

use crate::error::CliError;
use farshore_client::internal::ClientConfig;
use farshore_objects::BucketUrl;
use farshore_types::BucketKind;
use std::time::Duration;

/// How long the search for keys may take. After that the mount goes on, and waits for its bucket as usual.
const SEARCH_MAX: Duration = Duration::from_secs(10);

/// Fails if the command line names a bucket of S3 for which neither it, nor the topology, nor this machine has keys. The client
/// would take that for a bucket that is not up yet, and wait.
pub async fn check_keys(config: &ClientConfig) -> Result<(), CliError> {
    let named = config.buckets.iter().map(|bucket| (&bucket.url, &bucket.credentials));
    let all = config.first_bucket.iter().map(|(url, keys)| (url, keys)).chain(named);
    for (url, _) in all.filter(|(url, keys)| keys.is_none() && url.kind() == BucketKind::S3) {
        if tokio::time::timeout(SEARCH_MAX, lacks_keys(url)).await == Ok(true) {
            let mend = "set FARSHORE_ACCESS_KEY and FARSHORE_SECRET_KEY (for --bucket2: FARSHORE_ACCESS_KEY2 and \
                FARSHORE_SECRET_KEY2), or name a region, whose keys the topology has";
            return Err(CliError::failed(format!("no credentials for this URL: {url}"), mend));
        }
    }
    Ok(())
}

async fn lacks_keys(url: &BucketUrl) -> bool {
    let Ok(bucket) = farshore_objects::open(url, None).await else { return false };
    bucket.list("", None, 1).await.is_err_and(|error| error.is_empty_chain())
}
