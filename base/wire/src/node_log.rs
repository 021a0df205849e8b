//! The last lines of a node's own log, which the node keeps in memory so that an operator can read them from any machine.
//!
//! A node under systemd has no log file, and a node with a full disk cannot write one. The lines belong to the process, like the logger
//! that feeds them, so they are a static (decision 0122).

use farshore_types::Locked;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Mutex;

/// Most lines that are kept. The oldest goes first.
pub const LINES_MAX: u32 = 1000;
/// Most bytes that are kept of a line. The rest is dropped.
const LINE_BYTES_MAX: usize = 1024;

static KEPT: Mutex<Lines> = Mutex::new(Lines::new());

/// The end of a node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLog {
    pub node: String,
    /// The oldest first.
    pub lines: Vec<String>,
    /// How many lines the process has logged before these.
    pub earlier: u64,
}

struct Lines {
    kept: VecDeque<String>,
    logged: u64,
}

impl Lines {
    const fn new() -> Lines {
        Lines { kept: VecDeque::new(), logged: 0 }
    }

    fn keep(&mut self, text: &str) {
        for line in text.lines() {
            if self.kept.len() == LINES_MAX as usize {
                self.kept.pop_front();
            }
            self.kept.push_back(line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned());
            self.logged += 1;
        }
    }

    fn last(&self, node: &str, count: u32) -> NodeLog {
        let lines: Vec<String> = self.kept.iter().skip(self.kept.len().saturating_sub(count as usize)).cloned().collect();
        NodeLog { node: node.to_owned(), earlier: self.logged - lines.len() as u64, lines }
    }
}

/// Keeps whole lines that this process has logged. The program that runs a node calls it from its logger.
pub fn keep(text: &str) {
    KEPT.locked().keep(text);
}

/// The last `count` lines of this process, or all that are kept.
pub fn last(node: &str, count: u32) -> NodeLog {
    KEPT.locked().last(node, count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_27_the_oldest_lines_and_the_ends_of_long_ones_are_dropped() {
        let mut lines = Lines::new();
        for number in 0..LINES_MAX {
            lines.keep(&format!("{number}\n"));
        }
        lines.keep(&format!("short\nx{}\n", "é".repeat(LINE_BYTES_MAX)));
        let (all, two) = (lines.last("a", u32::MAX), lines.last("a", 2));
        assert_eq!((all.lines.len(), all.lines[0].as_str(), all.earlier), (LINES_MAX as usize, "2", 2));
        assert_eq!((two.lines[0].as_str(), two.lines[1].len(), two.earlier), ("short", LINE_BYTES_MAX - 1, u64::from(LINES_MAX)));
    }
}
