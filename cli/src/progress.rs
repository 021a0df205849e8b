//! The progress of long work, on stderr: a bar on a terminal, elsewhere a line now and then, so that a log shows that the work
//! goes on.

pub use farshore_control::progress::Unit;

use crate::error::CliError;
use crate::output::{bytes, seconds};
use farshore_types::name::printable;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

const LINE_EVERY: Duration = Duration::from_secs(15);
/// How often a bar is drawn while nothing happens, so that its rate falls.
const DRAW_EVERY: Duration = Duration::from_millis(200);

/// One bar. Work that has several phases shows them one after the other.
pub struct Progress {
    bar: ProgressBar,
    unit: Unit,
    /// The amount of work that turned out to be done already, before the total was known.
    spared: AtomicU64,
    /// Ends the thread that writes the lines when it is dropped.
    _lines: Option<SyncSender<()>>,
}

impl Progress {
    /// `quiet`: shows nothing, because a program reads the output.
    pub fn new(unit: Unit, quiet: bool) -> Progress {
        Progress::over(ProgressBar::with_draw_target(None, target(quiet)), unit, quiet)
    }

    /// One of several bars below each other.
    pub fn among(bars: &MultiProgress, unit: Unit, quiet: bool) -> Progress {
        Progress::over(bars.add(ProgressBar::no_length()), unit, quiet)
    }

    fn over(bar: ProgressBar, unit: Unit, quiet: bool) -> Progress {
        let lines = !quiet && !std::io::stderr().is_terminal();
        let lines = lines.then(|| write_lines(bar.clone(), unit));
        Progress { bar, unit, spared: AtomicU64::new(0), _lines: lines }
    }

    /// Begins a phase, whose total may be unknown.
    pub fn begin(&self, what: &str, total: Option<u64>) {
        self.bar.reset();
        self.spared.store(0, Ordering::Relaxed);
        self.bar.set_prefix(what.to_owned());
        self.bar.set_message("");
        match total {
            Some(total) => self.bar.set_length(total),
            None => self.bar.unset_length(),
        }
        self.bar.set_style(style(self.unit, total.is_some()));
        if !self.bar.is_hidden() {
            self.bar.enable_steady_tick(DRAW_EVERY);
        }
    }

    /// Sets the total once it is known.
    pub fn set_total(&self, total: u64) {
        if self.bar.length().is_none() {
            self.bar.set_style(style(self.unit, true));
        }
        self.bar.set_length(total.saturating_sub(self.spared.load(Ordering::Relaxed)));
    }

    pub fn advance(&self, by: u64) {
        self.bar.inc(by);
    }

    pub fn set_position(&self, at: u64) {
        self.bar.set_position(at);
    }

    /// Takes out of the total what need not be done. If it counted as done, the rate and the time left would be wrong.
    pub fn spare(&self, count: u64) {
        match self.bar.length() {
            Some(_) => self.bar.dec_length(count),
            None => drop(self.spared.fetch_add(count, Ordering::Relaxed)),
        }
    }

    /// Shows what is being done now.
    pub fn set_message(&self, message: &str) {
        self.bar.set_message(printable(message));
    }

    /// Prints an error above the bar.
    pub fn print_error(&self, error: &CliError) {
        self.bar.suspend(|| error.print());
    }

    /// Removes the bar until the next phase.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.finish();
    }
}

/// Where bars are drawn. indicatif draws none if stderr is no terminal.
pub fn target(quiet: bool) -> ProgressDrawTarget {
    if quiet { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() }
}

fn style(unit: Unit, known: bool) -> ProgressStyle {
    let template = match (unit, known) {
        (Unit::Bytes, true) => {
            "{prefix} {bar:30} {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left  {wide_msg}"
        }
        (Unit::Bytes, false) => "{prefix} {spinner} {binary_bytes}, {binary_bytes_per_sec}  {wide_msg}",
        (Unit::Steps, true) => "{prefix} {bar:30} {pos} of {len}, {per_sec}, {eta} left  {wide_msg}",
        (Unit::Steps, false) => "{prefix} {spinner} {pos}, {per_sec}  {wide_msg}",
        (Unit::Nothing, _) => "{prefix} {spinner} {wide_msg}",
    };
    ProgressStyle::with_template(template).expect("the templates are well-formed")
}

fn write_lines(bar: ProgressBar, unit: Unit) -> SyncSender<()> {
    let (end, ended) = sync_channel(0);
    std::thread::spawn(move || {
        while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(LINE_EVERY) {
            if !bar.is_finished() {
                eprintln!("{}", line(unit, &bar.prefix(), (bar.position(), bar.length()), bar.elapsed(), &bar.message()));
            }
        }
    });
    end
}

fn line(unit: Unit, what: &str, (done, total): (u64, Option<u64>), elapsed: Duration, message: &str) -> String {
    if unit == Unit::Nothing {
        return format!("{what}: {message}");
    }
    let count = |count: u64| if unit == Unit::Bytes { bytes(count) } else { count.to_string() };
    let rate = done as f64 / elapsed.as_secs_f64().max(f64::EPSILON);
    let mut text = format!("{what}: {}", count(done));
    if let Some(total) = total {
        text += &format!(" of {}", count(total));
    }
    text += &if unit == Unit::Bytes { format!(", {}/s", bytes(rate as u64)) } else { format!(", {rate:.1}/s") };
    if let Some(total) = total.filter(|_| done > 0) {
        text += &format!(", {} left", seconds(total.saturating_sub(done) as f64 / rate));
    }
    if message.is_empty() { text } else { format!("{text}; {message}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_progress_rate_and_time_left() {
        let ten = Duration::from_secs(10);
        assert_eq!(line(Unit::Steps, "File read", (300, Some(1300)), ten, ""), "File read: 300 of 1300, 30.0/s, 33 s left");
        assert_eq!(line(Unit::Bytes, "copying", (10 << 20, None), ten, "a/b"), "copying: 10.0 MiB, 1.0 MiB/s; a/b");
        assert_eq!(line(Unit::Steps, "us-east", (0, Some(5)), ten, ""), "us-east: 0 of 5, 0.0/s");
    }

    #[test]
    fn what_was_done_before_counts_neither_as_done_nor_as_left() {
        let progress = Progress::new(Unit::Bytes, true);
        progress.begin("copying", None);
        progress.spare(30);
        progress.advance(5);
        progress.set_total(100);
        progress.spare(20);
        assert_eq!((progress.bar.position(), progress.bar.length()), (5, Some(50)));
    }
}
