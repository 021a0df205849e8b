//! Injects faults. Each step draws new ones, and ends earlier ones after a drawn number of steps.

use crate::common::Common;
use crate::flips;
use crate::nodes::{self, EU, Loss, US};
use crate::oracle::Place;
use crate::scenario::Scenario;
use farshore_meta::kv::Store;
use farshore_primary::Proposal;
use farshore_types::ClusterId;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::time::Duration;

/// The shortest and longest duration of a fault, in steps.
const LASTS: (u64, u64) = (3, 40);

/// How often the simulator checks a node with failing flushes before it kills the node, and the pause between two checks.
const FAILED_LOOKS: u64 = 20;
const FAILED_LOOK: Duration = Duration::from_millis(50);

/// How a fault is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mend {
    Restart(usize),
    Join,
    Reconnect(usize),
    ReconnectPeers(usize),
    Resume(usize),
    BucketUp(ClusterId),
}

/// The active faults.
pub struct Faults {
    common: Arc<Common>,
    scenario: Scenario,
    step: u64,
    due: Vec<(u64, Mend)>,
}

impl Faults {
    pub fn new(common: Arc<Common>, scenario: Scenario) -> Self {
        Faults { common, scenario, step: 0, due: vec![] }
    }

    /// Runs one step: ends the faults that are due, and may start new ones.
    pub async fn step(&mut self) -> Result<(), String> {
        self.step += 1;
        flips::watch(&self.common, self.scenario.full_sync_every_us).await?;
        let now = self.step;
        let due: Vec<Mend> = self.due.iter().filter(|(at, _)| *at <= now).map(|(_, mend)| *mend).collect();
        self.due.retain(|(at, _)| *at > now);
        for mend in due {
            self.mend(mend).await?;
        }
        let Scenario { kills, power_losses, partitions, isolations, bucket_outages, damages, trims, purges, rewinds, .. } =
            self.scenario;
        let Scenario { lost_logs, lost_disks, failed_flushes, flipped_rows, .. } = self.scenario;
        let dice = self.common.dice.clone();
        if dice.chance(kills) {
            self.kill(Loss::Unflushed)?;
        }
        if dice.chance(power_losses) {
            self.kill(Loss::State)?;
        }
        if dice.chance(lost_logs) {
            self.kill(Loss::Log)?;
        }
        if dice.chance(lost_disks) {
            self.kill(Loss::Disk)?;
        }
        if dice.chance(failed_flushes) {
            self.fail_flush().await?;
        }
        if dice.is_drawn(flipped_rows) {
            flips::flip(&self.common, self.pick())?;
        }
        if dice.chance(partitions) && !self.is_under_way(Mend::Join) {
            self.common.trace.say("the regions are cut apart");
            self.common.net.set_cut(US, EU, true);
            self.later(Mend::Join);
        }
        if dice.chance(isolations) {
            let at = dice.below(self.common.net.count() as u64) as usize;
            if !self.is_under_way(Mend::Reconnect(at)) {
                self.common.trace.say(format!("{} is isolated", self.common.net.name(at)));
                self.common.net.isolate(at, true);
                self.later(Mend::Reconnect(at));
            }
        }
        self.cut_or_pause();
        if dice.chance(bucket_outages) {
            let region = if dice.chance(500) { US } else { EU };
            self.common.trace.say(format!("the bucket of {region} is down"));
            self.common.buckets.set_down(region, true);
            self.later(Mend::BucketUp(region));
        }
        if dice.chance(damages) {
            self.damage();
        }
        if dice.chance(trims) {
            self.trim()?;
        }
        if dice.chance(purges) {
            self.purge();
        }
        if dice.chance(rewinds) {
            crate::rewind::rewind_mirror(&self.common).await?;
        }
        Ok(())
    }

    /// Ends all faults.
    pub async fn heal(&mut self) -> Result<(), String> {
        self.common.trace.say("everything heals");
        for (_, mend) in std::mem::take(&mut self.due) {
            self.mend(mend).await?;
        }
        self.common.net.heal();
        Ok(())
    }

    fn is_under_way(&self, mend: Mend) -> bool {
        self.due.iter().any(|(_, other)| *other == mend)
    }

    fn later(&mut self, mend: Mend) {
        self.due.push((self.step + self.common.dice.between(LASTS.0, LASTS.1), mend));
    }

    async fn mend(&mut self, mend: Mend) -> Result<(), String> {
        self.common.trace.say(format!("{mend:?}"));
        match mend {
            Mend::Restart(at) => nodes::start(&self.common, at, self.scenario.full_sync_every_us).await,
            Mend::Join => {
                self.common.net.set_cut(US, EU, false);
                Ok(())
            }
            Mend::Reconnect(at) => {
                self.common.net.isolate(at, false);
                Ok(())
            }
            Mend::ReconnectPeers(at) => {
                self.common.net.cut_from_peers(at, false);
                Ok(())
            }
            Mend::Resume(at) => {
                self.common.net.pause(at, false);
                Ok(())
            }
            Mend::BucketUp(region) => {
                self.common.buckets.set_down(region, false);
                Ok(())
            }
        }
    }

    /// Makes a node of the primary's cluster hold outdated state while clients still reach it. The leader is chosen more often
    /// than others.
    fn cut_or_pause(&mut self) {
        let Scenario { peer_partitions, pauses, .. } = self.scenario;
        if peer_partitions + pauses == 0 {
            // Scenarios without these faults must not draw here, or their seeds would produce other worlds.
            return;
        }
        let net = self.common.net.clone();
        if self.common.dice.chance(peer_partitions) {
            let at = self.somewhere(US);
            if !self.is_under_way(Mend::ReconnectPeers(at)) {
                self.common.trace.say(format!("{} is left alone with its clients", net.name(at)));
                net.cut_from_peers(at, true);
                self.later(Mend::ReconnectPeers(at));
            }
        }
        if self.common.dice.chance(pauses) {
            let at = self.somewhere(US);
            if !self.is_under_way(Mend::Resume(at)) {
                self.common.trace.say(format!("{} stands still", net.name(at)));
                net.pause(at, true);
                self.later(Mend::Resume(at));
            }
        }
    }

    /// The position of a node of the cluster: the leader, or a random one.
    fn somewhere(&self, cluster: ClusterId) -> usize {
        let places = self.common.net.places(cluster);
        let leader = nodes::leader(&self.common.net, cluster).filter(|_| self.common.dice.chance(600));
        leader.unwrap_or(places[self.common.dice.below(places.len() as u64) as usize])
    }

    /// Chooses a node to fail. Leaders are chosen more often than others.
    fn pick(&self) -> usize {
        let dice = &self.common.dice;
        let cluster = if dice.chance(600) { US } else { EU };
        self.somewhere(cluster)
    }

    /// A node that has no place any more could never be healed.
    fn is_replaced(&self, at: usize) -> bool {
        self.common.oracle.storages()[at].place == Place::Replaced
    }

    fn kill(&mut self, loss: Loss) -> Result<(), String> {
        let at = self.pick();
        if self.common.net.life(at).is_none() || self.is_replaced(at) {
            return Ok(());
        }
        // If two nodes have lost entries, the third may never have had them. No protocol survives that.
        if matches!(loss, Loss::Log | Loss::Disk) && !nodes::others_are_whole(&self.common, at) {
            return Ok(());
        }
        nodes::kill(&self.common, at, loss)?;
        self.later(Mend::Restart(at));
        Ok(())
    }

    /// Makes a node's flushes fail. The node must stop by itself at its next write.
    async fn fail_flush(&mut self) -> Result<(), String> {
        let at = self.pick();
        let Some(life) = self.common.net.life(at).filter(|_| !self.is_replaced(at) && nodes::others_are_whole(&self.common, at))
        else {
            return Ok(());
        };
        self.common.trace.say(format!("no flush of {} succeeds", self.common.net.name(at)));
        // A log that was purged to its end has no last entry.
        let before = life.node.log.last().max(life.node.log.flushed());
        self.common.oracle.storages()[at].disk.break_flushes();
        for _ in 0..FAILED_LOOKS {
            SimRuntime::sleep(FAILED_LOOK).await;
            if life.node.consensus.is_initialized().await.is_err() {
                self.common.trace.say(format!("{} has stopped by itself", self.common.net.name(at)));
                break;
            }
        }
        if life.node.log.flushed() > before {
            return Err(format!("law 24: {} counts as flushed what no flush has written", self.common.net.name(at)));
        }
        nodes::kill(&self.common, at, Loss::State)?;
        self.common.oracle.storages()[at].disk.distrust().map_err(|error| error.to_string())?;
        self.later(Mend::Restart(at));
        Ok(())
    }

    /// Removes an object without telling any node. If another region has the block, a full sync must restore it.
    fn damage(&self) {
        let common = &self.common;
        let region = if common.dice.chance(500) { US } else { EU };
        let other = if region == US { EU } else { US };
        let both: Vec<_> = {
            let buckets = common.buckets.lock();
            let has =
                |region: ClusterId, block: &_| buckets.get(&region).is_some_and(|bucket| bucket.objects.contains_key(block));
            let here = buckets.get(&region).into_iter().flat_map(|bucket| bucket.objects.keys());
            here.filter(|block| has(other, block)).copied().collect()
        };
        // Only blocks that the ledger counts as copied can be damaged. The others are owed, or a copy is in flight.
        let known: Vec<_> = both.into_iter().filter(|block| !common.oracle.is_owed(region, *block)).collect();
        if let Some(block) = common.dice.pick(&known) {
            common.trace.say(format!("{block} vanishes from the bucket of {region}"));
            common.buckets.damage(region, block);
        }
    }

    /// Takes checkpoints and purges the log of a node, as beyond the retention limit: also entries that a mirror still needs.
    /// The mirror must then take a snapshot.
    fn purge(&self) {
        let common = &self.common;
        let at = common.dice.below(self.common.net.count() as u64) as usize;
        let Some(life) = common.net.life(at) else { return };
        common.trace.say(format!("{} takes checkpoints and purges its log", common.net.name(at)));
        let pause = Duration::from_micros(common.dice.between(50_000, 2_000_000));
        // The oracle must read the entries before they are purged.
        let oracle = common.oracle.clone();
        drop(SimRuntime::spawn(async move {
            for _ in 0..2 {
                // If the node is stopping, there is no checkpoint.
                let _ = life.node.consensus.checkpoint().await;
                SimRuntime::sleep(pause).await;
            }
            oracle.look(vec![]);
            if let Some(upto) = life.node.checkpoints.purgeable() {
                let _ = life.node.consensus.purge_log(upto).await;
            }
        }));
    }

    /// Trims before-images and log positions below the lowest floor (law 20).
    fn trim(&self) -> Result<(), String> {
        let common = &self.common;
        let cluster = if common.dice.chance(500) { US } else { EU };
        let Some(life) = nodes::leader(&common.net, cluster).and_then(|at| common.net.life(at)) else { return Ok(()) };
        common.oracle.look(vec![]);
        let told = |error: farshore_meta::kv::StorageError| error.to_string();
        let below = {
            let kv = life.store.intact.read().map_err(told)?;
            if farshore_syncer::home(&*kv).map_err(told)?.is_none() {
                return Ok(());
            }
            let lineage = farshore_meta::header(&*kv).map_err(told)?.lineage;
            farshore_syncer::lowest_floor(&*kv, &lineage, &[US, EU]).map_err(told)?
        };
        common.trace.say(format!("cluster {cluster} trims below {below}"));
        drop(SimRuntime::spawn(async move { drop(life.node.consensus.propose(&Proposal::Trim { below }).await) }));
        Ok(())
    }
}
