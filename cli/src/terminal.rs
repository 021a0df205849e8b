//! Shows the events of operations: notes and tasks on stderr, finished steps on stdout.

use crate::output::{note, print};
use crate::progress::{self, Progress};
use farshore_control::Context;
use farshore_control::progress::{Event, TaskState};
use farshore_types::Locked;
use farshore_types::name::printable;
use indicatif::MultiProgress;
use std::collections::HashMap;
use std::io::IsTerminal;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// A process runs one command, so all its contexts share the deadline of `--timeout`.
static TIMED: OnceLock<Context> = OnceLock::new();

pub fn set_timeout(timeout: Duration) {
    TIMED.get_or_init(|| Context::default().with_timeout(timeout));
}

/// The context of a command's operations. `quiet`: shows only notes and waits, because a program reads the output.
pub fn context(quiet: bool) -> Context {
    let terminal = Terminal::new(quiet);
    TIMED.get().cloned().unwrap_or_default().with_progress(move |event| terminal.show(event))
}

/// A context that shows finished steps on stderr too, because a program reads stdout.
pub fn context_with_steps_as_notes() -> Context {
    let terminal = Terminal::new(false);
    context(false)
        .with_progress(move |event| terminal.show(if let Event::Done(step) = event { Event::Note(step) } else { event }))
}

struct Terminal {
    quiet: bool,
    bars: MultiProgress,
    tasks: Mutex<HashMap<u64, Progress>>,
}

impl Terminal {
    fn new(quiet: bool) -> Terminal {
        Terminal { quiet, bars: MultiProgress::with_draw_target(progress::target(quiet)), tasks: Mutex::default() }
    }

    fn show(&self, event: Event<'_>) {
        match event {
            Event::Note(text) => self.bars.suspend(|| note(&text.lines().map(printable).collect::<Vec<_>>().join("\n"))),
            Event::Waiting { what, why } => {
                // The note takes the line of a command's own spinner, which is drawn again below it.
                let erase = if std::io::stderr().is_terminal() { "\r\x1b[2K" } else { "" };
                self.bars.suspend(|| note(&format!("{erase}{}", printable(&format!("waiting for {what}: {why}")))));
            }
            _ if self.quiet => {}
            Event::Done(step) => self.bars.suspend(|| print(&format!("{step}\n"))),
            Event::Task(task) => self.show_task(task),
            Event::TaskEnded(id) => drop(self.tasks.locked().remove(&id)),
            _ => {}
        }
    }

    fn show_task(&self, task: &TaskState) {
        let mut tasks = self.tasks.locked();
        let bar = tasks.entry(task.id).or_insert_with(|| {
            let bar = Progress::among(&self.bars, task.unit, false);
            bar.begin(&task.what, task.total);
            bar
        });
        task.total.inspect(|total| bar.set_total(*total));
        bar.set_position(task.done);
        bar.set_message(&task.message);
    }
}
