//! The calls that are encoded apart from [`super::AdminCall`]. They travel in the same way. A node of an earlier release refuses them as
//! unknown, and a call that fails gets the answer that an `AdminCall` would get.

use crate::base64::Base64;
use crate::garbage::{GarbageCursor, GarbagePage};
use crate::handover::{LackingBlock, LackingCursor};
use crate::inventory::{FilePage, WalkCursor};
use crate::scrub::{Hurry, ScrubView};
use crate::view::{LagView, OwedBlock};
use crate::zone::{Crossing, Loan, PartPage, ZoneView};
use farshore_types::pack::PackPage;
use farshore_types::trash::{RemovedLink, TrashCursor};
use farshore_types::zone::{Cut, Move, PlannedMove, Weight, ZoneId};
use farshore_types::{BlockKey, Ino, LogIndex, SliceId, Uuid, Withheld};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A call to a cluster's leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ExtendedCall {
    /// Returns a page of the hard links that the trash remembers.
    RemovedLinks { from: TrashCursor },
    /// Evicts what was removed from the directory of the caller's token, among a page of the trash. A read-write token for a subdirectory
    /// may make this call, at the primary; repeating it is no error. It leaves the entries whose way to that directory changes its zone fewer
    /// than `crossings` times, because the ways of other entries may lead through them.
    TrashEvict { from: TrashCursor, crossings: u32 },
    /// Looks from an inode on for one that still counts in a quota, although it has lost its last name by the entry `through` and
    /// nobody holds it open. `None` means the last entry. Who may evict may also make this call.
    Unpurged { from: Ino, through: Option<LogIndex> },
    /// Lists the clients whose changes the snapshots lack.
    Withheld,
    /// Describes some blocks of a page of lacking ones again, for a page of their files and chunks. The caller has `found` these blocks of
    /// their sources in a bucket.
    Lacking { blocks: Vec<BlockKey>, found: Vec<BlockKey>, after: Option<(BlockKey, (Ino, u32))> },
    /// A page of the live blocks that this cluster's bucket may lack. It only names the blocks that have more files than one answer takes.
    LackingPage { from: Option<LackingCursor> },
    /// Says whether clients write small files into packs, after it has changed that to `set`.
    Packing { set: Option<bool> },
    /// Returns a page of the packs.
    Packs { after: Option<SliceId> },
    /// As [`super::AdminCall::Garbage`], without the blocks of the slices whose ids are `foreign`.
    OwnGarbage { region: Option<String>, through: Option<LogIndex>, after: Option<GarbageCursor>, foreign: Range<u64> },
    /// Describes the zone that is called.
    Zone,
    /// As `Zone`, but fails if something in the volume rules further zones out.
    ZonesCheck,
    /// Lets the primary's zone 0 add zones until the volume has so many. Their groups must run in every cluster.
    ZonesAdd { count: u16 },
    /// Returns a page of the called zone's junctions, tops, and directories with rules.
    Parts { after: Option<Ino> },
    /// Returns the paths that these inodes have within the called zone.
    Paths { inos: Vec<Ino> },
    /// Follows a path within the called zone, up to its end or to the first junction.
    Resolve { path: Vec<u8> },
    /// As `Paths`, but an inode in the trash has the path that it was removed from.
    PathsBeforeRemoval { inos: Vec<Ino> },
    /// As [`super::AdminCall::Files`], and also returns the junctions that the page has met.
    Walk { path: Vec<u8>, after: Option<WalkCursor> },
    /// Returns a page of the slices that the called zone has borrowed. The first one begins at 0.
    Loans { from: u64 },
    /// Returns those of a zone's loans that the called zone, which is their lender, does not know.
    UnknownLoans { borrower: ZoneId, loans: Vec<Loan> },
    /// As [`super::AdminCall::Dump`], for the called zone at a cut. The answer also has no bytes if the zone has forgotten that cut.
    DumpAt { run: Uuid, cut: Cut, offset: u64 },
    /// Lets the called zone carry out its orders, and answers whether all parts below a directory of it know their quotas and tokens.
    Announced { directory: Ino },
    /// Lets the called zone exchange its usage of quotas with zone 0 now, and answers whether it could.
    Tally,
    /// Lets the primary's zone 0 queue a move, which is then the last one of its answer.
    Move { directory: Ino, to: ZoneId, pins: bool },
    /// Ends a move where it is.
    MoveCancel { number: u64 },
    /// Asks zone 0 for the last moves.
    Moves,
    /// Lets the balancer make a plan at once, and queue it unless this is a `dry_run`. The call is repeated until it returns that plan.
    Balance { run: u64, dry_run: bool },
    /// Says whether the balancer acts by itself.
    Balancing { on: bool },
    /// Asks zone 0 for the directories that have a quota, in whichever zone they are.
    QuotaDirectories,
    /// Returns a page of the blocks that a region's bucket is owed in the called zone, with a line for each of their files.
    Owed { region: Option<String>, from: OwedCursor },
    /// As `Paths`, with one for each hard link. A page begins after `skipped` links.
    AllPaths { inos: Vec<Ino>, skipped: usize },
    /// As [`super::AdminCall::Lag`], with only what shows how far the regions have come. Every token may make this call.
    Watermarks,
    /// Describes the scrub of a region's bucket in the called zone.
    Scrub { region: Option<String>, hurry: Option<Hurry> },
    /// The same for the backup in a region's bucket, which the primary scrubs.
    ScrubBackup { region: String, hurry: Option<Hurry> },
}

/// Most owed blocks in one answer, and most of their files.
pub const OWED_MAX: usize = 10_000;

/// Where a page of [`ExtendedCall::Owed`] begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OwedCursor {
    /// The first block of a batch (inclusive), after the index that has added it.
    pub first: (LogIndex, Option<BlockKey>),
    /// The first block of the next batch, if this one has begun and there is one.
    pub end: Option<(LogIndex, BlockKey)>,
    /// The block, file and chunk that the last page has ended with, if the batch has begun.
    pub after: Option<(BlockKey, (Ino, u32))>,
}

/// The answer to an [`ExtendedCall`] that has succeeded. `next` is where the next page begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ExtendedAnswer {
    RemovedLinks {
        links: Vec<RemovedLink>,
        next: Option<TrashCursor>,
    },
    Evicted {
        count: u64,
        bytes: u64,
        /// The most crossings of an entry that was left.
        left: Option<u32>,
        next: Option<TrashCursor>,
    },
    /// No such inode lies before `next`, and none at all without it.
    Unpurged {
        next: Option<Ino>,
        through: LogIndex,
    },
    /// By the index of the snapshot.
    Withheld {
        snapshots: Vec<(LogIndex, Vec<Withheld>)>,
    },
    Lacking {
        blocks: Vec<LackingBlock>,
        /// Blocks of their sources that a bucket may have, although the ledger does not know that.
        unproven: Vec<BlockKey>,
        next: Option<(BlockKey, (Ino, u32))>,
    },
    LackingPage {
        blocks: Vec<LackingBlock>,
        undescribed: Vec<BlockKey>,
        next: Option<LackingCursor>,
    },
    Packing {
        packing: bool,
    },
    Packs(PackPage),
    OwnGarbage(GarbagePage),
    Zone(Box<ZoneView>),
    Parts(PartPage),
    /// There is no page if the path itself leads into another zone.
    Walked {
        page: Option<FilePage>,
        crossings: Vec<Crossing>,
    },
    Loans {
        loans: Vec<Loan>,
        next: Option<u64>,
    },
    Paths {
        paths: Vec<(Ino, Vec<u8>)>,
    },
    /// If `ino` is a junction, `zone` is that of its top, and `rest` is the path below it.
    Resolved {
        ino: Ino,
        zone: Option<ZoneId>,
        rest: Vec<u8>,
    },
    DumpAt {
        bytes: Option<Base64>,
        length: Option<u64>,
    },
    Whether {
        is_done: bool,
    },
    /// `delay` says why the first move that has not ended makes no progress.
    Moves {
        moves: Vec<Move>,
        delay: Option<String>,
        is_balancing: bool,
        /// Of each zone, unless it is silent.
        weights: Vec<Option<Weight>>,
    },
    Plan {
        moves: Option<Vec<PlannedMove>>,
    },
    Directories {
        inos: Vec<Ino>,
    },
    Owed {
        blocks: Vec<OwedBlock>,
        next: Option<OwedCursor>,
    },
    AllPaths {
        paths: Vec<(Ino, Vec<u8>)>,
        next: Option<usize>,
    },
    Watermarks {
        view: Box<LagView>,
        /// Whether no worker is connected to this cluster, and the caller's token may be one.
        wants_worker: bool,
    },
    Scrub(ScrubView),
}
