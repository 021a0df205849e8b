//! Records every event of a world as a line of text. Two runs of one seed must produce equal lines. A failure prints the
//! last ones.

use farshore_types::Locked;
use openraft_rt_sim::SimInstant;
use std::sync::Mutex;

/// The most lines that are kept, to bound memory. Later lines are dropped.
const LINES: usize = 400_000;

/// The trace of one world, and the first violation in it.
#[derive(Default)]
pub struct Trace {
    lines: Mutex<Vec<String>>,
    broken: Mutex<Option<String>>,
}

/// Virtual microseconds since the world began.
pub fn now_us() -> u64 {
    SimInstant::try_now().map_or(0, |now| now.elapsed_since_start().as_micros() as u64)
}

impl Trace {
    /// Adds a line with the virtual time.
    pub fn say(&self, line: impl AsRef<str>) {
        let mut lines = self.lines.locked();
        if lines.len() < LINES {
            lines.push(format!("{:>10} {}", now_us(), line.as_ref()));
        }
    }

    /// Records a violation. Only the first one is kept.
    pub fn broken(&self, what: impl Into<String>) {
        let what = what.into();
        self.say(format!("BROKEN {what}"));
        self.broken.locked().get_or_insert(what);
    }

    /// The first violation, if any.
    pub fn verdict(&self) -> Option<String> {
        self.broken.locked().clone()
    }

    /// All lines so far.
    pub fn lines(&self) -> Vec<String> {
        self.lines.locked().clone()
    }
}
