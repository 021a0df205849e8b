//! A script names the layout of a world, its mounts and programs, and its faults and handovers in their order.

use crate::net::Group;
use crate::nodes::{AP, EU, US};
use crate::regions::{Client, Scene};
use crate::zones::programs::Program;
use farshore_types::ClusterId;
use farshore_types::zone::ZoneId;
use farshore_wire::handover::At;

/// The regions of the largest world.
pub const REGIONS: [ClusterId; 3] = [US, EU, AP];

/// A fault lasts until [`Step::Heal`]. Times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Wait(u64),
    /// Ends all faults, and starts the killed nodes and mounts again.
    Heal,
    /// Makes a file in a zone, in the script's own session of this region. It may fail.
    Write(ClusterId, u16),
    KillLeader(Group),
    Kill(Group),
    /// Holds back all messages of the group's leader.
    PauseLeader(Group),
    TransferLead(Group),
    /// The oldest node that believes to lead loses its peers, and this zone of its cluster reaches only that node.
    Depose(Group, u16),
    /// The group does not reach the other zones of its cluster.
    Detach(Group),
    /// It hears them late.
    SlowAnswers(Group, u64),
    /// The calls between a cluster's zones arrive a second time, up to some seconds later.
    Echo(ClusterId),
    /// Waits a little for a transfer, so that the next fault hits one of its steps.
    InTransfer,
    /// The group does not reach the other clusters.
    Separate(Group),
    /// It hears them late.
    Late(Group, u64),
    /// Only a cluster's changelog is late, and only until the fault ends.
    LateFeed(ClusterId, u64),
    /// Delays the messages within the group.
    SlowPeers(Group, u64),
    /// Its disks flush only once in this time.
    SlowDisks(Group, u64),
    /// Cuts the link between two regions.
    Cut(ClusterId, ClusterId),
    /// Cuts it only for the nodes of the first region's zone 0.
    Sever(ClusterId, ClusterId),
    /// A region goes on alone, with its clients.
    CutOff(ClusterId),
    /// The group's logs lose entries that a mirror may need.
    PurgeLogs(Group),
    /// Waits until the group's state has come from a snapshot.
    AwaitSnapshot(Group),
    AddZones(u16),
    /// Replaces the token of the guests.
    Revoke,
    /// Ends the session that has last got a lock.
    Evict,
    /// Orders a switchover, which may be refused or void.
    Freeze(ClusterId, At),
    /// Orders a failover, which may be refused.
    Promote(ClusterId, At),
    /// The same by an operator who knows only what that cluster knows.
    PromoteRival(ClusterId, At),
    /// Waits for an automatic failover.
    AwaitTakeover,
    /// Ends the script's sessions and the workers, and waits until all groups rest.
    Rest,
    AwaitPrimary(ClusterId),
    /// Waits until the zones of the primary have started its epoch.
    AwaitZones,
    Failback,
    /// These zones lose their majorities, and `node recover` follows.
    Recover(ClusterId, &'static [u16]),
    /// Copies the disks of a group, and kills it after this time. It starts again on the copies.
    Revert(Group, u64),
    AwaitHalt,
    /// No cluster has voted for a later failover than that of the primary.
    CheckUnopposed,
    Converge,
    Mounts(MountStep),
}

/// What happens to the mounts.
#[derive(Clone, Copy, Debug)]
pub enum MountStep {
    /// Starts a further one.
    Start(Client),
    /// Their connections to the primary break often while a request is unanswered.
    BreakLines,
    Pause(ClusterId),
    /// Cuts off those that read all files again and again. Their programs run on, and they hear of no recall and of no new leader.
    CutOffReaders,
    Kill(ClusterId),
    /// Plays a scene to its end, with a reader in this region.
    Play(Scene, ClusterId),
    /// Waits until all read in their own regions.
    AwaitReturn,
}

impl Step {
    /// Whether the fault may keep a mount or a mirror from saying which files are open.
    pub fn silences(self) -> bool {
        use Step::*;
        matches!(self, KillLeader(_) | Kill(_) | PauseLeader(_) | Depose(..) | Detach(_) | Separate(_))
            || matches!(self, Cut(..) | Sever(..) | CutOff(_) | Mounts(MountStep::Pause(_) | MountStep::CutOffReaders))
    }
}

#[derive(Clone, Debug)]
pub struct Script {
    pub name: &'static str,
    pub(crate) regions: &'static [ClusterId],
    /// The clusters whose groups have three nodes. Those of the others have one, which saves time.
    pub(crate) replicated: Vec<ClusterId>,
    /// The number of zones at the beginning, and at the end.
    pub(crate) zones: u16,
    pub(crate) last_zones: u16,
    /// The point of automatic failovers; `None` without a witness.
    pub(crate) witness: Option<At>,
    /// Whether idle groups rest.
    pub(crate) rests: bool,
    /// The zone in which the tenants' site begins; `None` without tenants.
    pub(crate) site: Option<u16>,
    /// Whether the world has the tree whose directories move.
    pub(crate) has_land: bool,
    pub(crate) programs: Vec<(Program, ClusterId)>,
    pub(crate) mounts: Vec<Client>,
    /// The chance in 1000 that a mount reads a file when its writer announces a change.
    pub(crate) attention: u64,
    /// Whether the mounts also read at random, and whether they hold files open.
    pub(crate) browses: bool,
    pub(crate) holds: bool,
    pub(crate) steps: Vec<Step>,
}

pub fn group(cluster: ClusterId, zone: u16) -> Group {
    Group { cluster, zone: ZoneId(zone) }
}

impl Script {
    /// Three regions with three zones on single nodes, in which nobody works.
    pub(crate) fn new(name: &'static str, steps: Vec<Step>) -> Script {
        Script {
            name,
            regions: &REGIONS,
            replicated: vec![],
            zones: 3,
            last_zones: 3,
            witness: None,
            rests: false,
            site: None,
            has_land: false,
            programs: vec![],
            mounts: vec![],
            attention: 1000,
            browses: true,
            holds: false,
            steps,
        }
    }

    /// The script of this name. The seed chooses among its variants.
    pub fn named(name: &str, seed: u64) -> Option<Script> {
        Script::of_mounts()
            .into_iter()
            .chain(Script::of_zones(seed))
            .chain([Script::drawn(seed)])
            .find(|script| script.name == name)
    }
}
