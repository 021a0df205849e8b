//! Joins the disk caches of a region's clients into one (decision 0130).
//!
//! Each block has one member, its owner (`placement`), which alone fetches it from the bucket. The region's cluster knows the members
//! (`membership`), and tells a member what a reader may get (`admission`). A reader verifies what it gets against metadata (law 16), and
//! reads the bucket whenever a member does not help.

mod admission;
mod keeper;
mod membership;
mod peer;
mod placement;
mod protocol;
mod serve;
#[cfg(test)]
mod tests;

pub(crate) use protocol::{Action, Reply};
pub(crate) use serve::serve;

use super::blocks::{BlockCache, Wanted};
use super::imported::Imports;
use crate::config::CacheGroupOptions;
use crate::layout::BlockRef;
use bytes::Bytes;
use farshore_objects::parts::PartSums;
use farshore_types::Locked;
use farshore_wire::cache_group::{GroupName, Member, MemberFigures, Offer};
use farshore_wire::pinned::PeerKey;
use keeper::Keeper;
use metrics::counter;
use peer::Peer;
use placement::Placement;
use protocol::{Request, Role};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// The members at one moment, and the connections to each.
#[derive(Debug, Default)]
struct Roster {
    members: Vec<Member>,
    peers: Vec<Arc<Peer>>,
    placement: Placement,
    /// `None` unless the list is known to be complete.
    digest: Option<u64>,
}

/// Who has a block.
enum Holder {
    Here,
    Peer(Arc<Peer>),
    Away(SocketAddr),
}

pub(crate) struct Group {
    name: GroupName,
    key: PeerKey,
    keeper: Keeper,
    /// `None` if the client only reads.
    offer: Option<Offer>,
    /// The member's present id, which replaces that of `offer`, and the directory that keeps it.
    id: AtomicU64,
    directory: Option<PathBuf>,
    disk: Option<Arc<BlockCache>>,
    roster: Mutex<Arc<Roster>>,
    served: Mutex<MemberFigures>,
    /// Knows the file of each imported block that the client reads, which a request must name.
    pub imports: Arc<Imports>,
}

impl Group {
    fn roster(&self) -> Arc<Roster> {
        self.roster.locked().clone()
    }

    /// The block's owner, or its second member. `None` if the group has too few.
    fn holder(&self, block: &BlockRef, is_second: bool) -> Option<Holder> {
        let roster = self.roster();
        let owner = roster.placement.member(&block.key, None)?;
        let at = if is_second { roster.placement.member(&block.key, Some(owner))? } else { owner };
        Some(match &roster.members[at] {
            member if self.is_member() && self.id.load(Relaxed) == member.id => Holder::Here,
            member if member.is_away => Holder::Away(member.address),
            _ => Holder::Peer(roster.peers[at].clone()),
        })
    }

    /// The member to ask, if that is another one and it may answer.
    fn peer(&self, block: &BlockRef, is_second: bool) -> Option<Arc<Peer>> {
        let Holder::Peer(peer) = self.holder(block, is_second)? else { return None };
        (!peer.is_resting()).then_some(peer)
    }

    fn request(&self, block: BlockRef, action: Action) -> Request {
        Request::new(block, action).of_import(self.imports.chunk_of(&block))
    }

    pub fn is_member(&self) -> bool {
        self.offer.is_some()
    }

    /// Whether another member is asked for the block before the bucket.
    pub fn may_have(&self, block: &BlockRef) -> bool {
        self.peer(block, false).is_some()
    }

    /// Whether a block that this client has read belongs on its disk. A member leaves its space to its own share.
    pub fn belongs_here(&self, block: &BlockRef) -> bool {
        !self.is_member() || matches!(self.holder(block, false), None | Some(Holder::Here))
    }

    /// The verified stored bytes of a block, or the `wanted` ones. `None` if the group does not give them.
    pub async fn read(&self, block: &BlockRef, wanted: Option<&Wanted>, may_redirect: bool) -> Option<Bytes> {
        let (range, sums) = (wanted.map(|wanted| wanted.bytes.clone()), wanted.is_some_and(Wanted::needs_sums));
        let request = |role| self.request(*block, Action::Read { range: range.clone(), sums, role });
        let (owner, second) = (self.peer(block, false)?, may_redirect.then(|| self.peer(block, true)).flatten());
        let mut answer = owner.ask(&self.key, &request(Role::Owner { may_redirect: second.is_some() })).await;
        let mut from = &owner;
        if let (Some((Reply::AskSecond, _)), Some(second)) = (&answer, &second) {
            (answer, from) = (second.ask(&self.key, &request(Role::Second)).await, second);
            if !matches!(answer, Some((Reply::Data { .. }, _))) {
                (answer, from) = (owner.ask(&self.key, &request(Role::Owner { may_redirect: false })).await, &owner);
            }
        }
        let (outcome, data) = match answer {
            Some((Reply::Data { sums }, data)) => {
                let sums = PartSums::from_stored(block.stored_length.into(), sums);
                if wanted.map_or_else(|| Some(crc32c::crc32c(&data) == block.crc32c), |it| it.verify(block, &data, sums))
                    == Some(true)
                {
                    counter!("farshore_group_read_bytes_total", "group" => self.name.name.clone()).increment(data.len() as u64);
                    ("served", Some(data))
                } else {
                    from.fail(&format!("it has sent other bytes than those of block {}", block.key));
                    ("damaged", None)
                }
            }
            Some((Reply::Denied, _)) => ("denied", None),
            Some(_) => ("missed", None),
            None => ("failed", None),
        };
        counter!("farshore_group_reads_total", "group" => self.name.name.clone(), "outcome" => outcome).increment(1);
        data
    }

    /// Has the block's owner, or its second member, act for `warmup`. `None` if that is this client, or nobody.
    pub async fn command(&self, block: BlockRef, action: Action, is_second: bool) -> Option<Reply> {
        let (address, reply) = match self.holder(&block, is_second)? {
            Holder::Here => return None,
            Holder::Away(address) => (address, None),
            Holder::Peer(peer) => (peer.address, peer.ask(&self.key, &self.request(block, action)).await),
        };
        let why = match reply {
            Some((reply @ (Reply::Done { .. } | Reply::Absent), _)) => return Some(reply),
            Some((Reply::Failed(why), _)) => why,
            Some(_) => "it does not serve this client; see `farshore status`".to_owned(),
            None => "it does not answer; start it, or wait until its grace period has ended".to_owned(),
        };
        Some(Reply::Failed(format!("the cache member {address}: {why}")))
    }

    /// Counts a read of another client: the bytes that it gets, and whether they were had without a request to a bucket.
    fn count_served(&self, (bytes, is_hit): (usize, bool)) {
        counter!("farshore_group_served_bytes_total", "group" => self.name.name.clone()).increment(bytes as u64);
        let mut served = self.served.locked();
        served.served_bytes += bytes as u64;
        if is_hit {
            (served.hits, served.spared_bytes) = (served.hits + 1, served.spared_bytes + bytes as u64);
        } else {
            served.misses += 1;
        }
    }
}
