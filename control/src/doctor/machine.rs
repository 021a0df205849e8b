//! Checks this machine: its disk, whether it reaches the nodes, and its clock against theirs.

use super::Report;
use crate::text::bytes;
use farshore_macros::boxed;
use farshore_types::topology::NodeSpec;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, unexpected};
use farshore_wire::doctor::{Finding, Severity};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

pub(super) const SET_CLOCKS: &str = "keep the clocks right by NTP: they give files their times, and sign requests to buckets";
/// Fewer free bytes are worth a warning.
const FREE_MIN: u64 = 1 << 30;
/// The disk is flushed this often, or until [`FLUSHING_MAX`] has passed.
const FLUSHES: usize = 20;
const FLUSHING_MAX: Duration = Duration::from_secs(2);
/// A slower median flush is worth a warning. etcd's guide to hardware asks for the same of the 99th percentile.
const FLUSH_MAX: Duration = Duration::from_millis(10);
/// Clocks that differ by more are worth a warning.
const OFFSET_MAX: Duration = Duration::from_secs(1);

/// The directory, or the nearest one above it while it is not made yet.
fn existing(directory: &Path) -> &Path {
    directory.ancestors().find(|above| above.is_dir()).unwrap_or(Path::new("."))
}

/// The free space on the disk of a directory.
pub fn space(directory: &Path) -> Report {
    let mut report = Report::about(format!("disk {}", directory.display()));
    match farshore_disk::usage(existing(directory)) {
        Ok(disk) => check_space(&mut report, disk.f_bavail * disk.f_frsize),
        Err(error) => report.add("space", Severity::Failed, error, "check the disk, and the rights of the directory"),
    }
    report
}

fn check_space(report: &mut Report, free: u64) {
    report.warn_if("space", free < FREE_MIN, format!("{} free", bytes(free)), "make room: a node stops when its disk is full");
}

/// Checks the free space, and how long a flush takes.
pub fn disk(directory: &Path) -> Vec<Finding> {
    let mut report = space(directory);
    match flushes(existing(directory)) {
        Ok(times) => check_flushes(&mut report, times),
        Err(error) => report.add("flush", Severity::Failed, error, "check the disk, and the rights of the directory"),
    }
    report.findings
}

/// Appends to a file and flushes it, as the log does. Returns at least one time.
fn flushes(directory: &Path) -> io::Result<Vec<Duration>> {
    let path = directory.join(format!(".doctor-{:016x}", rand::random::<u64>()));
    let mut file = std::fs::File::create_new(&path)?;
    std::fs::remove_file(&path)?;
    let mut times = vec![];
    while times.len() < FLUSHES && times.iter().sum::<Duration>() < FLUSHING_MAX {
        let began = Instant::now();
        file.write_all(&[0; 4096])?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    Ok(times)
}

fn check_flushes(report: &mut Report, mut times: Vec<Duration>) {
    times.sort_unstable();
    let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
    let fix = "give the node a faster disk, or one of its own: every change waits for a flush";
    report.warn_if("flush", median > FLUSH_MAX, format!("{median:.1?}, at most {longest:.1?}"), fix);
}

/// Whether a node answers this machine, and what its clock says.
#[boxed]
pub async fn node(client: &AdminClient, node: &NodeSpec) -> Vec<Finding> {
    let mut report = Report::about(format!("node {}", node.name));
    let (address, now) = (node.address(), || UNIX_EPOCH.elapsed().unwrap_or_default());
    let asked = now();
    match client.call(&address, &AdminCall::Clock).await {
        Ok(AdminAnswer::Clock { wall_us }) => {
            report.ok("reach");
            check_clock(&mut report, (asked, now()), Duration::from_micros(wall_us));
        }
        other => {
            let error = other.map_or_else(|error| error, |answer| unexpected(&answer));
            let fix = if error.is_transient() {
                "start the node (`farshore up`), or open its port for this machine"
            } else {
                "the node runs; docs/concepts/SECURITY.md says which certificates and tokens it and this machine need"
            };
            report.add("reach", Severity::Failed, error, fix);
        }
    }
    report.findings
}

/// The node has read its clock between the question and the answer. Only what lies outside that time counts as an offset.
fn check_clock(report: &mut Report, (asked, answered): (Duration, Duration), theirs: Duration) {
    let offset = asked.saturating_sub(theirs).max(theirs.saturating_sub(answered));
    report.warn_if("clock", offset > OFFSET_MAX, format!("{} ms from this machine's", offset.as_millis()), SET_CLOCKS);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warns(check: impl FnOnce(&mut Report)) -> bool {
        let mut report = Report::about(String::new());
        check(&mut report);
        report.findings[0].severity == Severity::Warning && !report.findings[0].mend.is_empty()
    }

    #[test]
    fn full_disks_slow_flushes_and_wrong_clocks_are_found_and_a_far_node_is_not_blamed() {
        let ms = Duration::from_millis;
        assert_eq!([FREE_MIN - 1, FREE_MIN].map(|free| warns(|report| check_space(report, free))), [true, false]);
        let flushes = |times: [u64; 3]| warns(|report| check_flushes(report, times.map(ms).into()));
        assert_eq!([[30, 1, 20], [1, 900, 2]].map(flushes), [true, false]);
        let clock = |theirs| warns(|report| check_clock(report, (ms(10_000), ms(14_000)), ms(theirs)));
        assert_eq!([8_000, 10_000, 14_000, 16_000].map(clock), [true, false, false, true]);
    }
}
