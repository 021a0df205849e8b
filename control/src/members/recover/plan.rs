//! Decides from the answers of all nodes whether a recovery is the right way out, and what the operator has to confirm. Pure.

use crate::error::Error;
use farshore_types::topology::bucket_process;
use farshore_types::{Lineage, LogIndex};
use farshore_wire::handover::Standing;
use farshore_wire::recovery::{GENERATION_MAX, Survivor, generation_of_epoch};
use serde::Serialize;

pub struct Situation {
    pub node: String,
    pub region: String,
    pub survivor: Survivor,
    /// The other members that answer, by name.
    pub peers: Vec<(String, Standing)>,
    /// The other clusters by their regions' names; `None` if no node of one answers.
    pub regions: Vec<(String, Option<Standing>)>,
    /// The regions whose buckets do not answer.
    pub silent_buckets: Vec<String>,
}

/// Another node or region that has entries which the survivor lacks.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Ahead {
    pub name: String,
    pub entries: u64,
}

impl Situation {
    fn others(&self) -> impl Iterator<Item = (&String, &Standing)> {
        let regions = self.regions.iter().filter_map(|(name, standing)| Some((name, standing.as_ref()?)));
        self.peers.iter().map(|(name, standing)| (name, standing)).chain(regions)
    }

    /// The standing of another region's leader.
    fn leader(&self, region: &str) -> Option<&Standing> {
        self.regions.iter().find(|(name, _)| name == region)?.1.as_ref().filter(|standing| standing.leader.is_some())
    }

    fn newest(&self) -> &Lineage {
        let others = self.others().map(|(_, standing)| &standing.newest);
        others.fold(&self.survivor.standing.newest, |newest, other| if other.rank() > newest.rank() { other } else { newest })
    }

    /// Those that have more of the newest history than the survivor, the one with the most first.
    pub fn ahead(&self) -> Vec<Ahead> {
        let reach = |of: &Standing| -> LogIndex { self.newest().reach(of.applied, &of.lineage) };
        let own = reach(&self.survivor.standing);
        let more = self.others().filter(|(_, other)| reach(other) > own);
        let mut ahead: Vec<_> = more.map(|(name, other)| Ahead { name: name.clone(), entries: reach(other).0 - own.0 }).collect();
        ahead.sort_by_key(|ahead| std::cmp::Reverse(ahead.entries));
        ahead
    }

    /// Refuses a recovery that is not needed, or that would lose more than another way out.
    pub fn check(&self, force: bool) -> Result<(), Error> {
        let Situation { node, region, survivor, .. } = self;
        let volume = &survivor.volume.name;
        if survivor.has_majority {
            let fix = "it needs no recovery; `farshore node replace` puts a new node in the place of a lost one";
            return Err(Error::refused(format!("a majority of the nodes of {region} answers"), fix));
        }
        let rebuild = format!(
            "stop the nodes of {region}, and make it a mirror again, with its bucket:\n\
             farshore mirror remove {volume} --region {region} --destroyed --keep-bucket\n\
             farshore mirror add {volume} --region {region} --node NAME=IP:PORT ..."
        );
        if let Some(why) = survivor.standing.obstacle() {
            return Err(Error::refused(format!("{region} cannot become the primary: {why}"), rebuild));
        }
        if force {
            return Ok(());
        }
        let primary = self.newest().head_id().cluster;
        if let Some((name, _)) = self.others().find(|(name, other)| other.cluster == primary && self.leader(name).is_some()) {
            return Err(Error::refused(format!("{name} is the primary and answers, so {region} needs no recovery"), rebuild));
        }
        let Some(Ahead { name, entries }) = self.ahead().into_iter().next() else { return Ok(()) };
        let better = match self.leader(&name) {
            Some(_) => format!("`farshore failover {volume} --to {name} --dry-run` shows how to keep them; afterwards {rebuild}"),
            None if self.peers.iter().any(|(peer, _)| *peer == name) => {
                format!("`farshore node recover {name} --volume {volume}` keeps them")
            }
            None => format!("a recovery from a node of {name} keeps them"),
        };
        let what = format!("{name} is ahead of {node}; entries that only it has: {entries}");
        Err(Error::refused(what, format!("{better}\n--force recovers from {node} all the same, and gives them up")))
    }

    /// The generation of the recovery: above all that any node knows, and above the highest claim.
    pub fn generation(&self, claimed: u32) -> Result<u32, Error> {
        let heard = self.others().flat_map(|(_, other)| &other.newest.0).map(|epoch| generation_of_epoch(epoch.id.number));
        let highest = heard.fold(self.survivor.highest_generation.max(claimed), u32::max);
        if highest >= GENERATION_MAX {
            let what = format!("the volume has had {GENERATION_MAX} recoveries, and has no unused ids for another one");
            return Err(Error::refused(what, "`farshore failover` to a mirror and `farshore restore` still work"));
        }
        Ok(highest + 1)
    }

    /// The nodes, regions and buckets that do not answer. A silent region stands for its bucket too.
    pub fn silent(&self) -> Vec<String> {
        let nodes = self.survivor.others.iter().filter(|other| other.answers != Some(true)).map(|other| other.name.clone());
        let regions: Vec<&String> =
            self.regions.iter().map(|(name, _)| name).filter(|name| self.leader(name).is_none()).collect();
        let buckets = self.silent_buckets.iter().filter(|region| !regions.contains(region)).map(|region| bucket_process(region));
        nodes.chain(regions.iter().map(|name| (*name).clone())).chain(buckets).collect()
    }

    /// Requires that the operator has named exactly what is `silent` in any zone.
    pub fn check_confirmed(&self, silent: &[String], confirmed: &[String]) -> Result<(), Error> {
        let node = &self.node;
        let all = silent.join(",");
        let see = format!("see `farshore node recover {node} --dry-run --volume {}`", self.survivor.volume.name);
        if let Some(wrong) = confirmed.iter().find(|name| !silent.contains(name)) {
            let what = format!("--confirm-dead {wrong}: it answers, or has no part in this recovery; silent are {all}");
            return Err(Error::refused(what, see));
        }
        if silent.iter().any(|name| !confirmed.contains(name)) {
            let fix = format!("what they take from now on is lost, so start them instead if you can; {see}");
            return Err(Error::invalid(format!("a recovery needs --confirm-dead {all}"), fix));
        }
        Ok(())
    }
}
