//! Names the objects with which buckets are probed, and removes those that earlier runs have left.
//!
//! A probe stays behind if its process is killed, or if a service stores it after its writer has given up.

use farshore_objects::{Bucket, BucketError};

/// How the names of probes begin. Earlier releases used the second form too.
const PROBES: [&str; 2] = ["farshore_doctor_", "farshore_identity_probe_"];
/// The age in seconds from which no running check still needs a probe.
const STALE_AFTER: u64 = 600;
/// Most objects that one run looks at.
const LISTED_MAX: usize = 1000;

/// A name that was never used.
pub fn new_probe(volume: &str) -> String {
    format!("{volume}/{}{:016x}", PROBES[0], rand::random::<u64>())
}

/// Removes the stale probes. `fresh` was written just now, so it tells the time by the bucket's own clock.
pub async fn remove(bucket: &dyn Bucket, volume: &str, fresh: &str) -> Result<(), BucketError> {
    let listed = bucket.list(&format!("{volume}/farshore_"), None, LISTED_MAX).await?.objects;
    let own = bucket.list(fresh, None, 1).await?.objects;
    let Some(now) = own.first().and_then(|object| object.modified_unix_seconds) else { return Ok(()) };
    for object in listed {
        let is_probe = PROBES.iter().any(|probe| object.name.starts_with(&format!("{volume}/{probe}")));
        if is_probe && object.modified_unix_seconds.is_some_and(|written| now.saturating_sub(written) >= STALE_AFTER) {
            bucket.delete(&object.name).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_objects::conformance::canned::{answer, serve};
    use farshore_objects::{BucketUrl, Credentials, open};
    use std::sync::{Arc, Mutex};

    #[tokio::test]
    async fn only_probes_that_are_old_by_the_clock_of_the_bucket_are_removed() {
        let deleted = Arc::new(Mutex::new(Vec::new()));
        let record = deleted.clone();
        let address = serve(move |head| {
            if let Some(path) = head.strip_prefix("DELETE /shore/demo/farshore_") {
                record.lock().unwrap().push(path.split(['?', ' ']).next().unwrap().to_owned());
                return answer("204 No Content", "", "");
            }
            let all = [("doctor_1", 30), ("doctor_2", 25), ("doctor_3_race", 0), ("identity", 0), ("identity_probe_4", 0), ("witness_5", 0)];
            let listed = all.map(|(name, minute)| {
                format!("<Contents><Key>demo/farshore_{name}</Key><LastModified>2001-01-01T00:{minute:02}:00Z</LastModified></Contents>")
            });
            answer("200 OK", "", &format!("<ListBucketResult>{}</ListBucketResult>", listed.concat()))
        })
        .await;
        let url = BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap();
        let bucket = open(&url, Some(Credentials::new("a", "b"))).await.unwrap();
        remove(&*bucket, "demo", "demo/farshore_doctor_1").await.unwrap();
        assert_eq!(*deleted.lock().unwrap(), ["doctor_3_race", "identity_probe_4"]);
    }
}
