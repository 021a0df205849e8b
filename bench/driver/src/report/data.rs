//! The results of `bench/data`: the same work by Farshore and by its peers.

use super::table::{end, figure, head, row};
use super::{Parts, ROUNDS_MAX, median};
use serde_json::{Map, Value, json};

/// How a part's figures are shown.
#[derive(Clone, Copy, Debug)]
enum Unit {
    /// Millions of bytes in a second.
    Megabytes,
    Operations,
    /// Milliseconds that one thread needs for a file.
    FileMs,
    /// Milliseconds that 99 of 100 operations did not exceed.
    SlowestMs,
}

/// One piece of work. Its parts are named `PART-PEER-ROUND`.
struct Work {
    part: &'static str,
    title: &'static str,
    unit: Unit,
}

const fn work(part: &'static str, title: &'static str, unit: Unit) -> Work {
    Work { part, title, unit }
}

/// Work on mounts, and on the disk's own file system.
const FILES: [Work; 10] = [
    work("write", "one stream written and fsynced, MB/s", Unit::Megabytes),
    work("read", "the same file read from the client's disk cache, MB/s", Unit::Megabytes),
    work("random-read", "random reads of 4 KiB from there, direct, 4 jobs, /s", Unit::Operations),
    work("random-write", "random writes of 4 KiB and an fsync, one job, /s", Unit::Operations),
    work("files-4kB", "files of 4 kB, one thread, ms each", Unit::FileMs),
    work("files-180kB", "files of 180 kB, one thread, ms each", Unit::FileMs),
    work("remove", "`rm -r` of the files of 4 kB, ms each", Unit::FileMs),
    work("log", "lines of a log, each fsynced, /s", Unit::Operations),
    work("log-read", "that log read by a client that has nothing of it, ms", Unit::FileMs),
    work("seekdir", "`seekdir` and `readdir` among 100,000 names, 99th percentile, ms", Unit::SlowestMs),
];
/// Reads of a file after many small writes, and of a fresh copy of it.
const AGED: [Work; 3] = [
    work("aged-bucket", "one stream from the bucket, MB/s", Unit::Megabytes),
    work("aged-read", "one stream from the client's disk cache, MB/s", Unit::Megabytes),
    work("aged-random-read", "random reads of 4 KiB from there, direct, 4 jobs, /s", Unit::Operations),
];
/// Copies from one region's bucket to the other's.
const COPIES: [Work; 2] =
    [work("copy-4MiB", "blocks of 4 MiB, MB/s", Unit::Megabytes), work("copy-4KiB", "blocks of 4 KiB, MB/s", Unit::Megabytes)];
/// The systems that are measured: Farshore, the peer that it is compared with, and others.
const ON_FILES: [&str; 3] = ["farshore", "juicefs", "plain"];
const ON_COPIES: [&str; 2] = ["worker", "rclone"];
const ON_AGED: [&str; 2] = ["written", "fresh"];

impl Unit {
    fn of(self, figures: &Value) -> Option<f64> {
        let number = |key: &str| figures.get(key)?.as_f64();
        match self {
            Unit::Megabytes => Some(number("bytes")? / number("seconds")? / 1e6),
            Unit::Operations => number("ops_per_second"),
            Unit::FileMs => Some(number("seconds")? / number("files")? * 1e3),
            Unit::SlowestMs => number("p99_ms"),
        }
    }

    /// How many times as fast `ours` is as `theirs`.
    fn times_as_fast(self, ours: f64, theirs: f64) -> f64 {
        match self {
            Unit::Megabytes | Unit::Operations => ours / theirs,
            Unit::FileMs | Unit::SlowestMs => theirs / ours,
        }
    }
}

impl Work {
    fn figure(&self, parts: &Parts, peer: &str, round: u32) -> Option<f64> {
        self.unit.of(parts.done.get(&format!("{}-{peer}-{round}", self.part))?)
    }

    fn median(&self, parts: &Parts, peer: &str) -> Option<f64> {
        median((1..=ROUNDS_MAX).filter_map(|round| self.figure(parts, peer, round)).collect())
    }

    /// The median over the rounds of how many times as fast Farshore was as the peer.
    fn times(&self, parts: &Parts, ours: &str, theirs: &str) -> Option<f64> {
        let times = |round| {
            let (ours, theirs) = (self.figure(parts, ours, round)?, self.figure(parts, theirs, round)?);
            Some(self.unit.times_as_fast(ours, theirs))
        };
        median((1..=ROUNDS_MAX).filter_map(times).collect())
    }

    fn medians(&self, parts: &Parts, peers: &[&str]) -> Value {
        let mut medians: Map<_, _> = peers.iter().map(|peer| ((*peer).to_owned(), json!(self.median(parts, peer)))).collect();
        medians.insert("what".into(), json!(self.title));
        medians.insert(format!("times_{}", peers[1]), json!(self.times(parts, peers[0], peers[1])));
        Value::Object(medians)
    }

    fn row(&self, parts: &Parts, peers: &[&str], text: &mut String) {
        let mut cells = vec![self.title.to_owned()];
        cells.extend(peers.iter().map(|peer| three_digits(self.median(parts, peer))));
        cells.push(figure(self.times(parts, peers[0], peers[1]), 2));
        row(text, &cells);
    }
}

fn three_digits(value: Option<f64>) -> String {
    let decimals = match value {
        Some(value) if value < 10.0 => 2,
        Some(value) if value < 100.0 => 1,
        _ => 0,
    };
    figure(value, decimals)
}

/// The most memory, in bytes, that a peer's mount had during any work on files; the median over the rounds.
fn memory(parts: &Parts, peer: &str) -> Option<f64> {
    let most = |round| {
        let of = |work: &Work| parts.number(&format!("{}-{peer}-{round}", work.part), "mount_memory_bytes");
        FILES.iter().filter_map(of).max_by(f64::total_cmp)
    };
    median((1..=ROUNDS_MAX).filter_map(most).collect())
}

/// The medians over the rounds, by the names of parts.
pub fn medians(parts: &Parts) -> Value {
    let files = FILES.iter().map(|work| (work.part.to_owned(), work.medians(parts, &ON_FILES)));
    let copies = COPIES.iter().map(|work| (work.part.to_owned(), work.medians(parts, &ON_COPIES)));
    let aged = AGED.iter().map(|work| (work.part.to_owned(), work.medians(parts, &ON_AGED)));
    let mut medians: Map<_, _> = files.chain(copies).chain(aged).collect();
    let memory: Map<_, _> = ON_FILES[..2].iter().map(|peer| ((*peer).to_owned(), json!(memory(parts, peer)))).collect();
    medians.insert("mount_memory_bytes".into(), Value::Object(memory));
    Value::Object(medians)
}

pub fn table(about: &[(&str, &str)], parts: &Parts) -> String {
    let mut text = String::from(
        "# Data beside JuiceFS CE, rclone and the disk\n\nMedians over the rounds of one run; see [how to read it](../README.md). \
         Report, no verdict.\n\n",
    );
    head(&mut text, &["files", "Farshore", "JuiceFS CE", "the disk", "times as fast as JuiceFS CE"].map(str::to_owned));
    FILES.iter().for_each(|work| work.row(parts, &ON_FILES, &mut text));
    let memory = |peer| figure(memory(parts, peer).map(|bytes| bytes / 1e6), 0);
    let title = "most memory of the mount meanwhile, MB".to_owned();
    row(&mut text, &[title, memory("farshore"), memory("juicefs"), String::new(), String::new()]);
    text.push('\n');
    head(&mut text, &["copies to the other bucket", "a worker", "rclone", "times as fast as rclone"].map(str::to_owned));
    COPIES.iter().for_each(|work| work.row(parts, &ON_COPIES, &mut text));
    text.push('\n');
    head(&mut text, &["reads after many small writes", "the file", "a fresh copy", "the file : its copy"].map(str::to_owned));
    AGED.iter().for_each(|work| work.row(parts, &ON_AGED, &mut text));
    end(about, parts, &mut text);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts() -> Parts {
        let mut parts = Parts::default();
        let moved = |megabytes: f64, memory: Option<f64>| json!({ "bytes": megabytes * 2e6, "seconds": 2.0, "mount_memory_bytes": memory });
        // The second round was slow for all.
        for (round, speed) in [(1, 1.0), (2, 0.1), (3, 1.5)] {
            parts.add(format!("write-farshore-{round}"), moved(300.0 * speed, Some(5e7)), None);
            parts.add(format!("write-juicefs-{round}"), moved(200.0 * speed, Some(9e7)), None);
            parts.add(format!("write-plain-{round}"), moved(400.0 * speed, None), None);
            parts.add(format!("copy-4KiB-worker-{round}"), moved(10.0 * speed, None), None);
        }
        parts.add("files-4kB-farshore-1".into(), json!({ "files": 2000, "seconds": 4.0, "mount_memory_bytes": 8e7 }), None);
        parts.add("files-4kB-juicefs-1".into(), json!({ "files": 2000, "seconds": 10.0 }), None);
        parts.add("seekdir-farshore-1".into(), json!({ "p99_ms": 8.0 }), None);
        parts.add("seekdir-juicefs-1".into(), json!({ "p99_ms": 2.0 }), None);
        parts.add("aged-read-written-1".into(), moved(90.0, None), None);
        parts.add("aged-read-fresh-1".into(), moved(100.0, None), None);
        parts.failed.insert("copy-4KiB-rclone-1".into(), "no rclone here".into());
        parts
    }

    #[test]
    fn medians_are_over_rounds_and_more_than_one_is_faster_in_every_unit() {
        let medians = medians(&parts());
        let write = &medians["write"];
        assert_eq!((&write["farshore"], &write["plain"], &write["times_juicefs"]), (&json!(300.0), &json!(400.0), &json!(1.5)));
        let files = &medians["files-4kB"];
        assert_eq!((&files["farshore"], &files["juicefs"], &files["times_juicefs"]), (&json!(2.0), &json!(5.0), &json!(2.5)));
        assert_eq!((&medians["read"]["farshore"], &medians["copy-4KiB"]["times_rclone"]), (&Value::Null, &Value::Null));
        assert_eq!(medians["mount_memory_bytes"], json!({ "farshore": 5e7, "juicefs": 9e7 }));
    }

    #[test]
    fn the_table_has_a_line_for_each_work_and_the_reason_of_what_is_missing() {
        let text = table(&[("commit", "abc")], &parts());
        for line in [
            "| one stream written and fsynced, MB/s | 300 | 200 | 400 | 1.50 |",
            "| files of 4 kB, one thread, ms each | 2.00 | 5.00 | not run | 2.50 |",
            "99th percentile, ms | 8.00 | 2.00 | not run | 0.25 |",
            "| one stream from the client's disk cache, MB/s | 90.0 | 100 | 0.90 |",
            "| most memory of the mount meanwhile, MB | 50 | 90 |  |  |",
            "| blocks of 4 KiB, MB/s | 10.0 | not run | not run |",
            "| commit | abc |",
            "Not run: no rclone here: `copy-4KiB-rclone-1`",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }

    #[test]
    fn the_results_have_the_commit_each_run_and_the_medians() {
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name);
        std::fs::create_dir(at("parts")).unwrap();
        std::fs::write(at("parts/write-farshore-1.json"), r#"{"bytes":300000000,"seconds":1.0}"#).unwrap();
        std::fs::write(at("about"), "commit=abc\n").unwrap();
        crate::report::run(&crate::report::Args { parts: at("parts"), about: at("about"), out: at("out"), data: true }).unwrap();
        let results: Value = serde_json::from_str(&std::fs::read_to_string(at("out.json")).unwrap()).unwrap();
        assert_eq!(results["about"]["commit"], json!("abc"));
        assert_eq!(results["parts"]["write-farshore-1"]["seconds"], json!(1.0));
        assert_eq!(results["medians"]["write"]["farshore"], json!(300.0));
        assert!(std::fs::read_to_string(at("out.md")).unwrap().contains("MB/s | 300 | not run |"));
    }
}
