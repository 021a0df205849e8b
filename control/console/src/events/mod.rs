//! The log of changes and their times: the console finds events by comparing its observations, and keeps the last of them as lines of JSON.

mod facts;
#[cfg(test)]
mod tests;

pub(crate) use facts::{Observation, Recorder};

use farshore_wire::health::Level;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The file in the console's directory.
pub const FILE: &str = "events.jsonl";
/// The events that are kept. The file is written anew when it has twice as many.
const EVENTS_MAX: usize = 10_000;
/// Most characters of an event's text.
const TEXT_MAX: usize = 500;
/// The kinds of events, by topic.
pub const KINDS: [&str; 7] = ["epoch", "leader", "node", "region", "replication", "operator", "console"];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Counts the events of one console, from 1.
    pub id: u64,
    /// Microseconds since 1970 on the console's clock.
    pub time_us: u64,
    /// One of [`KINDS`].
    pub kind: String,
    /// Empty if it is about the whole volume.
    pub region: String,
    /// `ok` if nobody has to act.
    pub level: Level,
    pub text: String,
    /// The same in all events about one thing, such as the beginning and the end of an outage.
    pub subject: String,
    /// The subject's present state; `null` if it is over.
    pub state: Option<String>,
}

/// The events in a console's directory, oldest first. A line that a crash has torn is left out.
pub fn read(directory: &Path) -> io::Result<Vec<Event>> {
    let bytes = std::fs::read(directory.join(FILE))?;
    Ok(bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect())
}

/// The last events, in memory.
#[derive(Clone, Default)]
pub(crate) struct Events(VecDeque<Event>);

impl Events {
    pub fn of(mut events: Vec<Event>) -> Events {
        Events(events.split_off(events.len().saturating_sub(EVENTS_MAX)).into())
    }

    pub fn last_id(&self) -> u64 {
        self.0.back().map_or(0, |event| event.id)
    }

    /// Gives an event its id.
    pub fn push(&mut self, mut event: Event) {
        event.text = event.text.chars().take(TEXT_MAX).collect();
        self.0.push_back(Event { id: self.last_id() + 1, ..event });
        self.0.drain(..self.0.len().saturating_sub(EVENTS_MAX));
    }

    /// The events after an id (exclusive), oldest first.
    pub fn after(&self, id: u64) -> impl DoubleEndedIterator<Item = &Event> {
        self.0.range(self.0.partition_point(|event| event.id <= id)..)
    }
}

/// The copy of [`Events`] on disk.
pub(crate) struct EventFile {
    path: PathBuf,
    /// The last id in the file, and the number of its lines; `None` if it may end in a part of a line.
    written: Option<(u64, usize)>,
}

impl EventFile {
    pub fn new(directory: &Path) -> EventFile {
        EventFile { path: directory.join(FILE), written: None }
    }

    /// The events that [`EventFile::write`] needs.
    pub fn due(&mut self, events: &Events) -> Vec<Event> {
        self.written.take_if(|(_, lines)| *lines >= 2 * EVENTS_MAX);
        events.after(self.written.map_or(0, |(id, _)| id)).cloned().collect()
    }

    /// Writes the events to the file. This call blocks.
    pub fn write(&mut self, due: &[Event]) -> io::Result<()> {
        let Some(last) = due.last() else { return Ok(()) };
        let text: String = due.iter().map(|event| serde_json::to_string(event).expect("events are plain data") + "\n").collect();
        let before = self.written.take();
        match before {
            Some(_) => std::fs::File::options().append(true).mode(0o600).open(&self.path)?.write_all(text.as_bytes())?,
            None => farshore_disk::write_durably(&self.path, text.as_bytes(), 0o600)?,
        }
        self.written = Some((last.id, before.map_or(0, |(_, lines)| lines) + due.len()));
        Ok(())
    }
}
