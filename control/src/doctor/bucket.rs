//! Checks a bucket by doing what clients do, with an object of its own outside the volume's blocks.

use super::retention::Holds;
use super::{Report, leftovers, retention};
use crate::deployment::Deployment;
use crate::deployment::exposed;
use crate::deployment::record::Record;
use crate::deployment::secrets;
use crate::deployment::storage;
use bytes::Bytes;
use farshore_objects::{Bucket, BucketError, LifecycleRule, Located, check_conditions, patiently};
use farshore_types::topology::{BucketSpec, RegionSpec, VolumeSpec};
use farshore_types::{BucketIdentity, BucketUrl};
use farshore_wire::doctor::{Finding, Severity};
use futures::future::join_all;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// Name of the check that finds the keys. A node serves metadata without them, so on its machine this only warns.
pub const KEYS: &str = "keys";
const SWAP: &str = "conditional replacement";
/// How long one check may take.
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// How long a check with racing writers may take. They may wait for each other, and their object is removed only at the end.
const RACE_MAX: Duration = Duration::from_secs(60);
/// Most seconds by which a bucket's clock may differ without a warning. S3 and Azure refuse signatures from 900 on.
const SKEW_MAX: u64 = 60;
const SHARDS_AT_ONCE: usize = 8;
const VOLUMES_AT_ONCE: usize = 16;
const CONTENT: &[u8] = b"farshore doctor wrote this, and removes it again\n";

/// Checks a region's bucket for each of its volumes, since rights and rules may depend on the prefix. `is_in_use`: the bucket must carry
/// the identity object of each volume that runs in the region.
pub async fn examine(deployment: &Deployment, record: Option<&Record>, region: &RegionSpec, is_in_use: bool) -> Vec<Finding> {
    let (mut report, topology) = (Report::about(format!("bucket {}", region.name)), &deployment.topology);
    let bucket = match storage::open_bucket(&deployment.dir, topology, region).await {
        Ok(bucket) => bucket,
        Err(error) => {
            report.add(KEYS, Severity::Failed, error.what, &format!("see `region.{}.bucket` in the topology", region.name));
            return report.findings;
        }
    };
    check_key_file(&mut report, deployment, &region.name, &region.bucket);
    if exposed::still_work(deployment, region).await {
        report.add("exposed credentials", Severity::Warning, exposed::FOUND, exposed::FIX);
    }
    let (volumes, mut own) = (Vec::from_iter(topology.volumes_in(&region.name).map(|volume| volume.name.as_str())), vec![]);
    for some in volumes.chunks(VOLUMES_AT_ONCE) {
        let mut checkers = BucketCheck::each(&bucket, some, &report);
        let found = join_all(checkers.iter_mut().map(|checker| checker.identity(deployment, record, region, is_in_use))).await;
        own.extend(some.iter().zip(&found).filter(|(_, is_own)| **is_own == Some(true)).map(|(volume, _)| *volume));
        // A bucket that answers for no volume would make each further one wait for the same answer.
        let is_silent = found.iter().all(Option::is_none);
        let shown = if is_silent { 1 } else { some.len() };
        checkers.into_iter().take(shown).for_each(|checker| report.merge(checker.report));
        if is_silent {
            return report.findings;
        }
    }
    match region.bucket.url.shards() {
        _ if own.is_empty() => {}
        urls if urls.len() > 1 => {
            for some in urls.chunks(SHARDS_AT_ONCE) {
                join_all(some.iter().map(|url| shard(deployment, region, url, &own)))
                    .await
                    .into_iter()
                    .for_each(|it| report.merge(it));
            }
        }
        _ => probe(&bucket, &own, Holds::Blocks, &mut report).await,
    }
    report.findings
}

/// Checks one shard of a region's bucket, since each has its own rights and rules.
async fn shard(deployment: &Deployment, region: &RegionSpec, url: &BucketUrl, volumes: &[&str]) -> Report {
    let (mut report, mut shard) = (Report::about(format!("bucket {}", region.name)), region.clone());
    shard.bucket.url = url.clone();
    match storage::open_bucket(&deployment.dir, &deployment.topology, &shard).await {
        Ok(bucket) => probe(&bucket, volumes, Holds::Blocks, &mut report).await,
        Err(error) => report.add(KEYS, Severity::Failed, error.what, &error.fix),
    }
    report
}

/// The object with which [`BucketCheck::rights`] has tried a bucket.
struct Probe {
    name: String,
    /// When it was written, in seconds since 1970 by this machine's clock.
    written: u64,
    read: Option<farshore_objects::ObjectMeta>,
    is_deleted: bool,
}

/// Checks the rights and the rules below each volume's prefix. The first volume also stands for the service's clock and conditions.
async fn probe(bucket: &Arc<dyn Bucket>, volumes: &[&str], holds: Holds, report: &mut Report) {
    let Some((&volume, further)) = volumes.split_first() else { return };
    let mut first = BucketCheck { bucket, volume, report: Report::about(report.subject.clone()) };
    let goes_on = match holds {
        Holds::Blocks => {
            if let Some(probe) = first.rights().await {
                first.service(probe).await;
            }
            true
        }
        Holds::Witness => first.swaps().await,
    };
    if !goes_on {
        return report.merge(first.report);
    }
    let rules = first.bounded(ANSWER_MAX, bucket.lifecycle_rules()).await;
    volumes.iter().for_each(|volume| check_rules(&mut first.report, volume, &rules));
    report.merge(first.report);
    for some in further.chunks(VOLUMES_AT_ONCE) {
        let checkers = BucketCheck::each(bucket, some, report);
        join_all(checkers.into_iter().map(|checker| checker.further(holds))).await.into_iter().for_each(|it| report.merge(it));
    }
}

/// The buckets of the witnesses of these volumes, each once.
pub fn witnesses<'a>(volumes: impl IntoIterator<Item = &'a VolumeSpec>) -> Vec<&'a BucketSpec> {
    let mut all = vec![];
    for witness in volumes.into_iter().filter_map(|volume| volume.witness.as_ref()) {
        if !all.contains(&&witness.bucket) {
            all.push(&witness.bucket);
        }
    }
    all
}

/// Checks what the nodes do with a witness's bucket, for each volume that has it.
pub async fn examine_witness(deployment: &Deployment, spec: &BucketSpec) -> Vec<Finding> {
    let has_it = |volume: &&VolumeSpec| volume.witness.as_ref().is_some_and(|witness| witness.bucket == *spec);
    let volumes = Vec::from_iter(deployment.topology.volumes().iter().filter(has_it).map(|volume| volume.name.as_str()));
    let mut report = Report::about("witness".to_owned());
    match storage::open_witness(&deployment.dir, &deployment.topology, spec).await {
        Ok(bucket) => {
            check_key_file(&mut report, deployment, "the witness", spec);
            probe(&bucket, &volumes, Holds::Witness, &mut report).await;
        }
        Err(why) => {
            let key = format!("volume.{}.witness", volumes.first().unwrap_or(&"NAME"));
            report.add("open", Severity::Failed, why, &format!("see `{key}` in the topology; every node needs its credentials"));
        }
    }
    report.findings
}

/// Says which way the blocks of clients without credentials take to a region's bucket. [`examine`] reports why a bucket cannot be opened.
pub async fn examine_signatures(deployment: &Deployment, region: &RegionSpec, volume: &str) -> Vec<Finding> {
    let mut report = Report::about(format!("bucket {}", region.name));
    if let Ok(bucket) = &storage::open_bucket(&deployment.dir, &deployment.topology, region).await {
        let checker = BucketCheck { bucket, volume, report: Report::about(String::new()) };
        let flaw = checker.bounded(RACE_MAX, flaw_of_signatures(bucket, volume)).await;
        report.add("signatures", Severity::Ok, describe_signatures(&**bucket, flaw), "");
    }
    report.findings
}

/// Why the nodes must carry out the requests of clients without credentials themselves; `None` if they can sign them.
pub async fn flaw_of_signatures(bucket: &Arc<dyn Bucket>, volume: &str) -> Result<Option<&'static str>, BucketError> {
    match [(); 2].map(|()| bucket.clone().locate(&leftovers::new_probe(volume)).filter(Located::signs)) {
        [Some(one), Some(other)] => one.check_signatures(&other).await,
        _ => Ok(Some("nodes sign no requests to its kind of service")),
    }
}

/// Says which way the blocks of clients without credentials take. Each is safe.
pub(super) fn describe_signatures(bucket: &dyn Bucket, flaw: Result<Option<&str>, BucketError>) -> String {
    match flaw {
        _ if bucket.url().starts_with("file:") => "clients open the directory themselves".to_owned(),
        Ok(None) => "clients reach the bucket directly".to_owned(),
        Ok(Some(flaw)) => format!("clients' blocks pass through the nodes, because {flaw}"),
        Err(error) => format!("clients' uploads pass through the nodes while this fails: {error}"),
    }
}

/// Warns of a file that has a key twice, as after new keys were appended to it.
fn check_key_file(report: &mut Report, deployment: &Deployment, owner: &str, spec: &BucketSpec) {
    if let Ok(keys) = secrets::of_bucket(&deployment.dir, &deployment.topology, owner, spec)
        && let Some((file, ignored)) = keys.file().zip(keys.ignored())
    {
        let found = format!("{}: {ignored}", file.display());
        report.add("file of credentials", Severity::Warning, found, "remove the credentials that are not to be used");
    }
}

/// Lets two writers replace one version of a new object at the same time, and a third one afterwards. Returns how many did.
async fn winners(bucket: &Arc<dyn Bucket>, name: &str) -> Result<usize, BucketError> {
    bucket.put_new(name, Bytes::from_static(CONTENT), crc32c::crc32c(CONTENT)).await?;
    let Some(tag) = &bucket.get(name).await?.1.tag else { return Ok(0) };
    let replace = |content: &'static str| patiently(move || bucket.put_if_same(name, content.into(), tag));
    let (one, other) = futures::future::join(replace("one"), replace("other")).await;
    Ok([one?, other?, replace("late").await?].iter().flatten().count())
}

struct BucketCheck<'a> {
    bucket: &'a Arc<dyn Bucket>,
    volume: &'a str,
    report: Report,
}

impl<'a> BucketCheck<'a> {
    /// One for each volume, with an empty report about the same subject.
    fn each(bucket: &'a Arc<dyn Bucket>, volumes: &[&'a str], about: &Report) -> Vec<BucketCheck<'a>> {
        volumes.iter().map(|&volume| BucketCheck { bucket, volume, report: Report::about(about.subject.clone()) }).collect()
    }

    /// Whether the volume's prefix is its own, or still free. `None` if that cannot be read.
    async fn identity(
        &mut self,
        deployment: &Deployment,
        record: Option<&Record>,
        region: &RegionSpec,
        is_in_use: bool,
    ) -> Option<bool> {
        let (bucket, volume, name) = (self.bucket, self.volume, region.name.as_str());
        let ids = record.and_then(|record| record.ids(volume));
        let runs_here = ids.as_ref().is_some_and(|(_, buckets)| buckets.contains_key(name))
            && record.is_some_and(|record| !record.is_new_in(volume, name));
        // S3 reports a missing object only to callers that may list.
        let found = self.attempt("reach", "read and list objects", storage::read_identity(&**bucket, region, volume)).await?;
        let uuid = ids.map(|(uuid, _)| uuid);
        match found.map(|found| storage::check_owner(&deployment.topology, region, volume, uuid, &found)) {
            Some(Err(refused)) => self.report.add("identity", Severity::Danger, refused.what, &refused.fix),
            None if is_in_use && runs_here => {
                // Of several shards, the error names the one that lacks it.
                let lacking = match self.bounded(ANSWER_MAX, bucket.get(&BucketIdentity::object_of(volume))).await {
                    Err(BucketError::NotFound { bucket, .. } | BucketError::NoBucket { bucket, .. }) => bucket,
                    _ => bucket.url().to_owned(),
                };
                let fix = format!("mount it, if it is a directory; if its content is lost: `farshore apply --lost {name}`");
                self.report.add(
                    "identity",
                    Severity::Failed,
                    format!("{lacking} has lost its identity object for {volume}"),
                    &fix,
                );
            }
            _ => {
                self.report.ok("identity");
                return Some(true);
            }
        }
        Some(false)
    }

    /// Checks only what may differ between the volumes of one bucket.
    async fn further(mut self, holds: Holds) -> Report {
        match holds {
            Holds::Blocks => drop(self.rights().await),
            Holds::Witness => self.replacement(&leftovers::new_probe(self.volume)).await,
        }
        self.report
    }

    async fn bounded<T>(&self, limit: Duration, request: impl Future<Output = Result<T, BucketError>>) -> Result<T, BucketError> {
        tokio::time::timeout(limit, request).await.unwrap_or_else(|_| {
            let (bucket, object) = (self.bucket.url().to_owned(), format!("{}/", self.volume));
            Err(BucketError::Unreachable { bucket, object, detail: format!("none within {} s", limit.as_secs()) })
        })
    }

    /// Makes a request that needs the permission `right`, and records the outcome.
    async fn attempt<T>(&mut self, check: &str, right: &str, request: impl Future<Output = Result<T, BucketError>>) -> Option<T> {
        let result = self.bounded(ANSWER_MAX, request).await;
        self.record(check, right, result)
    }

    /// As [`BucketCheck::attempt`], for writers that race.
    async fn race<T>(&mut self, check: &str, right: &str, writers: impl Future<Output = Result<T, BucketError>>) -> Option<T> {
        let result = self.bounded(RACE_MAX, writers).await;
        self.record(check, right, result)
    }

    fn record<T>(&mut self, check: &str, right: &str, result: Result<T, BucketError>) -> Option<T> {
        let Err(error) = &result else {
            self.report.ok(check);
            return result.ok();
        };
        let (severity, fix) = match error {
            BucketError::Denied { .. } => {
                (Severity::Failed, format!("use valid credentials that may {right} below `{}/`", self.volume))
            }
            BucketError::Unconditional { .. } | BucketError::Corrupt { .. } => {
                (Severity::Danger, "use another service".to_owned())
            }
            error if error.is_transient() => {
                (Severity::Failed, "check its server, its URL, and the network from here".to_owned())
            }
            _ => (Severity::Failed, "fix that, and run `farshore doctor` again".to_owned()),
        };
        self.report.add(check, severity, error, &fix);
        None
    }

    /// Writes, reads, lists and deletes an object below the volume's prefix. `None` if it cannot be written.
    async fn rights(&mut self) -> Option<Probe> {
        let (bucket, name) = (self.bucket, leftovers::new_probe(self.volume));
        let put = bucket.put_new(&name, Bytes::from_static(CONTENT), crc32c::crc32c(CONTENT));
        self.attempt("write", "write objects", put).await?;
        let written = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let read = self.attempt("read", "read objects", bucket.get(&name)).await.map(|(_, meta)| meta);
        if self.attempt("list", "list objects", bucket.list(&name, None, 1)).await.is_some() {
            self.tidy(&name).await;
        }
        self.retention(&name, Holds::Blocks).await;
        let is_deleted = self.attempt("delete", "delete objects", patiently(|| bucket.delete(&name))).await.is_some();
        Some(Probe { name, written, read, is_deleted })
    }

    /// Checks what is the same for all prefixes: the service's clock, and its conditional writes.
    async fn service(&mut self, probe: Probe) {
        match probe.read.map(|meta| meta.modified_unix_seconds.map(|theirs| theirs.abs_diff(probe.written))) {
            Some(Some(skew)) => {
                self.report.warn_if(
                    "clock",
                    skew > SKEW_MAX,
                    format!("{skew} s from this machine's"),
                    super::machine::SET_CLOCKS,
                );
            }
            Some(None) => {
                self.report.add("clock", Severity::Unknown, "the service does not tell its time", super::machine::SET_CLOCKS)
            }
            None => {}
        }
        if probe.is_deleted {
            // Google throttles the changes of one name.
            let fresh = format!("{}_race", probe.name);
            self.race("conditional writes", "write objects", check_conditions(self.bucket, &fresh)).await;
        }
    }

    /// Returns whether the bucket keeps the condition of a new object.
    async fn swaps(&mut self) -> bool {
        let (bucket, name) = (self.bucket, leftovers::new_probe(self.volume));
        let fresh = format!("{name}_race");
        let works = self.race("conditional writes", "write and delete objects", check_conditions(bucket, &fresh)).await.is_some();
        if works {
            self.replacement(&name).await;
        }
        works
    }

    async fn replacement(&mut self, name: &str) {
        let bucket = self.bucket;
        let won = self.race("replace", "read and replace objects", winners(bucket, name)).await;
        match won {
            Some(0) => {
                let found = "the service replaces no object under the condition `If-Match`, with or without quotes, so no cluster could get its vote";
                self.report.add(SWAP, Severity::Failed, found, "use another service for the witness");
            }
            Some(1) => self.report.ok(SWAP),
            Some(_) => {
                let found = "the service does not keep the condition `If-Match`, so two clusters could get its vote";
                self.report.add(SWAP, Severity::Danger, found, "use another service");
            }
            None => {}
        }
        if won.is_some() {
            self.retention(name, Holds::Witness).await;
            self.tidy(name).await;
        }
        self.attempt("delete", "delete objects", patiently(|| bucket.delete(name))).await;
    }

    /// Checks what becomes of removed objects. `name` is a probe that was just written.
    async fn retention(&mut self, name: &str, holds: Holds) {
        let found = self.bounded(ANSWER_MAX, self.bucket.retention(name)).await;
        retention::check(&mut self.report, self.bucket.url(), self.volume, holds, found);
    }

    /// Removes the probes of earlier runs. The other checks report missing rights, and the next run goes on where this one fails.
    async fn tidy(&self, probe: &str) {
        if let Err(error) = self.bounded(ANSWER_MAX, leftovers::remove(&**self.bucket, self.volume, probe)).await {
            tracing::debug!("the probes of earlier runs were not removed: {error}");
        }
    }
}

fn check_rules(report: &mut Report, volume: &str, rules: &Result<Option<Vec<LifecycleRule>>, BucketError>) {
    const CHECK: &str = "lifecycle";
    let below = format!("{volume}/");
    let by_hand = format!("make sure that no rule deletes or archives objects below `{below}`");
    match rules {
        Ok(Some(rules)) => {
            let rules =
                Vec::from_iter(rules.iter().filter(|rule| below.starts_with(&rule.prefix) || rule.prefix.starts_with(&below)));
            if rules.is_empty() {
                report.ok(CHECK);
            }
            for LifecycleRule { id, effect, .. } in rules {
                let fix =
                    format!("remove the rule, or give it a prefix that leaves out `{below}`: old blocks are parts of live files");
                report.add(CHECK, Severity::Danger, format!("the rule {id:?} {effect}"), &fix);
            }
        }
        Ok(None) => report.add(CHECK, Severity::Unknown, "the service does not tell its rules", &by_hand),
        Err(error) => report.add(CHECK, Severity::Unknown, error, &by_hand),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_objects::conformance::canned::{answer, serve};
    use farshore_objects::{Credentials, open};
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn only_rules_that_reach_the_volume_are_a_danger_and_unknown_ones_are_not_ok() {
        let judged = |prefix: Option<&str>| {
            let mut report = Report::about(String::new());
            let rule = |prefix: &str| LifecycleRule { id: "old".into(), prefix: prefix.into(), effect: "deletes".into() };
            check_rules(&mut report, "demo", &Ok(prefix.map(|prefix| vec![rule(prefix)])));
            report.findings[0].severity
        };
        assert_eq!(["", "de", "demo/", "demo/chunks/0/"].map(Some).map(judged), [Severity::Danger; 4]);
        assert_eq!([Some("logs/"), Some("demo2/"), None].map(judged), [Severity::Ok, Severity::Ok, Severity::Unknown]);
    }

    #[tokio::test]
    async fn law_16_ignored_conditions_are_a_danger_but_throttling_and_a_missing_time_are_not() {
        let deletes = AtomicU32::new(0);
        let address = serve(move |head| {
            // Each deletion makes four quick attempts by itself.
            let is_early = head.starts_with("DELETE") && deletes.fetch_add(1, Ordering::Relaxed) < 4;
            let is_reused = head.starts_with("PUT") && deletes.load(Ordering::Relaxed) > 0 && !head.contains("_race");
            answer(if is_early || is_reused { "429 Too Many Requests" } else { "200 OK" }, "", "")
        })
        .await;
        let url = BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap();
        let bucket = open(&url, Some(Credentials::new("a", "b"))).await.unwrap();
        let mut checker = BucketCheck { bucket: &bucket, volume: "demo", report: Report::about(String::new()) };
        let probe = checker.rights().await.unwrap();
        checker.service(probe).await;
        let severity = |check: &str| checker.report.findings.iter().find(|finding| finding.check == check).unwrap().severity;
        assert_eq!(["delete", "clock", "conditional writes"].map(severity), [Severity::Ok, Severity::Unknown, Severity::Danger]);
    }

    #[tokio::test]
    async fn a_witness_with_two_winners_is_a_danger_and_one_with_none_has_failed() {
        // Imitates a service that refuses each request whose head has this text, and ignores all other conditions.
        let refusing = async |text: &'static str| {
            let status = move |head: &str| if head.contains(text) { "412 Precondition Failed" } else { "200 OK" };
            let address = serve(move |head| answer(status(head), "etag: \"1\"\r\n", "")).await;
            let url = BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap();
            open(&url, Some(Credentials::new("a", "b"))).await.unwrap()
        };
        let (careless, half, stubborn) =
            (refusing("nothing").await, refusing("if-match: \"").await, refusing("if-match: ").await);
        let careful: Arc<dyn Bucket> = Arc::new(farshore_objects::MemoryBucket::new("third"));
        let cases =
            [(careless, Severity::Danger), (half, Severity::Danger), (stubborn, Severity::Failed), (careful, Severity::Ok)];
        for (bucket, expected) in cases {
            let mut checker = BucketCheck { bucket: &bucket, volume: "demo", report: Report::about(String::new()) };
            checker.replacement("demo/probe").await;
            let findings = checker.report.findings;
            assert!(findings.iter().any(|finding| finding.check == SWAP && finding.severity == expected), "{findings:?}");
        }
    }
}
