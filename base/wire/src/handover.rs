//! The messages between operators and clusters during a switchover, failover or failback (laws 19 to 22; decisions 0088 to 0090).

use farshore_types::loss::{ByteRange, LostChange};
use farshore_types::zone::{Boundary, Cut};
use farshore_types::{BlockKey, Chain, ClusterId, EpochId, Freeze, Ino, Lineage, LogIndex, LogTime, Rank, Role, counted};
use serde::{Deserialize, Serialize};

/// Where a failover continues the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum At {
    /// After the last entry that the target has. Files may lack blocks.
    Metadata,
    /// At `recoverable`, where the target's bucket has every block.
    Data,
}

impl At {
    /// The words by which an operator chooses.
    pub const WORDS: [&str; 2] = ["metadata", "data"];

    /// The choice that one of [`At::WORDS`] names.
    pub fn of_word(word: &str) -> Option<At> {
        At::WORDS.into_iter().zip([At::Metadata, At::Data]).find_map(|(known, at)| (known == word).then_some(at))
    }
}

/// An order to a cluster to become the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    pub at: At,
    /// The newest epoch that the operator knows. The order is void once the cluster knows a newer one, so it is carried out once.
    pub above: Rank,
}

/// A cluster's bid for a failover under `fencing = "witness"`. A voter promises each count of failovers to one cluster at most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    pub failovers: u32,
    pub cluster: ClusterId,
}

impl Ballot {
    /// A voter's promise after it is asked for `bid`, if `self` was its promise before.
    pub fn after(self, bid: Ballot) -> Ballot {
        if bid.failovers > self.failovers { bid } else { self }
    }

    /// Whether a voter that has promised this ballot grants a lease to a primary whose epoch has this failover count.
    pub fn allows(self, failovers: u32) -> bool {
        self.failovers <= failovers
    }
}

/// The calls of a handover. Each is idempotent. Only a leader answers, except [`HandoverCall::Standing`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandoverCall {
    /// Reports the newest lineage that the caller knows, which fences an older primary. Answers `Standing`.
    Standing { heard: Option<Lineage> },
    /// Lets the primary of `epoch` begin a switchover. Answers `NotYet` with the reason while the target is too far behind. After `Done`
    /// the two clusters finish by themselves: the next epoch is the target's, or the old primary's if the attempt was void.
    Freeze { epoch: EpochId, freeze: Freeze, dry_run: bool },
    /// Answers `NotYet` until the cluster has started its epoch. The leader refuses if it has a [`Standing::objection`], or if it runs on an
    /// older copy of its disks.
    Promote(Failover),
    /// Counts the operations that a failover to this cluster would lose `--at data`, and not `--at metadata`. Answers `Preview`.
    Preview,
    /// Lets a fenced cluster rewind and follow. Answers `NotYet` until it has recorded its tail.
    Rejoin,
    /// A page of this cluster's records of losses. An empty `from` asks for the first page. Answers `Losses`. `machine` is the
    /// version that the caller knows, without which a node of the previous release leaves records out.
    Losses {
        from: Vec<u8>,
        #[serde(default)]
        machine: u32,
    },
    /// Asks the primary which operations clients have repeated. Answers `LastSequences`.
    LastSequences,
    /// Lists the sessions in the shared state, whether their clients are connected or not. Answers `Status`, with sessions alone.
    Writers,
    /// Lets the primary of `epoch` dismiss all losses before it.
    Dismiss { epoch: EpochId },
    /// Asks for a lease for the primary of an epoch with this failover count. `Done` grants the lease.
    Lease { failovers: u32 },
    /// Asks for a promise. Answers `Standing`, whose `promised` is the bid if it was given.
    Vote(Ballot),
    /// Asks the primary of `epoch` for its chain at an index, on behalf of the cluster `asker`. Answers `Chain`.
    Chain { epoch: EpochId, index: LogIndex, asker: ClusterId },
    /// Like [`HandoverCall::Promote`], but accepts the losses for which that call is refused.
    ForcePromote(Failover),
    /// Counts the operations that this zone would lose if the volume went back to a cut. Answers `Preview`.
    PreviewAt(Cut),
}

/// A cluster's position in the volume's history, by the committed state of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Standing {
    pub cluster: ClusterId,
    pub role: Role,
    /// The lineage of the entries that the cluster has applied.
    pub lineage: Lineage,
    pub applied: LogIndex,
    /// The chain at `applied`; `None` from a node that does not report it.
    #[serde(default)]
    pub chain: Option<Chain>,
    /// The last index that it shares with `newest`, if the chain has shown that this is lower than the lineages say (law 8).
    #[serde(default)]
    pub common: Option<LogIndex>,
    /// Whether it is the primary, and has stopped because it runs on an older copy of its disks (law 19).
    #[serde(default)]
    pub halted: bool,
    /// The lineage with the highest rank that it knows.
    pub newest: Lineage,
    pub recoverable: Option<LogIndex>,
    #[serde(default, skip_serializing_if = "Refusals::is_empty")]
    pub refusals: Refusals,
    /// The entry by which this zone has entered its last cut; `None` if the volume has one zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entered: Option<Boundary>,
    /// The cluster's bucket has all blocks of the entries up to this index (inclusive); `None` while that is not known. Unlike
    /// `recoverable`, this advances while a file is rewritten faster than it is copied.
    pub copied_through: Option<LogIndex>,
    /// The switchover that ends the epoch, if the last applied entry is a freeze.
    pub frozen: Option<Freeze>,
    /// Number of the first epoch that it has started. A cluster that has lost all its disks knows nothing of its earlier ones.
    pub first_start: Option<u64>,
    /// The last attempt at a switchover that it has voided as the target.
    pub voided: Option<EpochId>,
    /// Whether it has entries that `newest` lacks, and has not recorded them yet.
    pub unrecorded: bool,
    /// Losses of epochs below this rank are dismissed.
    pub dismissed: Rank,
    /// The clusters on the roster, including the primary.
    pub roster: Vec<ClusterId>,
    /// Whether its digest differs from its primary's.
    pub diverged: bool,
    pub promised: Ballot,
    /// The blocks and bytes that its bucket lacks now.
    pub blocks_behind: u64,
    pub bytes_behind: u64,
    /// Bytes that its bucket was ever owed, and bytes that were copied into it or found there.
    pub owed_bytes_total: u64,
    pub copied_bytes_total: u64,
    /// Addresses of its nodes.
    pub nodes: Vec<String>,
    /// `None` unless the node has proven that it leads. Other nodes may be behind.
    pub leader: Option<LeaderStanding>,
}

/// Why a cluster cannot go back to the point of a failover, even by force. A reason is `None` also while its leader has not heard all zones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusals {
    pub metadata: Option<String>,
    pub data: Option<String>,
}

impl Refusals {
    pub fn is_empty(&self) -> bool {
        *self == Refusals::default()
    }
}

/// Why a cluster without a `recoverable` is not promoted `--at data`.
pub const NO_WHOLE_STATE: &str = "it knows no state whose blocks are all in its bucket; use --at metadata";
/// Why the primary is not rewound, unless it [may go back](Standing::may_go_back).
pub const KEEPS_ALL: &str = "it is the primary, which keeps all its entries";

/// The part of a cluster's standing that only its leader knows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LeaderStanding {
    pub address: String,
    /// The last index that the primary reported to this mirror as committed, and the time since the last contact.
    pub heard: Option<LogIndex>,
    pub silent_seconds: Option<f64>,
    /// Whether a lease that this cluster has granted may still be valid.
    pub leasing: bool,
    /// Whether a voter refuses this primary its lease because it has voted for a failover.
    #[serde(default)]
    pub outbid: bool,
    /// Whether the last failover was to this cluster, and has kept entries whose blocks its bucket lacked then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kept_lacking: bool,
    /// Whether this is zone 0 of a mirror, and lacks a report of another zone. Its [`Refusals`] are not known then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_zones: bool,
}

impl Standing {
    /// The last of its entries that the history with this lineage has too.
    pub fn common_index(&self, newest: &Lineage) -> LogIndex {
        newest.reach(self.common.unwrap_or(self.applied), &self.lineage)
    }

    /// The last index of `lineage` that a failover to this cluster would keep; `None` if it cannot be promoted so.
    pub fn keeps(&self, lineage: &Lineage, at: At) -> Option<LogIndex> {
        let index = if at == At::Data { self.recoverable? } else { self.applied };
        self.refusal(at).is_none().then(|| lineage.reach(index, &self.lineage))
    }

    /// Why no failover to this cluster can continue at this point, even by force.
    pub fn refusal(&self, at: At) -> Option<&str> {
        self.obstacle().or(match at {
            At::Metadata => self.refusals.metadata.as_deref(),
            At::Data if self.recoverable.is_none() => Some(NO_WHOLE_STATE),
            At::Data => self.refusals.data.as_deref(),
        })
    }

    /// Whether the last failover has kept entries whose blocks the cluster still lacks. Only then may the primary go back to `recoverable`.
    /// It ends when the primary has gone back, so a repeated order undoes nothing more.
    pub fn may_go_back(&self) -> bool {
        let failover = self.lineage.0.iter().rfind(|epoch| !epoch.planned && epoch.failovers > 0);
        self.recoverable.zip(failover).is_some_and(|(recoverable, failover)| recoverable < failover.start)
    }

    /// Why the cluster must not start an epoch, if that is so (laws 2, 14).
    pub fn obstacle(&self) -> Option<&'static str> {
        match self.role {
            Role::Retired => Some("it was removed from the volume"),
            _ if self.diverged => Some("its metadata differs from its primary's"),
            _ if !self.roster.contains(&self.cluster) => Some("it is new, and has not caught up with the entry that added it"),
            _ => None,
        }
    }

    /// Returns the cluster in `others` that would keep most of `newest`, if it keeps more than this cluster. Skips the primary (law 22).
    pub fn is_behind<'a>(&self, others: &'a [Standing], newest: &Lineage, at: At) -> Option<&'a Standing> {
        let candidates = others.iter().filter(|other| ![self.cluster, newest.head_id().cluster].contains(&other.cluster));
        candidates.max_by_key(|other| other.keeps(newest, at)).filter(|other| other.keeps(newest, at) > self.keeps(newest, at))
    }

    /// Whether the cluster is fenced, or will be when it learns `newest`. A cluster that a failback has begun to rewind counts as fenced
    /// until its own entries are gone.
    pub fn is_fenced(&self, newest: &Lineage) -> bool {
        let has_own_branch = self.common.is_some() && self.lineage.head_id().cluster == self.cluster;
        has_own_branch || newest.cuts_off(self.cluster, self.applied, &self.lineage)
    }

    /// Why a failover to this cluster would lose more than it must, and so needs force (law 22). The cluster's leader and the dry run both
    /// decide by this. `name` gives the region of a cluster.
    pub fn objection(&self, others: &[Standing], newest: &Lineage, at: At, name: impl Fn(ClusterId) -> String) -> Option<String> {
        if self.is_fenced(newest) {
            let primary = name(newest.head_id().cluster);
            return Some(format!(
                "it is fenced, and all that {primary} wrote would be lost; use `farshore failback`, or --force"
            ));
        }
        let ahead = self.is_behind(others, newest, at)?;
        let (name, more) = (name(ahead.cluster), ahead.keeps(newest, at)?.0 - self.keeps(newest, at)?.0);
        Some(format!("it is behind {name}, which would keep {} more; use --to {name}, or --force", counted(more, "entry")))
    }
}

/// The operations between an earlier state of a cluster and its last entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Preview {
    pub operations: u64,
    pub bytes: u64,
    /// The time of the oldest one.
    pub since: Option<LogTime>,
    /// Whether there are more than were counted.
    pub at_least: bool,
    /// The changes of regions, tokens and settings in the same entries, oldest first.
    #[serde(default)]
    pub changes: Vec<LostChange>,
}

/// Where a page of [`crate::admin::AdminCall::LackingPage`] begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LackingCursor {
    /// Inclusive.
    Owed(LogIndex, BlockKey),
    /// Exclusive.
    Damaged(Option<BlockKey>),
    /// Exclusive.
    WrittenOff(Option<BlockKey>),
}

/// A block that a file shows, and that is not proven to be in a region's bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LackingBlock {
    pub block: BlockKey,
    /// The entry that added it.
    pub added: LogIndex,
    pub ino: Ino,
    /// `None` if the file lies too deep for a path.
    pub path: Option<Vec<u8>>,
    /// The bytes of the file that come from it; at least one range.
    pub ranges: Vec<ByteRange>,
}
