//! What a run has done and found so far.

use farshore_types::Locked;
use std::fmt::Display;
use std::sync::Mutex;
use std::time::Instant;

pub struct Report {
    began: Instant,
    findings: Mutex<Vec<String>>,
}

impl Report {
    pub fn begin() -> Report {
        Report { began: Instant::now(), findings: Mutex::default() }
    }

    pub fn tell(&self, what: impl Display) {
        eprintln!("{:6.1} s  {what}", self.began.elapsed().as_secs_f64());
    }

    /// Records that the product has broken a promise. The run goes on.
    pub fn find(&self, what: impl Display) {
        self.tell(format_args!("FINDING: {what}"));
        self.findings.locked().push(what.to_string());
    }

    /// The first line of each finding. A run that has ended by a panic cannot go on, which is a finding too.
    pub fn findings(&self, seed: u64, ended: std::thread::Result<()>) -> Vec<String> {
        let stop =
            ended.err().map(|panic| format!("the run cannot go on: {}", panic.downcast_ref::<String>().map_or("", |it| it)));
        let all = self.findings.locked().clone().into_iter().chain(stop);
        all.map(|finding| format!("FARSHORE_SEED={seed}: {}", finding.lines().next().unwrap_or_default())).collect()
    }
}
