//! Carries out the steps of a script: faults, and the commands of operators.

use super::script::Step;
use super::world::{World, ZONES};
use super::{FULL_SYNC_EVERY_US, checks, until, within};
use crate::net::Group;
use crate::nodes::{self, Loss};
use crate::oracle::Place;
use crate::resting;
use crate::world::look;
use crate::zones::programs::{Program, Run};
use farshore_types::zone::ZoneId;
use farshore_types::{ClusterId, Freeze, Grant, Locked, Rank, Role, Token, TokenId};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::{At, Failover, HandoverCall};
use farshore_wire::recovery::GENERATION_EPOCHS;
use farshore_wire::token;
use std::sync::Arc;

/// The most calls for a handover that may be refused.
const ATTEMPTS: usize = 20;

/// A handover that nothing hinders ends within so many microseconds.
const HANDOVER_US: u64 = 5_000_000;
/// The same for an automatic failover, which first waits for a better cluster.
const TAKEOVER_US: u64 = 90_000_000;

/// How often a script looks for an open transfer, every few milliseconds.
const TRANSFER_LOOKS: usize = 400;

fn done(answer: Option<AdminAnswer>) -> Result<(), String> {
    if answer == Some(AdminAnswer::Done) { Ok(()) } else { Err(format!("{answer:?}")) }
}

impl World {
    pub async fn take(self: &Arc<Self>, step: Step) -> Result<(), String> {
        let (common, net) = (&self.common, &self.common.net);
        self.say(format!("STEP {step:?}"));
        if step.silences() {
            self.mounts.fall_silent();
        }
        let is_far = |group: Group| move |other: Group| other.cluster != group.cluster;
        let is_beside = |group: Group| move |other: Group| other.cluster == group.cluster && other != group;
        match step {
            Step::Wait(ms) => self.dawdle(ms, ms + ms / 8).await,
            Step::Heal => self.heal().await?,
            Step::KillLeader(group) => nodes::leader(net, group).into_iter().try_for_each(|at| self.kill(at))?,
            Step::Kill(group) => net.places(group).into_iter().try_for_each(|at| self.kill(at))?,
            Step::PauseLeader(group) => nodes::leader(net, group).into_iter().for_each(|at| net.pause(at, true)),
            Step::TransferLead(group) => drop(self.call(group, AdminCall::StepDown).await),
            Step::Write(region, zone) => self.write(region, ZoneId(zone)).await,
            Step::Depose(group, loyal) => self.depose(group, Group { zone: ZoneId(loyal), ..group }),
            Step::Detach(group) => self.sever(group, is_beside(group)),
            Step::Separate(group) => self.sever(group, is_far(group)),
            Step::Sever(one, other) => self.sever(one.into(), |group| group.cluster == other),
            Step::Cut(one, other) => net.set_cut(one, other, true),
            Step::SlowAnswers(group, ms) => self.delay(group, is_beside(group), ms),
            Step::Late(group, ms) => self.delay(group, is_far(group), ms),
            Step::LateFeed(cluster, ms) => net.lines.delay(cluster, ms * 1000),
            Step::SlowPeers(group, ms) => self.delay(group, |other| other == group, ms),
            Step::SlowDisks(group, ms) => {
                net.places(group).into_iter().for_each(|at| common.oracle.storages()[at].disk.flush_every(ms * 1000))
            }
            Step::CutOff(cluster) => self.script.regions.iter().for_each(|&other| net.set_cut(cluster, other, other != cluster)),
            Step::PurgeLogs(group) => self.purge_logs(group).await,
            Step::AwaitSnapshot(group) => until(self, "a snapshot is taken", async || self.check_snapshot(group)).await?,
            Step::AddZones(count) => until(self, "the zones are added", async || self.add_zones(count).await).await?,
            Step::Revoke => self.replace_token().await,
            Step::Evict => self.evict().await,
            Step::Echo(cluster) => net.lines.echo(cluster),
            Step::InTransfer => self.await_transfer().await,
            Step::Freeze(to, at) => self.freeze(to, at).await,
            Step::Promote(to, at) => self.promote(to, at, self.rank()).await,
            Step::PromoteRival(to, at) => self.promote_rival(to, at).await,
            Step::AwaitTakeover => self.await_takeover().await?,
            Step::Revert(group, ms) => self.revert(group, ms).await?,
            Step::AwaitHalt => within(self, HANDOVER_US, "zone 0 halts", async || self.check_halted().await).await?,
            Step::CheckUnopposed => self.check_unopposed().await?,
            Step::Rest => self.rest().await?,
            Step::AwaitPrimary(cluster) => {
                within(self, HANDOVER_US, "all zones lead", async || self.check_primary(cluster).await).await?
            }
            Step::AwaitZones => Box::pin(self.take(Step::AwaitPrimary(self.primary().cluster))).await?,
            Step::Failback => until(self, "all clusters follow the primary", async || self.fail_back().await).await?,
            Step::Recover(cluster, zones) => self.recover(cluster, zones).await?,
            Step::Converge => until(self, "the world has converged", async || checks::check_converged(self).await).await?,
            Step::Mounts(step) => self.take_for_mounts(step).await?,
        }
        look(common)
    }

    fn primary(&self) -> Group {
        self.rank().epoch.cluster.into()
    }

    async fn check_primary(&self, cluster: ClusterId) -> Result<(), String> {
        let count = self.truth().winner(ZoneId::FIRST).facts().zones();
        for group in ZONES.into_iter().take(count).map(|zone| Group { cluster, zone }) {
            let tenure = self.standing(group).await.map(|standing| (standing.role, standing.lineage.rank()));
            if tenure != Some((Role::Primary, self.rank())) {
                return Err(format!("{group:?} is {tenure:?}"));
            }
        }
        Ok(())
    }

    /// All pairs of a group's node and a node of the chosen groups.
    fn links(&self, group: Group, is_chosen: impl Fn(Group) -> bool) -> Vec<(usize, usize)> {
        let net = &self.common.net;
        let others = (0..net.count()).filter(|at| is_chosen(net.group(*at)));
        others.flat_map(|other| net.places(group).into_iter().map(move |own| (own, other))).collect()
    }

    fn sever(&self, group: Group, is_chosen: impl Fn(Group) -> bool) {
        self.links(group, is_chosen).into_iter().for_each(|(own, other)| self.common.net.lines.sever(own, other));
    }

    fn depose(&self, group: Group, loyal: Group) {
        let net = &self.common.net;
        let progress = net.places(group).into_iter().filter_map(|at| Some((at, net.life(at)?.node.consensus.progress())));
        let leader = progress.filter(|(_, it)| it.leads).min_by_key(|(_, it)| it.vote.leader_id.term).map(|(at, _)| at);
        let peers = self.links(group, |other| other == group).into_iter().filter(|(own, _)| Some(*own) == leader);
        let rivals =
            self.links(group, |other| other == loyal && other != group).into_iter().filter(|(own, _)| Some(*own) != leader);
        peers.chain(rivals).for_each(|(own, other)| self.common.net.lines.sever(own, other));
    }

    async fn write(self: &Arc<Self>, region: ClusterId, zone: ZoneId) {
        let mut run = self.scripted.locked().remove(&region).unwrap_or_else(|| Run::new(self, Program::Relay, region));
        if run.create_in(zone).await.is_some() {
            self.scripted.locked().insert(region, run);
        }
    }

    fn delay(&self, to: Group, is_from: impl Fn(Group) -> bool, ms: u64) {
        self.links(to, is_from).into_iter().for_each(|(own, other)| self.common.net.lines.stretch(other, own, ms * 1000));
    }

    fn kill(&self, at: usize) -> Result<(), String> {
        drop(self.truth());
        nodes::kill(&self.common, at, if self.common.dice.chance(200) { Loss::State } else { Loss::Unflushed })
    }

    async fn heal(self: &Arc<Self>) -> Result<(), String> {
        let common = &self.common;
        common.net.heal();
        self.has_workers.send_replace(true);
        common.oracle.storages().iter().for_each(|node| node.disk.flush_every(0));
        for at in 0..common.net.count() {
            if common.net.life(at).is_none() && common.oracle.storages()[at].place == Place::Member {
                nodes::start(common, at, FULL_SYNC_EVERY_US).await?;
            }
        }
        self.heal_mounts();
        Ok(())
    }

    async fn purge_logs(&self, group: Group) {
        self.record().has_lost_logs = true;
        for life in self.common.net.places(group).into_iter().filter_map(|at| self.common.net.life(at)) {
            for _ in 0..2 {
                drop(life.node.consensus.checkpoint().await);
                self.dawdle(250, 300).await;
            }
            if let Some(upto) = life.node.checkpoints.purgeable() {
                drop(life.node.consensus.purge_log(upto).await);
            }
        }
    }

    /// No world lives long enough to trim its before-images.
    fn check_snapshot(&self, group: Group) -> Result<(), String> {
        let lowest = self.leader(group).and_then(|life| life.node.state.read(farshore_meta::lowest_reachable).ok());
        lowest.filter(|lowest| lowest.0 > 0).map(|_| self.note("snapshot")).ok_or_else(String::new)
    }

    async fn add_zones(&self, count: u16) -> Result<(), String> {
        match self.call(self.primary(), AdminCall::ZonesAdd { count }).await {
            Some(AdminAnswer::Zone(_)) => Ok(()),
            other => Err(format!("zone 0 answers {other:?}")),
        }
    }

    async fn replace_token(&self) {
        let old = self.record().secret.clone();
        let (rank, id) = (self.rank(), TokenId(self.common.dice.next().to_be_bytes()));
        if let Some(id) = token::id_of(old.as_bytes())
            && done(self.call(self.primary(), AdminCall::TokenRevoke { id }).await).is_ok()
            && self.rank() == rank
        {
            self.note("revocation");
            let history = self.history(rank);
            self.record().revoked.insert(old, history);
        }
        let secret = token::secret(id, [7; 32]);
        let hash = token::hash(secret.as_bytes());
        let token = Token { id, hash, name: String::new(), grant: Grant::ALL, subdir: "/".into(), from: vec![], expires: None };
        let is_added = done(self.call(self.primary(), AdminCall::TokenAdd { token }).await).is_ok();
        self.record().secret = if is_added { secret } else { String::new() };
    }

    async fn await_transfer(&self) {
        let Some(life) = self.leader(self.primary()) else { return };
        for _ in 0..TRANSFER_LOOKS {
            if let Ok(Some((_, true))) = life.node.state.read(farshore_meta::last_transfer) {
                break;
            }
            self.dawdle(2, 6).await;
        }
        self.dawdle(0, 15).await;
    }

    async fn evict(&self) {
        let holder = self.record().grants.values().next_back().map(|(_, holder)| *holder);
        if let Some(session) = holder
            && self.call(self.primary(), AdminCall::SessionEvict { session }).await == Some(AdminAnswer::Count { count: 1 })
        {
            self.note("eviction");
        }
    }

    /// Repeats an order for a handover until it is done or has failed, and says which; `None` if it may still be carried out.
    async fn order(&self, group: Group, step: HandoverCall) -> Option<bool> {
        for _ in 0..ATTEMPTS {
            let answer = self.hand_over(group, step.clone()).await;
            self.say(format!("{group:?} answers {answer:?}"));
            match answer {
                Some(AdminAnswer::Done) => return Some(true),
                Some(AdminAnswer::Failed { .. }) => return Some(false),
                _ => self.dawdle(100, 300).await,
            }
        }
        None
    }

    async fn freeze(&self, to: ClusterId, at: At) {
        let (epoch, freeze) = (self.rank().epoch, Freeze { to, allow_behind: at == At::Metadata });
        if self.order(self.primary(), HandoverCall::Freeze { epoch, freeze, dry_run: false }).await == Some(true) {
            self.note("freeze");
        }
    }

    async fn rest(&self) -> Result<(), String> {
        self.scripted.locked().clear();
        self.has_workers.send_replace(false);
        resting::settle(&self.common).await
    }

    async fn await_takeover(&self) -> Result<(), String> {
        let before = self.rank();
        let has_begun = async || (self.rank().failovers > before.failovers).then_some(()).ok_or_else(String::new);
        within(self, TAKEOVER_US, "a cluster takes over", has_begun).await
    }

    async fn check_unopposed(&self) -> Result<(), String> {
        for &cluster in self.script.regions {
            if self.standing(cluster.into()).await.is_some_and(|standing| !standing.promised.allows(self.rank().failovers)) {
                return Err(format!("liveness: cluster {cluster} has voted against a primary that works"));
            }
        }
        Ok(())
    }

    async fn promote_rival(&self, to: ClusterId, at: At) {
        if let Some(standing) = self.standing(to.into()).await {
            self.promote(to, at, standing.newest.rank()).await;
        }
    }

    async fn promote(&self, to: ClusterId, at: At, above: Rank) {
        let promotion = (above.failovers + 1, to);
        // An earlier order may still be carried out, and the checks must know at which point.
        if *self.record().promotions.entry(promotion).or_insert(at) != at {
            return;
        }
        match self.order(to.into(), HandoverCall::ForcePromote(Failover { at, above })).await {
            Some(true) => self.note(if at == At::Data { "failover at data" } else { "failover at metadata" }),
            Some(false) => {
                self.note("failover refused");
                self.record().promotions.remove(&promotion);
            }
            None => {}
        }
    }

    pub async fn fail_back(&self) -> Result<(), String> {
        for cluster in self.script.regions.iter().copied().filter(|cluster| *cluster != self.primary().cluster) {
            done(self.hand_over(cluster.into(), HandoverCall::Rejoin).await)?;
        }
        Ok(())
    }

    async fn revert(&self, group: Group, ms: u64) -> Result<(), String> {
        let places = self.common.net.places(group);
        let copies: Vec<_> = places.iter().map(|at| nodes::copy_disk(&self.common, *at)).collect();
        self.dawdle(ms, ms).await;
        for (at, copy) in places.into_iter().zip(copies) {
            self.kill(at)?;
            self.common.oracle.storages()[at] = copy?;
        }
        self.truth().forget_head(group);
        let (rank, mut record) = (self.rank(), self.record());
        (record.has_lost_logs, record.reverted) = (true, Some(group.zone));
        record.promotions.insert((rank.failovers + 1, group.cluster), At::Metadata);
        Ok(())
    }

    async fn check_halted(&self) -> Result<(), String> {
        self.standing(self.primary()).await.filter(|standing| standing.halted).map(drop).ok_or_else(String::new)
    }

    /// Lets one node of each of these zones fall behind, loses the others for good, and recovers from those survivors.
    async fn recover(&self, cluster: ClusterId, zones: &[u16]) -> Result<(), String> {
        let (net, generation) = (&self.common.net, self.rank().failovers / GENERATION_EPOCHS + 1);
        let survivors: Vec<usize> =
            zones.iter().filter_map(|zone| net.dice.pick(&net.places(Group { cluster, zone: ZoneId(*zone) }))).collect();
        for survivor in &survivors {
            net.isolate(*survivor, true);
            self.dawdle(0, 700).await;
        }
        self.record().has_lost_logs = true;
        self.record().promotions.insert((generation * GENERATION_EPOCHS, cluster), At::Metadata);
        for &survivor in &survivors {
            for lost in net.places(net.group(survivor)).into_iter().filter(|at| *at != survivor) {
                self.kill(lost)?;
                self.common.oracle.storages()[lost].place = Place::Lost;
            }
            self.truth().forget_head(net.group(survivor));
            net.isolate(survivor, false);
        }
        self.dawdle(500, 1500).await;
        let recover = async || {
            let mut all = Ok(());
            for life in survivors.iter().filter_map(|at| net.life(*at)) {
                all = all.and(done(Some(life.node.admin(AdminCall::Recover { generation }).await)));
            }
            all
        };
        until(self, "the zones are recovered", recover).await
    }
}
