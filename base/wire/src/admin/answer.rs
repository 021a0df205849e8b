//! A node's answers, and their contents as the types that callers expect.

use super::{ClusterStatus, Health, MembersView, OwedCursor};
use crate::admin_client::{AdminError, unexpected};
use crate::audit::AuditPage;
use crate::base64::Base64;
use crate::cache_group::CacheAnswer;
use crate::doctor::Finding;
use crate::garbage::GarbagePage;
use crate::handover::{LackingBlock, LackingCursor, Preview, Standing};
use crate::inventory::{FilePage, TreeView};
use crate::node_log::NodeLog;
use crate::quota::QuotaList;
use crate::recovery::Survivor;
use crate::scrub::ScrubView;
use crate::view::{FullSyncView, LagView, OwedBlock, ReplicationView, SessionView};
use crate::zone::{Crossing, Loan, PartPage, ZoneView};
use farshore_types::load::LoadState;
use farshore_types::loss::LossRecord;
use farshore_types::pack::PackPage;
use farshore_types::quota::QuotaTarget;
use farshore_types::snapshot::SnapshotCatalog;
use farshore_types::trash::{RemovedLink, TrashCursor, TrashPage};
use farshore_types::zone::{Move, PlannedMove, Weight, ZoneId};
use farshore_types::{
    BlockKey, BucketIdentity, Ino, Keyring, LogIndex, Presence, Sequence, SessionId, Token, VolumeRecord, Withheld,
};
use serde::{Deserialize, Serialize};

/// The answer to a call. `next` is where the next page begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum AdminAnswer {
    Done,
    Health(Health),
    Status(ClusterStatus),
    Members(MembersView),
    Survivor(Box<Survivor>),
    Sample {
        blocks: Vec<BlockKey>,
    },
    Lag(LagView),
    Replication(ReplicationView),
    FullSync(FullSyncView),
    Audit(AuditPage),
    NodeLog(NodeLog),
    Files(FilePage),
    Tree(TreeView),
    Trash(TrashPage),
    Quotas(QuotaList),
    QuotaTarget {
        target: QuotaTarget,
    },
    /// `recount` is `None` until it is finished; `rows` says how far it is.
    Recount {
        rows: u64,
        recount: Option<Box<farshore_types::Recount>>,
    },
    Garbage(GarbagePage),
    /// One for each block that was asked for, in order.
    Presence {
        blocks: Vec<Presence>,
    },
    Blocks {
        blocks: Vec<OwedBlock>,
        more: bool,
    },
    Sessions {
        sessions: Vec<SessionView>,
    },
    /// How many things the call has changed.
    Count {
        count: u64,
    },
    Identity {
        identity: BucketIdentity,
    },
    Volume {
        volume: VolumeRecord,
    },
    Clock {
        /// Microseconds since 1970.
        wall_us: u64,
    },
    Examined {
        findings: Vec<Finding>,
    },
    Standing(Box<Standing>),
    Preview(Preview),
    /// `next` is where the next page begins; `null` after the last one.
    Losses {
        records: Vec<LossRecord>,
        next: Option<Vec<u8>>,
    },
    /// `chain` is `None` if the cluster no longer has it. `floor` is the last floor that the asking cluster has reported to it.
    Chain {
        chain: Option<farshore_types::Chain>,
        floor: LogIndex,
    },
    LastSequences {
        sessions: Vec<(SessionId, Sequence)>,
    },
    Tokens {
        tokens: Vec<Token>,
        /// How old the list may be: 0 at the primary, `null` at a mirror that has not heard from its primary since its leader began.
        age_seconds: Option<f64>,
    },
    Topology {
        text: Option<String>,
    },
    Groups {
        volumes: Vec<String>,
    },
    Snapshots {
        catalog: SnapshotCatalog,
    },
    /// `None` if the volume is not encrypted.
    Keyring {
        keyring: Option<Keyring>,
    },
    Cache {
        cache: CacheAnswer,
    },
    /// `None` if no load has begun.
    Load {
        state: Option<LoadState>,
    },
    /// `bytes` is `None` if the leader does not have that dump. `length` is that of the whole dump, once it is written.
    Dump {
        bytes: Option<Base64>,
        length: Option<u64>,
    },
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
    NotLeader {
        leader: Option<String>,
    },
    /// Not done yet. The caller repeats the same call until it is.
    NotYet {
        message: String,
    },
    /// Failed. The message says what went wrong and how to fix it.
    Failed {
        message: String,
    },
}

/// Lets `try_into` take the content out of an answer. It fails for the answer to another call.
macro_rules! contents {
    ($($answer:pat => $content:expr, $type:ty;)*) => {$(
        impl TryFrom<AdminAnswer> for $type {
            type Error = AdminError;

            fn try_from(answer: AdminAnswer) -> Result<$type, AdminError> {
                use AdminAnswer as A;
                match answer {
                    $answer => Ok($content),
                    other => Err(unexpected(&other)),
                }
            }
        }
    )*};
}

contents! {
    A::Audit(page) => page, AuditPage;
    A::Cache { cache } => cache, CacheAnswer;
    A::Directories { inos } => inos, Vec<Ino>;
    A::Examined { findings } => findings, Vec<Finding>;
    A::FullSync(view) => view, FullSyncView;
    A::Garbage(page) | A::OwnGarbage(page) => page, GarbagePage;
    A::Health(health) => health, Health;
    A::Keyring { keyring } => keyring, Option<Keyring>;
    A::Lag(view) => view, LagView;
    A::LastSequences { sessions } => sessions, Vec<(SessionId, Sequence)>;
    A::Load { state } => state, Option<LoadState>;
    A::Members(view) => view, MembersView;
    A::NodeLog(log) => log, NodeLog;
    A::Packs(page) => page, PackPage;
    A::Parts(page) => page, PartPage;
    A::Paths { paths } => paths, Vec<(Ino, Vec<u8>)>;
    A::Plan { moves } => moves, Option<Vec<PlannedMove>>;
    A::Preview(lost) => lost, Preview;
    A::QuotaTarget { target } => target, QuotaTarget;
    A::Quotas(list) => list, QuotaList;
    A::Replication(view) => view, ReplicationView;
    A::Sample { blocks } => blocks, Vec<BlockKey>;
    A::Scrub(view) => view, ScrubView;
    A::Sessions { sessions } => sessions, Vec<SessionView>;
    A::Snapshots { catalog } => catalog, SnapshotCatalog;
    A::Standing(standing) => *standing, Standing;
    A::Status(status) => status, ClusterStatus;
    A::Survivor(survivor) => *survivor, Survivor;
    A::Topology { text } => text, Option<String>;
    A::Trash(page) => page, TrashPage;
    A::Tree(view) => view, TreeView;
    A::Volume { volume } => volume, VolumeRecord;
    A::Whether { is_done } => is_done, bool;
    A::Withheld { snapshots } => snapshots, Vec<(LogIndex, Vec<Withheld>)>;
    A::Zone(view) => *view, ZoneView;
    A::AllPaths { paths, next } => (paths, next), (Vec<(Ino, Vec<u8>)>, Option<usize>);
    A::Blocks { blocks, more } => (blocks, more), (Vec<OwedBlock>, bool);
    A::Dump { bytes, length } | A::DumpAt { bytes, length } => (bytes, length), (Option<Base64>, Option<u64>);
    A::Loans { loans, next } => (loans, next), (Vec<Loan>, Option<u64>);
    A::Losses { records, next } => (records, next), (Vec<LossRecord>, Option<Vec<u8>>);
    A::Owed { blocks, next } => (blocks, next), (Vec<OwedBlock>, Option<OwedCursor>);
    A::RemovedLinks { links, next } => (links, next), (Vec<RemovedLink>, Option<TrashCursor>);
    A::Tokens { tokens, age_seconds } => (tokens, age_seconds), (Vec<Token>, Option<f64>);
}
