//! What the leaders of one cluster's zones tell each other. The order of the variants is part of the wire format.

use super::boundaries::Gap;
use super::claims::Claim;
use super::loans::{BlockRequest, BlockStates};
use crate::handover::history::Evidence;
use crate::replicate::owners::{Owners, Search};
use farshore_meta::{CargoCursor, CargoPage, HeldBranch, Place, Prepared, SnapshotProgress, Statements, Subdirectories, Way};
use farshore_types::zone::{Cut, Measure, MoveChange, NumberedOrder, Premise, Weight, ZoneChange, ZoneId};
use farshore_types::{
    BlockKey, Freeze, Ino, Lineage, LocalTime, LogIndex, Rank, RegionId, Role, SessionId, SliceId, Slot, TokenId, VolumeRecord,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// The zone is about to propose an entry, and has carried out its orders up to this number.
    Question {
        zone: ZoneId,
        orders: u64,
    },
    /// Is answered when the directive no longer has this tag, or after so many microseconds.
    Report {
        report: Box<Report>,
        tag: u64,
        patience_us: u64,
    },
    /// Answers whether the session is still open.
    Join {
        session: SessionId,
        zone: ZoneId,
    },
    Expire {
        session: SessionId,
    },
    /// Is refused in any other epoch.
    InEpoch(Rank, Request),
    Revoke {
        id: TokenId,
    },
    Owners(Search),
    Blocks {
        region: RegionId,
        request: BlockRequest,
        blocks: Vec<BlockKey>,
    },
    /// Asks for the cut whose dropped blocks all zones copy. The zone cannot reach the one that it has given up (law 13).
    Goal {
        given_up: Option<Cut>,
    },
    /// A `Report` of a zone whose position has gaps, which it can have from version 4 on.
    ReportWithGaps {
        report: Box<Report>,
        tag: u64,
        patience_us: u64,
        gaps: Vec<Gap>,
    },
    /// Answers whether the zone may renew its clients' promises.
    Promises,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Answers whether the change has succeeded.
    Commit(ZoneChange),
    HasJunction(Ino),
    Holds {
        session: SessionId,
        top: Ino,
        premise: Premise,
    },
    /// Asks for the index of the zone's state.
    Index,
    AreAnnounced(Vec<Ino>),
    Statements(ZoneId),
    Place {
        ino: Ino,
        root: Ino,
    },
    TopAbove(Ino),
    Subdirectories {
        directory: Ino,
        from: Vec<u8>,
        outside: ZoneId,
    },
    /// Commits a step of the transfer with this number, and answers what the zone has prepared by then.
    Step {
        number: u64,
        change: MoveChange,
    },
    Cargo {
        number: u64,
        from: CargoCursor,
    },
    SnapshotProgress(LogIndex),
    /// Commits [`farshore_types::zone::SnapshotStep::CopyTops`], and answers with the copies.
    CopyTops {
        snapshot: LogIndex,
        above: ZoneId,
        tops: Vec<(Ino, u32)>,
    },
    Fates(Vec<HeldBranch>),
    /// Asks for a page of a sample of the zone's last requests, or of its inodes.
    Sample {
        measure: Measure,
        from: Ino,
    },
    IsPinned(Ino),
    /// Is answered like `TopAbove`.
    RemovedFrom(Ino),
    Claim(SliceId, Claim),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    NotLeader(Option<String>),
    Refused(String),
    Whether(bool),
    Open(Opening),
    /// The zone may serve for `lease_us` from its call on.
    Directive {
        directive: Box<Directive>,
        tag: u64,
        lease_us: u64,
    },
    Index(LogIndex),
    Statements(Statements),
    Place(Place),
    Top(Option<(Ino, ZoneId)>),
    Subdirectories(Subdirectories),
    Prepared(Box<Prepared>),
    /// `None` if the page would not fit into an entry.
    Cargo(Option<CargoPage>),
    /// With the zones that have borrowed from this one.
    Owners(Owners, BTreeSet<ZoneId>),
    Blocks(BlockStates),
    SnapshotProgress(SnapshotProgress),
    Copies(Vec<(Ino, Ino)>),
    Fates(Vec<Option<bool>>),
    /// With the inode at which the next page begins.
    Sample(Vec<Way>, Option<Ino>),
    Goal(Cut),
    /// Of a slice.
    Bytes(Vec<Range<u32>>),
}

/// What a zone of the primary must commit before its next entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Opening {
    /// The open cut.
    pub cut: Cut,
    pub freeze: Option<Freeze>,
    pub orders: Vec<NumberedOrder>,
    /// Whether further orders follow.
    pub has_more: bool,
    /// The zone has said earlier that it has entered this cut.
    pub known: Cut,
}

/// The cuts that all zones of a cluster have reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// Every zone has the entries of this cut, at least in its leader's memory.
    pub received: Cut,
    /// Every zone has applied them, and none has skipped this cut by a snapshot.
    pub closed: Cut,
    /// No zone lacks a block at this cut.
    pub recoverable: Option<Cut>,
    /// The bound below which zone 0 is looking for a later such cut.
    pub probe: Option<Cut>,
    /// Zone 0 has committed this floor (law 14).
    pub floor: Option<Cut>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Directive {
    pub role: Role,
    /// The history that the cluster keeps.
    pub lineage: Lineage,
    /// The slots of the first epoch and of the last applied one.
    pub slots: (Slot, Slot),
    /// `None` unless the primary may write or is frozen, and has added the zone.
    pub opening: Option<Opening>,
    pub marks: Marks,
    /// Names a failover for which the zone is to stop following.
    pub standstill: Option<u64>,
    /// For a zone that does not know it yet.
    pub volume: Option<VolumeRecord>,
    pub steering: Vec<super::steering::Steering>,
    /// The addresses of zone 0's nodes.
    pub nodes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub zone: ZoneId,
    /// The leader's term and clock, which order its reports.
    pub stamp: (u64, LocalTime),
    /// The rank of the directive's lineage, on which `position` counts.
    pub under: Rank,
    pub position: Position,
    /// The zone's own epoch and open cut, in whatever history, and the newest epoch that it knows.
    pub epoch: Rank,
    pub entered: Cut,
    pub newest: Rank,
    pub has_changes: bool,
    pub orders: u64,
    pub halted: Option<Evidence>,
    /// The generation of its group's last recovery.
    pub generation: u32,
    /// The failover for which it has stopped following.
    pub standstill: Option<u64>,
    pub has_damage: bool,
    /// Whether it warns its own clients of lost blocks (law 35).
    pub may_lack_blocks: bool,
    /// The regions into which it would copy faster without a limit.
    pub throttled: Vec<RegionId>,
    pub needs_volume: bool,
    pub nodes: Vec<String>,
    pub weight: Weight,
}

/// How far a zone is in the history that its cluster keeps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub received: Cut,
    pub closed: Cut,
    /// It can go back only to the cuts above this one.
    pub forgotten: Cut,
    /// For some bounds, the last cut up to that bound at which it lacks no block; `None` if it knows none (law 20).
    pub complete: Vec<(Cut, Option<Cut>)>,
    /// Travels in [`Call::ReportWithGaps`].
    #[serde(skip)]
    pub gaps: Vec<Gap>,
}
