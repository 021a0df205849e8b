//! The components that must keep making progress, and when a component counts as stopped (law 28).

use std::collections::BTreeMap;

/// Maps a part's name to the seconds for which it has had work but made no progress. A part that is not needed now has no entry.
pub type Parts = BTreeMap<String, f64>;

/// A part has stopped when it has made no progress for this long. With a poll and a scrape of 5 s each, an alarm comes within 30 s.
pub const STOPPED_SECONDS: f64 = 15.0;

/// A part that can stop while the others go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// A node's log has appends that are not flushed.
    Disk,
    /// The loop in which each node does what is due.
    Reconciler,
    /// The loop that hands out leases.
    Dispatcher,
    /// A mirror's reader of the changelog.
    Tailer,
    /// A mirror's comparison of its digest with the primary's.
    Digest,
    /// All workers of one bucket together.
    Workers,
    Deleter,
    FullSync,
    /// The console's poller.
    Console,
}

impl Part {
    /// All parts, in order of dependency: a stopped part may stall the later ones.
    pub const ALL: [Part; 9] = {
        use Part::*;
        [Disk, Reconciler, Dispatcher, Tailer, Digest, Workers, Deleter, FullSync, Console]
    };

    /// Its name in views and metrics.
    pub fn label(self) -> &'static str {
        self.terms().0
    }

    /// The symptom of this part having stopped; a region or a node is the subject of the sentence.
    pub fn symptom(self) -> &'static str {
        self.terms().1
    }

    fn terms(self) -> (&'static str, &'static str) {
        match self {
            Part::Disk => ("disk", "its disk has flushed nothing"),
            Part::Reconciler => ("reconciler", "its reconciler has finished no round"),
            Part::Dispatcher => ("dispatcher", "its dispatcher has looked for no work"),
            Part::Tailer => ("tailer", "its tailer has had nothing from the primary's changelog"),
            Part::Digest => ("digest", "its digest has not been compared with the primary's"),
            Part::Workers => ("workers", "no workers have copied, deleted or listed anything for it"),
            Part::Deleter => ("deleter", "its deleter has failed to delete objects"),
            Part::FullSync => ("fullsync", "its full sync has failed to list the bucket"),
            Part::Console => ("console", "its console has finished no poll"),
        }
    }

    /// Whether a test has stopped this part of this process, by the file `stop-PID-PART` in the directory `$FAULTS`. Only a build with the
    /// feature `planted-faults` and with debug assertions looks for the file.
    pub fn is_stopped_by_test(self) -> bool {
        let can_be_stopped = cfg!(all(feature = "planted-faults", debug_assertions));
        let directory = can_be_stopped.then(|| std::env::var_os("FAULTS")).flatten().map(std::path::PathBuf::from);
        directory.is_some_and(|directory| directory.join(format!("stop-{}-{}", std::process::id(), self.label())).exists())
    }
}

/// The parts that have stopped, each with its seconds, in the order of [`Part::ALL`].
pub fn stopped(parts: &Parts) -> impl Iterator<Item = (Part, f64)> {
    Part::ALL.into_iter().filter_map(|part| Some((part, *parts.get(part.label())?))).filter(|(_, age)| *age >= STOPPED_SECONDS)
}
