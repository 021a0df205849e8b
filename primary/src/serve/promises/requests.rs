//! Connects the holder to a mirror's tail, which carries its frames.

use super::{DIRECTORIES_MAX, Due};
use crate::machine::state::Stopped;
use crate::node::Node;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Ino, Query, QueryReply};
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
                    let wanted = self.wanted_directories(missed, &search)?;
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

    /// The directories for which the next request asks, the most urgent first. Some may be promised already.
    fn wanted_directories(&self, missed: Vec<Ino>, search: &[Ino]) -> Result<Vec<Ino>, Stopped> {
        let mut walked = vec![];
        for &ino in search {
            if let Ok(QueryReply::Parent(parent)) = self.state.read(|kv| farshore_meta::query(kv, &Query::Parent { ino }))?
                && self.registry.holder(|holder, now| holder.may_search_siblings(ino, parent, now))
            {
                walked.push(parent);
            }
        }
        self.state.read(|kv| with_subtrees(kv, missed, search, &walked))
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

/// Adds the directories below `roots` to `wanted`, because a program that reads a directory often reads its tree. Then adds
/// those below `walked`. The first of these are usually promised already, so only the names that are read limit them.
fn with_subtrees(kv: &dyn KvRead, mut wanted: Vec<Ino>, roots: &[Ino], walked: &[Ino]) -> Result<Vec<Ino>, StorageError> {
    let mut names_left = SEARCHED_NAMES_MAX;
    for root in roots {
        let room = DIRECTORIES_MAX.saturating_sub(wanted.len());
        wanted.extend(farshore_meta::directories_below(kv, *root, room, &mut names_left)?);
    }
    for parent in walked {
        wanted.extend(farshore_meta::directories_below(kv, *parent, SEARCHED_NAMES_MAX, &mut names_left)?);
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{LogIndex, NewNode, Op, RegionId, Reply};

    #[tokio::test]
    async fn a_walk_past_the_end_of_a_search_asks_for_the_remaining_directories_at_once() {
        for is_parent_promised in [true, false] {
            let (node, _) = fake::node(0);
            fake::write(&node, fake::volume(), RegionId(0), 1).await;
            let mut leaves = vec![];
            for (sequence, name) in [(4, "a"), (5, "b"), (6, "c")] {
                let make =
                    Op::Make { parent: Ino::ROOT, name: name.into(), node: NewNode::Directory, mode: 0o755, uid: 0, gid: 0 };
                let Reply::Attr(attr) = fake::ask(&node, sequence, make).await else { panic!("a directory has attributes") };
                leaves.push(attr.ino);
            }
            node.registry.holder(|holder, now| {
                let stamp = holder.request(vec![], LogIndex(0), now).stamp;
                let directories = if is_parent_promised { vec![Ino::ROOT.0] } else { vec![] };
                holder.take_mark(&v1::Mark { stamp, index: Some(1), series: 1, directories });
            });
            let wanted = |missed: Ino| node.wanted_directories(vec![missed], &[missed]).unwrap();
            for _ in 0..2 {
                assert_eq!(wanted(leaves[0]), [leaves[0]], "one directory shows no walk");
            }
            assert_eq!(wanted(leaves[1]).contains(&leaves[2]), is_parent_promised);
        }
    }
}
