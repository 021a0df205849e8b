//! Answers the other clients of a group from this member's caches.

use super::Group;
use super::admission::{Admission, Subject};
use super::protocol::{self, Action, IDLE_MAX, Reply, Request, Role, WAIT_EVERY, within};
use crate::buckets::concurrency::Slots;
use crate::layout::BlockRef;
use crate::volume::read::blocks::{BlockError, Blocks, NotKept, Origin};
use bytes::Bytes;
use farshore_types::Locked;
use farshore_wire::pinned::{Fingerprint, PinnedStream};
use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

const CONNECTIONS_MAX: usize = 4096;
/// How long a new connection may take for its handshake, and again for its first request.
const GREETING_WITHIN: Duration = Duration::from_secs(5);
/// Most whole blocks that are sent at once to one reader, so that it gets them in the order in which it needs them, and to all readers.
const SENT_TO_READER_MAX: usize = 2;
const SENT_MAX: usize = 64;
/// A block is hot after so many requests in one window. Every second further request then goes to its second member.
const HOT_AFTER: u32 = 16;
const WINDOW: Duration = Duration::from_secs(10);
/// Most blocks whose requests are counted.
const COUNTED_MAX: usize = 1 << 16;
/// After so many requests for parts of a block in one window, the member fetches all of it.
const PARTS_BEFORE_WHOLE: u32 = 4;
/// Most blocks that are fetched at once for `warmup`, and how long a fetch is retried.
const KEPT_AT_ONCE_MAX: u32 = 32;
const KEEP_WITHIN: Duration = Duration::from_secs(30);
/// Most bytes of an error's text in a reply.
const TEXT_MAX: usize = 1024;

/// A reply, its bytes, and the permits that are held while they are sent.
type Answer = (Reply, Bytes, Vec<OwnedSemaphorePermit>);

fn only(reply: Reply) -> Answer {
    (reply, Bytes::new(), vec![])
}

struct Server {
    group: Arc<Group>,
    blocks: Arc<Blocks>,
    admission: Admission,
    /// When the window began, and the requests for each block in it.
    demand: Mutex<(Instant, HashMap<BlockRef, u32>)>,
    turns: Mutex<HashMap<Fingerprint, Weak<Semaphore>>>,
    sending: Arc<Semaphore>,
    keeping: Arc<Slots>,
}

/// Serves until `stop` is true.
pub(crate) async fn serve(listener: TcpListener, group: Arc<Group>, blocks: Arc<Blocks>, mut stop: watch::Receiver<bool>) {
    let (admission, demand) = (Admission::new(), Mutex::new((Instant::now(), HashMap::new())));
    let (sending, keeping) = (Arc::new(Semaphore::new(SENT_MAX)), Slots::new(KEPT_AT_ONCE_MAX));
    let server = Arc::new(Server { group, blocks, admission, demand, turns: Mutex::default(), sending, keeping });
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => accepted,
        };
        match accepted {
            // A reader notices and reports a broken connection.
            Ok((socket, _)) => drop(connections.spawn(server.clone().converse(socket))),
            // The process may lack file descriptors for a while.
            Err(_) => tokio::time::sleep(WAIT_EVERY).await,
        }
    }
}

impl Server {
    async fn converse(self: Arc<Self>, socket: TcpStream) -> io::Result<()> {
        let (mut stream, reader) = within(GREETING_WITHIN, self.group.key.accept(socket)).await?;
        let (turns, mut patience) = (self.turns_of(reader), GREETING_WITHIN);
        loop {
            let request: Request = within(patience, protocol::receive(&mut stream)).await?;
            let block = request.block().ok_or(io::ErrorKind::InvalidData)?;
            let answer = self.answer(reader, &turns, block, request);
            let (reply, body, _permits) = with_signs_of_life(&mut stream, answer).await?;
            protocol::send(&mut stream, &reply, &body).await?;
            if reply == Reply::Denied {
                return Ok(());
            }
            patience = IDLE_MAX;
        }
    }

    fn turns_of(&self, reader: Fingerprint) -> Arc<Semaphore> {
        let mut turns = self.turns.locked();
        turns.retain(|_, turns| turns.strong_count() > 0);
        let own = turns.get(&reader).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(SENT_TO_READER_MAX)));
        turns.insert(reader, Arc::downgrade(&own));
        own
    }

    /// Counts a request. Returns how many the block had in this window.
    fn count(&self, block: BlockRef) -> u32 {
        let (began, counts) = &mut *self.demand.locked();
        if began.elapsed() >= WINDOW || counts.len() >= COUNTED_MAX {
            *began = Instant::now();
            counts.clear();
        }
        *counts.entry(block).and_modify(|count| *count += 1).or_insert(1)
    }

    async fn answer(&self, reader: Fingerprint, turns: &Arc<Semaphore>, block: BlockRef, request: Request) -> Answer {
        let subject = request.import.map_or(Subject::Slice(block.key.slice), |chunk| Subject::Imported(chunk.ino));
        if !self.admission.allows(&self.group, reader, subject).await {
            return only(Reply::Denied);
        }
        // The permission is for the file, so the block must be proven to be one of its own.
        if let Some(chunk) = request.import
            && !self.blocks.confirm_import(chunk, &block).await
        {
            return only(Reply::Miss);
        }
        match request.action {
            Action::Read { range, sums, role } => {
                let count = self.count(block);
                if role == (Role::Owner { may_redirect: true }) && count > HOT_AFTER && count % 2 == 1 {
                    return only(Reply::AskSecond);
                }
                let origin = if role == Role::Second { Origin::Owner } else { Origin::Buckets };
                let read = match range {
                    Some(range) => self.part(block, range, sums, (origin, count)).await,
                    None => self.whole(block, origin, turns).await,
                };
                self.group.count_served(read.as_ref().map_or((0, false), |((_, body, _), is_hit)| (body.len(), *is_hit)));
                read.map_or_else(|| only(Reply::Miss), |(answer, _)| answer)
            }
            Action::Keep => only(match self.blocks.keep_here(block, &self.keeping, KEEP_WITHIN).await {
                Ok(was_cached) => Reply::Done { was_cached },
                Err(NotKept::Unreadable(withheld @ BlockError::Withheld)) => Reply::Failed(withheld.to_string()),
                Err(NotKept::Unreadable(BlockError::Absent)) => Reply::Absent,
                Err(
                    NotKept::Unreadable(BlockError::Failed(mut why) | BlockError::Unanswered(mut why))
                    | NotKept::Refused(mut why),
                ) => {
                    why.truncate(why.floor_char_boundary(TEXT_MAX));
                    Reply::Failed(why)
                }
            }),
            Action::Has => only(Reply::Done { was_cached: self.blocks.is_on_this_disk(block).await }),
            Action::Evict => only(Reply::Done { was_cached: self.blocks.forget_here(block).await }),
        }
    }

    /// The answer with a whole block, and whether it has needed no request to a bucket.
    async fn whole(&self, block: BlockRef, origin: Origin, turns: &Arc<Semaphore>) -> Option<(Answer, bool)> {
        // A fetch does not wait for its turn, so that a far bucket is asked for many blocks at once.
        let fetched = match self.blocks.is_cached_here(block).await {
            true => None,
            false => Some(self.blocks.fetch_for_peer(block, origin).await.ok()?),
        };
        let permits = vec![turns.clone().acquire_owned().await.ok()?, self.sending.clone().acquire_owned().await.ok()?];
        let (data, is_hit) = match fetched {
            Some(fetched) => fetched,
            None => (self.blocks.cached(block, 0..block.stored_length).await?, true),
        };
        Some(((Reply::Data { sums: vec![] }, data, permits), is_hit))
    }

    /// As [`Server::whole`] for some stored bytes. The reader fetches a part that is not cached from the bucket itself.
    async fn part(
        &self,
        block: BlockRef,
        range: Range<u32>,
        sums: bool,
        (origin, count): (Origin, u32),
    ) -> Option<(Answer, bool)> {
        let _reading = self.sending.acquire().await.ok()?;
        let Some(data) = self.blocks.cached(block, range).await else {
            if origin == Origin::Owner || count >= PARTS_BEFORE_WHOLE {
                self.blocks.fetch_ahead(block, origin);
            }
            return None;
        };
        let sums = if sums { self.blocks.cached_sums(block).await? } else { vec![] };
        Some(((Reply::Data { sums }, data, vec![]), true))
    }
}

/// Tells the reader that the member lives, until `work` is done.
async fn with_signs_of_life<T>(stream: &mut PinnedStream, work: impl Future<Output = T>) -> io::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(WAIT_EVERY, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_) => protocol::send(stream, &Reply::Wait, &[]).await?,
        }
    }
}
