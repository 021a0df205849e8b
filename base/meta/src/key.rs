//! Keys of shared rows: a tag byte, then ids in an order that keeps rows adjacent if they are read together. Keys that exist for
//! every file have packed ids ([`crate::packed`]). Keys of sessions have big-endian numbers of fixed width.
//!
//! | key | row |
//! |---|---|
//! | `h` | header: position, counters |
//! | `L` | lineage, and the slot of each epoch |
//! | `d` | digest of all other shared rows |
//! | `u` | usage counters |
//! | `v` | volume record |
//! | `g` | settings that can change |
//! | `r` cluster | member of the roster |
//! | `i` ino | inode |
//! | `e` parent name | directory entry |
//! | `l` ino parent | how many names an inode of several links has in one directory |
//! | `a` ino name | extended attribute |
//! | `Y` ino | an imported file that has a name outside the trash and the snapshots |
//! | `o` ino | unlinked inode that waits for a purge |
//! | `c` ino chunk index sub | extent of a chunk, except a file's inline extent, which is in the inode |
//! | `m` ino chunk | mark of a chunk with many extents or many hidden bytes, which should be merged |
//! | `s` index row | slice index: the locations of the live slices of a group of ids |
//! | `y` slice ino chunk index sub | an extent that refers to a slice which is stored elsewhere |
//! | `z` slice | a slice that only such extents show |
//! | `+` slice | the parts of a pack to which extents refer |
//! | `-` slice | a pack of which less than half is live |
//! | `p` index slice | the sources of a slice that a merge, an append or a salvage added at this index |
//! | `j` kind subject | the progress of an unfinished job |
//! | `C` clone copy | a directory of an unfinished clone whose entries are not all copied |
//! | `G` clone source | the copy that an unfinished clone has made of an inode with several links |
//! | `X` | inode number of the top of the trash |
//! | `X` time ino | an inode in the trash, in the order of expiry |
//! | `w` ino | where an inode in the trash comes from |
//! | `M` 0 time ino number | a name that was removed while its inode had another, in the order of expiry |
//! | `M` 1 ino parent | how many such names an inode had in a directory |
//! | `P` | inode number of the directory of snapshots |
//! | `P` 0 index | a snapshot |
//! | `P` 1 name | a schedule of snapshots |
//! | `P` 2 index ino | a top in a snapshot |
//! | `P` 3 | in zone 0: the snapshot for which other zones may keep rows |
//! | `?` index | the clients whose changes a snapshot lacks |
//! | `b` key | the value that a row had when the unfinished snapshot began |
//! | `n` 0 copy | an inode of that snapshot whose entries or extents are not all copied |
//! | `n` 1 source | its copy of a top, or of an inode with several links |
//! | `n` 2 source | a junction that it has reached |
//! | `n` 3 | its path leads to no directory |
//! | `S` session | description of a session |
//! | `A` session | the token by which it was opened, if any |
//! | `W` session | its window of sequences |
//! | `H` session | the number of files on which it holds or awaits locks |
//! | `H` session ino | one of these files |
//! | `F` ino | the locks of a file, and the requests that wait for them |
//! | `I` session last | a range of slice ids issued to it and not committed yet |
//! | `N` session | inode numbers issued to it and not used yet |
//! | `R` session last | kept replies of one entry, up to the request `last` |
//! | `K` session | last sequence of a session that was open at a failover, once it has ended |
//! | `E` index | the session that this entry expired, and its last sequence |
//! | `x` | rank below which losses are dismissed |
//! | `T` token | token |
//! | `t` | text of the applied topology |
//! | `f` | index of the last repair of counts |
//! | `Z` | the load that has made the volume, and how far it is |
//! | `k` | index after which dropped blocks are kept for backups |
//! | `D` staging | data that a client could not commit for a while |
//! | `q` kind id | the limits of a quota |
//! | `U` kind id | the usage of the volume, a directory, a user or a group, while the volume has quotas |
//! | `V` | how far usage is counted, and what journals have reserved |
//! | `V` journal | the reservation of a journal |
//! | `%` 0 journal | the quotas from which that reservation is taken, unless it is taken from all |
//! | `%` 1 kind id | the sum of such reservations from a quota |
//! | `%` 2 session | the quotas under which the session's last journal has worked |
//! | `J` journal | a journal in which a client keeps changes back: its owner, and its last applied record |
//! | `O` ino | the journal that has the lease on an inode |
//! | `Q` journal ino | one of the inodes on which a journal has the lease |
//! | `@` 0 | the cuts with which the further zones were added |
//! | `@` 1 zone number | an order that a zone has not acknowledged |
//! | `@` 2 session | the further zones that it has joined |
//! | `@` 3 session | a session that is fenced, and still has its locks |
//! | `/` 0 ino | a top: the zone of its junction, and the hold on it |
//! | `/` 1 ino | a junction: the zone of its top |
//! | `/` 2 ino | a directory that spreads its subdirectories |
//! | `/` 3 ino | the number of junctions at and below a directory |
//! | `/` 4 session ino | a top that the session holds |
//! | `/` 5 ino | the anchors above a top |
//! | `/` 6 ino | a directory whose change of anchors is not passed on yet |
//! | `/` 7 ino | a pinned directory |
//! | `/` 8 ino | the top of a branch whose clone has not ended |
//! | `/` 9 clone | the anchors that its branches have got |
//! | `>` | the rows of [`crate::moves`] |
//! | `B` region ledger key | row of the ledger of a region that has only a bucket; `farshore-syncer` gives `key` and value |

use crate::kv::{Space, StorageError};
use crate::packed::{self, MAX_ID, Unpack};
use crate::slice_index::ExtentKey;
use farshore_types::xattr::{MAX_XATTR_NAME, XATTRS_SINCE};
use farshore_types::{
    ClusterId, ExtentOrder, FIRST_VERSION, Ino, JobId, LogIndex, MAX_NAME, RegionId, Sequence, SessionId, SliceId, TokenId, Uuid,
};
use std::ops::Deref;

pub(crate) const HEADER: &[u8] = b"h";
pub(crate) const LINEAGE: &[u8] = b"L";
pub(crate) const DIGEST: &[u8] = b"d";
pub(crate) const USAGE: &[u8] = b"u";
pub(crate) const REPAIRED: &[u8] = &[REPAIRED_TAG];
pub(crate) const DISMISSED: &[u8] = b"x";
pub(crate) const LOAD: &[u8] = &[LOAD_TAG];
pub(crate) const BLOCKS_KEPT: &[u8] = b"k";
pub(crate) const TOPOLOGY: &[u8] = b"t";
pub(crate) const VOLUME: &[u8] = b"v";
pub(crate) const TRASH: &[u8] = &[TRASH_TAG];
pub(crate) const SETTINGS: &[u8] = &[SETTINGS_TAG];

pub(crate) const ROSTER_TAG: u8 = b'r';
const REPAIRED_TAG: u8 = b'f';
const LOAD_TAG: u8 = b'Z';
pub(crate) const INODE_TAG: u8 = b'i';
pub(crate) const ENTRY_TAG: u8 = b'e';
pub(crate) const LINK_TAG: u8 = b'l';
pub(crate) const TRASH_TAG: u8 = b'X';
pub(crate) const ORIGIN_TAG: u8 = b'w';
pub(crate) const XATTR_TAG: u8 = b'a';
pub(crate) const IMPORTED_TAG: u8 = b'Y';
pub(crate) const ORPHAN_TAG: u8 = b'o';
pub(crate) const EXTENT_TAG: u8 = b'c';
pub(crate) const CROWDED_TAG: u8 = b'm';
pub(crate) const SLICE_INDEX_TAG: u8 = b's';
pub(crate) const SESSION_TAG: u8 = b'S';
const SESSION_TOKEN_TAG: u8 = b'A';
pub(crate) const TOKEN_TAG: u8 = b'T';
pub(crate) const WINDOW_TAG: u8 = b'W';
pub(crate) const ISSUED_TAG: u8 = b'I';
pub(crate) const INO_RANGE_TAG: u8 = b'N';
pub(crate) const REPLY_TAG: u8 = b'R';
pub(crate) const SURVIVOR_TAG: u8 = b'K';
pub(crate) const EXPIRED_TAG: u8 = b'E';
pub(crate) const STAGED_TAG: u8 = b'D';
pub(crate) const QUOTA_TAG: u8 = b'q';
pub(crate) const USED_TAG: u8 = b'U';
pub(crate) const ACCOUNTING_TAG: u8 = b'V';
pub(crate) const LEDGER_TAG: u8 = b'B';
pub(crate) const JOURNAL_TAG: u8 = b'J';
const JOURNAL_LEASE_TAG: u8 = b'O';
const LEASED_INODES_TAG: u8 = b'Q';
const LOCKS_TAG: u8 = b'F';
const LOCKED_FILES_TAG: u8 = b'H';
const SETTINGS_TAG: u8 = b'g';
pub(crate) const REFERENCE_TAG: u8 = b'y';
pub(crate) const CLONE_PENDING_TAG: u8 = b'C';
pub(crate) const CLONE_LINKED_TAG: u8 = b'G';
pub(crate) const DETACHED_TAG: u8 = b'z';
pub(crate) const JOB_TAG: u8 = b'j';
pub(crate) const SOURCES_TAG: u8 = b'p';
pub(crate) const SNAPSHOT_TAG: u8 = b'P';
pub(crate) const KEPT_TAG: u8 = b'b';
pub(crate) const SNAPSHOT_WORK_TAG: u8 = b'n';
pub(crate) const REMOVED_LINK_TAG: u8 = b'M';
pub(crate) const WITHHELD_TAG: u8 = b'?';
pub(crate) const SCOPE_TAG: u8 = b'%';
pub(crate) const ZONE_TAG: u8 = b'@';
pub(crate) const PART_TAG: u8 = b'/';
pub(crate) const MOVE_TAG: u8 = b'>';
pub(crate) const PACK_TAG: u8 = b'+';
pub(crate) const SPARSE_PACK_TAG: u8 = b'-';

/// The byte that stands for [`JobId::Reclaim`] in a job's key.
const RECLAIM: u8 = 0;
/// The same for [`JobId::CloneTree`].
const CLONE_TREE: u8 = 6;
/// The same for [`JobId::CountUsage`].
const COUNT_USAGE: u8 = 4;
/// The same for [`JobId::MarkWaste`].
const MARK_WASTE: u8 = 1;
/// The same for [`JobId::TakeSnapshot`].
const TAKE_SNAPSHOT: u8 = 8;
/// The same for [`JobId::DeleteSnapshot`].
const DELETE_SNAPSHOT: u8 = 9;
/// The same for [`JobId::EmptyTrash`].
const EMPTY_TRASH: u8 = 2;
/// The same for [`JobId::Repack`].
const REPACK: u8 = 10;

/// The version that introduced the kind of row that has this key.
pub(crate) fn since(key: &[u8]) -> u32 {
    match key.first() {
        Some(&(CLONE_PENDING_TAG | CLONE_LINKED_TAG)) => 2,
        Some(&(QUOTA_TAG | USED_TAG | ACCOUNTING_TAG)) => farshore_types::quota::QUOTAS_SINCE,
        Some(&(LOCKS_TAG | LOCKED_FILES_TAG)) => 2,
        Some(&(SETTINGS_TAG | REFERENCE_TAG | DETACHED_TAG | JOB_TAG | SOURCES_TAG)) => 2,
        Some(&(JOURNAL_TAG | JOURNAL_LEASE_TAG | LEASED_INODES_TAG)) => farshore_types::JOURNALS_SINCE,
        Some(&(TRASH_TAG | ORIGIN_TAG)) => farshore_types::trash::TRASH_SINCE,
        Some(&(SNAPSHOT_TAG | KEPT_TAG | SNAPSHOT_WORK_TAG)) => farshore_types::snapshot::SNAPSHOTS_SINCE,
        Some(&(XATTR_TAG | IMPORTED_TAG)) => XATTRS_SINCE,
        Some(&REPAIRED_TAG) => 2,
        Some(&MOVE_TAG) if key.get(1) >= Some(&(crate::move_rows::Row::Carry as u8)) => farshore_types::zone::CARRIES_SINCE,
        Some(&(ZONE_TAG | PART_TAG | MOVE_TAG)) => farshore_types::zone::ZONES_SINCE,
        Some(&LOAD_TAG) => farshore_types::load::LOADS_SINCE,
        Some(&REMOVED_LINK_TAG) => farshore_types::trash::REMOVED_LINKS_SINCE,
        Some(&WITHHELD_TAG) => farshore_types::WITHHELD_SINCE,
        Some(&SCOPE_TAG) => farshore_types::quota::SCOPES_SINCE,
        Some(&(PACK_TAG | SPARSE_PACK_TAG)) => farshore_types::pack::PACKS_SINCE,
        _ => FIRST_VERSION,
    }
}

/// Longest key: a directory entry's.
const MAX_KEY: usize = 1 + MAX_ID + MAX_NAME;
const _: () = assert!(MAX_KEY <= crate::kv::MAX_KEY_LENGTH && MAX_XATTR_NAME <= MAX_NAME);

/// A key on the stack, since apply builds several for each operation.
#[derive(Clone, Copy)]
pub(crate) struct Key {
    bytes: [u8; MAX_KEY],
    length: usize,
}

impl Key {
    pub fn tag(tag: u8) -> Key {
        let mut bytes = [0; MAX_KEY];
        bytes[0] = tag;
        Key { bytes, length: 1 }
    }

    pub fn with(mut self, part: &[u8]) -> Key {
        self.bytes[self.length..self.length + part.len()].copy_from_slice(part);
        self.length += part.len();
        self
    }

    fn with_id(self, id: u64) -> Key {
        self.with(&packed::id(id))
    }

    /// The first key after all keys that start with this one.
    pub fn end(mut self) -> Key {
        while let Some(last) = self.length.checked_sub(1) {
            if self.bytes[last] < u8::MAX {
                self.bytes[last] += 1;
                return self;
            }
            self.length -= 1;
        }
        unreachable!("a key starts with a tag, and no tag is 0xFF")
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

pub(crate) fn roster(cluster: ClusterId) -> Key {
    Key::tag(ROSTER_TAG).with(&[cluster.0])
}

pub(crate) fn inode(ino: Ino) -> Key {
    Key::tag(INODE_TAG).with_id(ino.0)
}

pub(crate) fn entries(parent: Ino) -> Key {
    Key::tag(ENTRY_TAG).with_id(parent.0)
}

/// `name` has at most [`MAX_NAME`] bytes; the caller checks that.
pub(crate) fn entry(parent: Ino, name: &[u8]) -> Key {
    entries(parent).with(name)
}

pub(crate) fn links(ino: Ino) -> Key {
    Key::tag(LINK_TAG).with_id(ino.0)
}

pub(crate) fn link(ino: Ino, parent: Ino) -> Key {
    links(ino).with_id(parent.0)
}

pub(crate) fn imported(ino: Ino) -> Key {
    Key::tag(IMPORTED_TAG).with_id(ino.0)
}

pub(crate) fn xattrs(ino: Ino) -> Key {
    Key::tag(XATTR_TAG).with_id(ino.0)
}

/// `name` has at most [`MAX_XATTR_NAME`] bytes; the caller checks that.
pub(crate) fn xattr(ino: Ino, name: &[u8]) -> Key {
    xattrs(ino).with(name)
}

pub(crate) fn orphan(ino: Ino) -> Key {
    Key::tag(ORPHAN_TAG).with_id(ino.0)
}

pub(crate) fn extents(ino: Ino) -> Key {
    Key::tag(EXTENT_TAG).with_id(ino.0)
}

pub(crate) fn chunk(ino: Ino, chunk: u32) -> Key {
    extents(ino).with_id(chunk.into())
}

/// The file and the chunk in the key of an extent.
pub(crate) fn chunk_of(key: &[u8]) -> Result<(Ino, u32), StorageError> {
    let mut ids = Unpack(key.get(1..).unwrap_or_default());
    let found = ids.id().map(Ino).zip(ids.id().and_then(|chunk| u32::try_from(chunk).ok()));
    found.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key of an extent names no chunk"))
}

pub(crate) fn extent(ino: Ino, at: u32, order: ExtentOrder) -> Key {
    chunk(ino, at).with_id(order.index.0).with_id(order.sub.into())
}

pub(crate) fn crowded_in(ino: Ino) -> Key {
    Key::tag(CROWDED_TAG).with_id(ino.0)
}

pub(crate) fn crowded(ino: Ino, chunk: u32) -> Key {
    crowded_in(ino).with_id(chunk.into())
}

/// The index row of this number.
pub(crate) fn slice_index(number: u64) -> Key {
    Key::tag(SLICE_INDEX_TAG).with_id(number)
}

pub(crate) fn references(slice: SliceId) -> Key {
    Key::tag(REFERENCE_TAG).with_id(slice.0)
}

pub(crate) fn references_in(slice: SliceId, ino: Ino) -> Key {
    references(slice).with_id(ino.0)
}

pub(crate) fn reference(slice: SliceId, ino: Ino, ExtentKey { chunk, order }: ExtentKey) -> Key {
    references_in(slice, ino).with_id(chunk.into()).with_id(order.index.0).with_id(order.sub.into())
}

/// The inverse of [`reference`].
pub(crate) fn reference_of(key: &[u8]) -> Result<(SliceId, Ino, ExtentKey), StorageError> {
    let mut ids = Unpack(key.get(1..).unwrap_or_default());
    let mut parse = || {
        let (slice, ino, chunk) = (SliceId(ids.id()?), Ino(ids.id()?), u32::try_from(ids.id()?).ok()?);
        let order = ExtentOrder { index: LogIndex(ids.id()?), sub: u16::try_from(ids.id()?).ok()? };
        Some((slice, ino, ExtentKey { chunk, order }))
    };
    parse().ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key of a reference names no extent"))
}

/// The file and the chunk in the key of a reference.
pub(crate) fn referrer_of(key: &[u8]) -> Result<(Ino, u32), StorageError> {
    reference_of(key).map(|(_, ino, at)| (ino, at.chunk))
}

pub(crate) fn detached(slice: SliceId) -> Key {
    Key::tag(DETACHED_TAG).with_id(slice.0)
}

pub(crate) fn pack(slice: SliceId) -> Key {
    Key::tag(PACK_TAG).with_id(slice.0)
}

pub(crate) fn sparse_pack(slice: SliceId) -> Key {
    Key::tag(SPARSE_PACK_TAG).with_id(slice.0)
}

pub(crate) fn sources_at(added: LogIndex) -> Key {
    Key::tag(SOURCES_TAG).with_id(added.0)
}

pub(crate) fn sources(added: LogIndex, slice: SliceId) -> Key {
    sources_at(added).with_id(slice.0)
}

pub(crate) fn job(job: JobId) -> Key {
    match job {
        JobId::CloneTree(ino) => Key::tag(JOB_TAG).with(&[CLONE_TREE]).with_id(ino.0),
        JobId::CountUsage => Key::tag(JOB_TAG).with(&[COUNT_USAGE]),
        JobId::Reclaim(ino) => Key::tag(JOB_TAG).with(&[RECLAIM]).with_id(ino.0),
        JobId::EmptyTrash => Key::tag(JOB_TAG).with(&[EMPTY_TRASH]),
        JobId::TakeSnapshot => Key::tag(JOB_TAG).with(&[TAKE_SNAPSHOT]),
        JobId::DeleteSnapshot(index) => Key::tag(JOB_TAG).with(&[DELETE_SNAPSHOT]).with_id(index.0),
        JobId::MarkWaste => Key::tag(JOB_TAG).with(&[MARK_WASTE]),
        JobId::Repack(pack) => Key::tag(JOB_TAG).with(&[REPACK]).with_id(pack.0),
    }
}

/// The inverse of [`job`].
pub(crate) fn job_of(key: &[u8]) -> Result<JobId, StorageError> {
    let job = match key {
        [JOB_TAG, CLONE_TREE, ino @ ..] => Unpack(ino).id().map(|ino| JobId::CloneTree(Ino(ino))),
        [JOB_TAG, COUNT_USAGE] => Some(JobId::CountUsage),
        [JOB_TAG, RECLAIM, ino @ ..] => Unpack(ino).id().map(|ino| JobId::Reclaim(Ino(ino))),
        [JOB_TAG, EMPTY_TRASH] => Some(JobId::EmptyTrash),
        [JOB_TAG, TAKE_SNAPSHOT] => Some(JobId::TakeSnapshot),
        [JOB_TAG, DELETE_SNAPSHOT, index @ ..] => Unpack(index).id().map(|index| JobId::DeleteSnapshot(LogIndex(index))),
        [JOB_TAG, MARK_WASTE] => Some(JobId::MarkWaste),
        [JOB_TAG, REPACK, pack @ ..] => Unpack(pack).id().map(|pack| JobId::Repack(SliceId(pack))),
        _ => None,
    };
    job.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the key names no job that this build knows"))
}

pub(crate) fn session(id: SessionId) -> Key {
    Key::tag(SESSION_TAG).with(&id.0)
}

pub(crate) fn session_token(id: SessionId) -> Key {
    Key::tag(SESSION_TOKEN_TAG).with(&id.0)
}

pub(crate) fn token(id: TokenId) -> Key {
    Key::tag(TOKEN_TAG).with(&id.0)
}

pub(crate) fn window(id: SessionId) -> Key {
    Key::tag(WINDOW_TAG).with(&id.0)
}

pub(crate) fn locks(ino: Ino) -> Key {
    Key::tag(LOCKS_TAG).with_id(ino.0)
}

pub(crate) fn locked_files(id: SessionId) -> Key {
    Key::tag(LOCKED_FILES_TAG).with(&id.0)
}

pub(crate) fn locked_file(id: SessionId, ino: Ino) -> Key {
    locked_files(id).with_id(ino.0)
}

pub(crate) fn survivor(id: SessionId) -> Key {
    Key::tag(SURVIVOR_TAG).with(&id.0)
}

pub(crate) fn issued_all(id: SessionId) -> Key {
    Key::tag(ISSUED_TAG).with(&id.0)
}

pub(crate) fn issued(id: SessionId, last: SliceId) -> Key {
    issued_all(id).with(&last.0.to_be_bytes())
}

pub(crate) fn ino_range(id: SessionId) -> Key {
    Key::tag(INO_RANGE_TAG).with(&id.0)
}

pub(crate) fn replies(id: SessionId) -> Key {
    Key::tag(REPLY_TAG).with(&id.0)
}

pub(crate) fn reply(id: SessionId, last: Sequence) -> Key {
    replies(id).with(&last.0.to_be_bytes())
}

pub(crate) fn staged(staging: Uuid) -> Key {
    Key::tag(STAGED_TAG).with(&staging.0)
}

pub(crate) fn journal(id: Uuid) -> Key {
    Key::tag(JOURNAL_TAG).with(&id.0)
}

pub(crate) fn journal_lease(ino: Ino) -> Key {
    Key::tag(JOURNAL_LEASE_TAG).with_id(ino.0)
}

pub(crate) fn leased_inodes(journal: Uuid) -> Key {
    Key::tag(LEASED_INODES_TAG).with(&journal.0)
}

pub(crate) fn leased_inode(journal: Uuid, ino: Ino) -> Key {
    leased_inodes(journal).with_id(ino.0)
}

/// All rows of a region's ledger with this number.
pub(crate) fn ledger(region: RegionId, number: u32) -> Key {
    Key::tag(LEDGER_TAG).with(&[region.0]).with(&number.to_be_bytes())
}

/// The fixed-width number at offset `at` of a key; `None` when the key is too short.
pub(crate) fn number(key: &[u8], at: usize) -> Option<u64> {
    let bytes = key.get(at..at + 8)?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}
