//! Runs the stores' conformance suite on any bucket, below a prefix of its own.

use super::bucket::{describe_signatures, flaw_of_signatures};
use super::diagnosis::{Diagnosis, from_here};
use super::{Report, leftovers};
use crate::progress::Unit;
use crate::{Context, Error};
use farshore_macros::boxed;
use farshore_objects::conformance::{Departures, LISTED_OBJECTS, checks};
use farshore_objects::{Bucket, BucketError, BucketUrl, Connections, Credentials, patiently};
use farshore_wire::doctor::Severity;
use futures::{StreamExt, TryStreamExt, stream};
use std::time::Duration;

/// SeaweedFS lets the writers of a race wait for their lock for so long.
const SILENCE_MAX: Duration = Duration::from_secs(120);
const DELETES_AT_ONCE: usize = 16;

/// Writes some 80 MiB in about 1,100 objects, and deletes them again. Of a bucket with shards it checks the first.
#[boxed]
pub async fn check_conformance(context: &Context, url: &BucketUrl, credentials: Credentials) -> Result<Diagnosis, Error> {
    let own = url.shards()[0].below(&leftovers::new_probe("conformance").replace('/', "_"));
    let own = own.map_err(|error| Error::invalid(format!("--bucket: {}", error.rule), error.fix))?;
    let failed =
        |error: BucketError| Error::failed(error.to_string(), "check the URL, and name the credentials with --credentials");
    let connections = Connections { silence: SILENCE_MAX, ..Connections::default() };
    let bucket = farshore_objects::open_with(&own, Some(credentials), connections).await.map_err(failed)?;
    // Each check would fail for the same reason.
    bucket.put_replace("first", Default::default()).await.map_err(failed)?;
    context.note(&format!("the checks write below {own}; if you interrupt them, delete what is there"));
    let (mut report, checks) = (Report::about(format!("bucket {url}")), checks(&bucket, None, LISTED_OBJECTS, Departures::ANY));
    let task = context.task("checking the bucket", Unit::Steps, Some(checks.len() as u64));
    for (name, check) in checks {
        task.set_message(name);
        match check.await {
            Ok(()) => report.ok(name),
            Err(broken) if broken.is_transient => {
                report.add(name, Severity::Unknown, broken, "repeat the command when the service is less busy")
            }
            Err(broken) => report.add(
                name,
                Severity::Failed,
                broken,
                "grant the missing right, if one is named, or else use another service",
            ),
        }
        task.advance(1);
    }
    task.set_message("cleaning up");
    report.add("signatures", Severity::Ok, describe_signatures(&*bucket, flaw_of_signatures(&bucket, "signed").await), "");
    match empty(&*bucket).await {
        Ok(()) => report.ok("clean-up"),
        Err(error) => report.add("clean-up", Severity::Failed, error, &format!("delete the objects below {own}")),
    }
    let passed = report.findings.iter().all(|finding| finding.severity == Severity::Ok);
    Ok(Diagnosis { findings: report.findings.into_iter().map(from_here).collect(), passed })
}

async fn empty(bucket: &dyn Bucket) -> Result<(), BucketError> {
    let names = bucket.list("", None, 2 * LISTED_OBJECTS).await?.objects.into_iter().map(|object| object.name);
    let deletions = Vec::from_iter(names.map(|name| async move { patiently(|| bucket.delete(&name)).await }));
    stream::iter(deletions).buffer_unordered(DELETES_AT_ONCE).try_collect().await
}
