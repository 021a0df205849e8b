//! Connects the holder to a mirror's tail, which carries its frames.

use super::{DIRECTORIES_MAX, Due};
use crate::node::Node;
use crate::state::Stopped;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::Ino;
use farshore_wire::v1::{self, tail_frame::Frame};
use futures::future::OptionFuture;
use std::time::Duration;

/// Most names that are read for one request, in the search for directories. The tail waits meanwhile.
const SEARCHED_NAMES_MAX: usize = 16_384;

impl Node {
    /// Forgets the marks and promises of the last stream of the changelog. To be called before the next one is opened.
    pub fn begin_tail(&self) {
        self.registry.holder(|holder, _| holder.new_stream());
    }

    /// Waits for the next request or report that the tail must send. A frame that is not sent must end the stream.
    pub async fn next_for_primary(&self) -> Result<Frame, Stopped> {
        loop {
            // Registers before anything is read, so that news in between wakes this loop.
            let (changed, news) = (self.registry.changed.notified(), self.registry.far_news.notified());
            let (applied, has_readers) = (self.state.header()?.index, self.registry.has_reading_streams());
            match self.registry.holder(|holder, now| holder.due(applied, has_readers, now)) {
                Due::Reached(reached) => return Ok(Frame::Reached(reached)),
                Due::Request { missed, search } => {
                    let wanted = self.state.read(|kv| with_subtrees(kv, missed, &search))?;
                    return Ok(Frame::MarkRequest(self.registry.holder(|holder, now| holder.request(wanted, applied, now))));
                }
                Due::Nothing { for_us, awaits_entry } => {
                    let pause = OptionFuture::from(for_us.map(|us| self.host.sleep(Duration::from_micros(us))));
                    tokio::select! {
                        biased;
                        () = news => {}
                        () = changed, if awaits_entry => {}
                        Some(()) = pause => {}
                    }
                }
            }
        }
    }

    pub fn take_mark(&self, mark: &v1::Mark) {
        self.registry.holder(|holder, _| holder.take_mark(mark));
        self.registry.far_news.notify_waiters();
    }

    pub fn take_recall(&self, recall: &v1::Recall) {
        self.registry.holder(|holder, _| holder.take_recall(recall));
        self.registry.far_news.notify_waiters();
    }
}

/// Adds the directories below `roots` to `wanted`, because a program that reads a directory often reads its tree.
fn with_subtrees(kv: &dyn KvRead, mut wanted: Vec<Ino>, roots: &[Ino]) -> Result<Vec<Ino>, StorageError> {
    let mut names_left = SEARCHED_NAMES_MAX;
    for root in roots {
        let room = DIRECTORIES_MAX.saturating_sub(wanted.len());
        wanted.extend(farshore_meta::directories_below(kv, *root, room, &mut names_left)?);
    }
    Ok(wanted)
}
