//! The clusters' answers at one moment. The lineage with the highest rank says who is the primary (law 8).

use crate::Error;
use farshore_types::{ClusterId, Lineage, VolumeRecord};
use farshore_wire::handover::Standing;

/// The answer of one region.
#[derive(Clone, Debug, Default)]
pub struct RegionStatus {
    pub region: String,
    /// The leader's standing, or else that of the most up-to-date node.
    pub standing: Option<Standing>,
    /// Why a node did not answer.
    pub last_error: String,
    /// Whether all nodes' addresses refuse connections.
    pub refuses: bool,
    /// Whether all nodes answer with an error that no retry fixes, for example about the token.
    pub rejects: bool,
    /// Whether a majority of its nodes has answered. Polling stops at the leader's answer, so this may be false then.
    pub has_majority: bool,
}

impl RegionStatus {
    pub fn leader(&self) -> Option<&Standing> {
        self.standing.as_ref().filter(|standing| standing.leader.is_some())
    }

    /// A sentence about a region whose leader has not answered.
    pub fn silence(&self) -> String {
        match &self.standing {
            Some(_) => format!("{} has nodes that answer, but no leader", self.region),
            None if self.refuses => format!("{} refuses connections", self.region),
            None if self.rejects => format!("{} refuses this command: {}", self.region, self.last_error),
            None => format!("{} is silent: {}", self.region, self.last_error),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Survey {
    pub record: VolumeRecord,
    pub regions: Vec<RegionStatus>,
    pub newest: Lineage,
}

impl Survey {
    pub fn new(record: VolumeRecord, regions: Vec<RegionStatus>) -> Survey {
        let known = regions.iter().filter_map(|status| status.standing.as_ref()).map(|standing| standing.newest.clone());
        let newest = known.max_by_key(Lineage::rank).unwrap_or_default();
        Survey { record, regions, newest }
    }

    /// The region of a cluster. A topology file alone does not know the clusters' numbers.
    pub fn name(&self, cluster: ClusterId) -> String {
        let mut regions = self.record.regions.iter();
        let region = regions.find(|region| region.cluster == Some(cluster) || region.retired.contains(&cluster));
        region.map_or_else(|| format!("cluster {cluster}"), |region| region.name.clone())
    }

    pub fn primary(&self) -> String {
        self.name(self.newest.head_id().cluster)
    }

    pub fn epoch(&self) -> u64 {
        self.newest.head_id().number
    }

    pub fn standings(&self) -> impl Iterator<Item = &Standing> {
        self.regions.iter().filter_map(|status| status.standing.as_ref())
    }

    pub fn status_of(&self, region: &str) -> Option<&RegionStatus> {
        self.regions.iter().find(|status| status.region == region)
    }

    pub fn leader(&self, region: &str) -> Option<&Standing> {
        self.status_of(region)?.leader()
    }

    /// Whether a region has a leader, or enough nodes to elect one.
    pub fn is_alive(&self, region: &str) -> bool {
        self.status_of(region).is_some_and(|status| status.has_majority || status.leader().is_some())
    }

    /// Returns the standing of a region's leader, or an error if no leader has answered.
    pub fn needed(&self, region: &str) -> Result<&Standing, Error> {
        let fix = "start a majority of its nodes and repeat the command; `farshore status` shows them";
        let why = || self.status_of(region).map(|status| format!(": {}", status.silence())).unwrap_or_default();
        self.leader(region).ok_or_else(|| Error::unavailable(format!("the cluster of {region} does not answer{}", why()), fix))
    }

    /// The region that has to decide a switchover, if the newest epoch is frozen.
    pub fn decider(&self) -> Option<String> {
        let mut current = self.standings().filter(|standing| standing.lineage == self.newest);
        current.find_map(|standing| standing.frozen).map(|freeze| self.name(freeze.to))
    }

    /// Whether the primary has stopped because it runs on an older copy of its disks.
    pub fn has_halted(&self) -> bool {
        self.standings().any(|standing| standing.halted && standing.newest.rank().failovers == self.newest.rank().failovers)
    }
}

#[cfg(test)]
impl Survey {
    /// The primary `us` and its mirrors `eu` and `ap`, with their last indexes. One without an index is silent.
    pub fn sample(applied: [Option<u64>; 3]) -> Survey {
        use farshore_types::{Epoch, EpochId, LogIndex, Role};
        let names = ["us", "eu", "ap"];
        let lineage = Lineage(vec![Epoch { id: EpochId { number: 1, cluster: ClusterId(0) }, ..Epoch::default() }]);
        let standing = |cluster: u8, applied: u64| Standing {
            cluster: ClusterId(cluster),
            role: if cluster == 0 { Role::Primary } else { Role::Mirror },
            lineage: lineage.clone(),
            applied: LogIndex(applied),
            chain: None,
            common: None,
            halted: false,
            newest: lineage.clone(),
            recoverable: Some(LogIndex(5)),
            refusals: Default::default(),
            entered: None,
            copied_through: Some(LogIndex(5)),
            frozen: None,
            first_start: None,
            voided: None,
            unrecorded: false,
            dismissed: Default::default(),
            roster: (0..3).map(ClusterId).collect(),
            diverged: false,
            promised: Default::default(),
            blocks_behind: 0,
            bytes_behind: 0,
            owed_bytes_total: 0,
            copied_bytes_total: 0,
            nodes: vec![],
            leader: Some(Default::default()),
        };
        let status = |at: usize| RegionStatus {
            region: names[at].to_owned(),
            standing: applied[at].map(|applied| standing(at as u8, applied)),
            ..RegionStatus::default()
        };
        Survey::new(VolumeRecord::sample("demo", &names), (0..3).map(status).collect())
    }
}
