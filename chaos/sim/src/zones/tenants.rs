//! The programs that work under two tight quotas, and the operator who sets those (law 43). [`super::census`] judges them.

use super::census::Census;
use super::programs::{Program, Run, ino_of, zone_of};
use crate::net::Group;
use crate::nodes::US;
use crate::scripted::until;
use crate::scripted::world::{World, ZONES};
use farshore_types::quota::{QuotaChange, QuotaTarget, SPACE_UNIT};
use farshore_types::zone::{Inherited, MeetingKind, PartOp, ZoneId};
use farshore_types::{ErrorKind, ExtendedOp, Grant, Ino, NewNode, NodeKind, Op, Query, QueryReply, RenameMode, Token, TokenId};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;

/// The owner who has a quota. It is also the group of everything in the site.
pub const USER: u32 = 7;
/// The most inodes below [`Site::tree`], and of [`USER`]. The latter's quota limits their space.
pub const TREE_LIMIT: usize = 28;
pub const USER_LIMIT: usize = 14;
/// The name of the directories that come and go.
const PLACED: &[u8] = b"placed";
/// Of a thousand steps on their junctions, so many end their client.
const DEATHS_PERMILLE: u64 = 40;

/// The directories `/root/tree/parts[0]/inner/parts[1]/parts[2]`. Each part lies in the next zone, so the last is in that of `tree` again.
#[derive(Clone, Copy, Debug)]
pub struct Site {
    pub root: Ino,
    /// It gets a tight quota.
    pub tree: Ino,
    /// It has a token or a wide quota from time to time.
    pub inner: Ino,
    parts: [Ino; 3],
}

impl Site {
    /// Makes a site whose root lies in this zone.
    pub async fn make(world: &Arc<World>, zone: u16) -> Option<Site> {
        let (mut run, mut parent, mut made) = (Run::new(world, Program::Placer, US), Ino::ROOT, [Ino::ROOT; 6]);
        run.look_up(Ino::ROOT, b"site").await?;
        for (directory, further) in made.iter_mut().zip([0, 0, 1, 1, 2, 3]) {
            parent = run.make_directory(ZoneId((zone + further) % 3), (parent, b"site"), (0, USER), 0).await??;
            *directory = parent;
        }
        drop(SimRuntime::spawn(run.session.close()));
        let [root, tree, first, inner, second, third] = made;
        Some(Site { root, tree, inner, parts: [first, second, third] })
    }

    /// A move takes all below a directory along, so the deepest come twice and keep the site spread.
    pub fn movable(&self) -> Vec<Ino> {
        [&[self.tree, self.inner][..], &self.parts, &self.parts[1..]].concat()
    }

    /// Those in which files count for the tree.
    fn directories(&self) -> impl Iterator<Item = Ino> {
        self.parts.into_iter().chain([self.tree])
    }
}

/// `Some(None)` if a quota has refused the change, and `None` after any other error.
fn unless_full<T>(result: Result<T, ErrorKind>) -> Option<Option<T>> {
    result.map_or_else(|error| (error == ErrorKind::QuotaExceeded).then_some(None), |reply| Some(Some(reply)))
}

/// The tenants.
impl Run {
    /// A session must call zone 0 first.
    async fn site(&mut self) -> Option<Site> {
        self.home(ZoneId::FIRST).await?;
        self.world.site.get().copied()
    }

    async fn directory_in(&mut self, zone: ZoneId) -> Option<Ino> {
        let directories = Vec::from_iter(self.site().await?.directories().filter(|ino| zone_of(*ino) == zone));
        self.world.common.dice.pick(&directories)
    }

    fn any_owner(&self) -> u32 {
        if self.world.common.dice.chance(250) { USER } else { 0 }
    }

    /// Returns whether there was room.
    async fn add_file(&mut self, parent: Ino, uid: u32) -> Option<bool> {
        let make = Op::Make { parent, name: self.new_name(), node: NewNode::File, mode: 0o644, uid, gid: USER };
        unless_full(self.session.change_at(parent, make.into()).await?.result).map(|made| made.is_some())
    }

    /// Another program may remove the same files first.
    pub(super) async fn remove_files(&mut self, parent: Ino, kept: usize, most: usize) -> Option<()> {
        let listing = self.session.query_at(parent, Query::ReadDir { ino: parent, after: None, limit: 256 }).await?;
        let Ok(QueryReply::Entries { entries, .. }) = listing.result else { return None };
        for entry in entries.into_iter().filter(|entry| entry.attr.kind == NodeKind::File).skip(kept).take(most) {
            self.session.change_at(parent, Op::Unlink { parent, name: entry.name }.into()).await?;
        }
        Some(())
    }

    /// `Some(None)` if there is no room.
    pub(super) async fn make_directory(
        &mut self,
        zone: ZoneId,
        (parent, name): (Ino, &[u8]),
        (uid, gid): (u32, u32),
        deaths: u64,
    ) -> Option<Option<Ino>> {
        let (name, mode, above) = (name.to_vec(), 0o755, self.session.zone_of(parent));
        if zone == above {
            let make = Op::Make { parent, name, node: NewNode::Directory, mode, uid, gid };
            return self.change(parent, make.into()).await.map(ino_of);
        }
        let make = ExtendedOp::Part(PartOp::MakeTop { above, inherited: Inherited::default(), mode, uid, gid });
        let Some(top) = unless_full(self.session.change(zone, make.into()).await?.result)?.and_then(ino_of) else {
            return Some(None);
        };
        let attach = PartOp::Attach { parent, name, top, zone, uid };
        let has_junction = unless_full(self.try_step(above, attach, deaths).await?)?.is_some();
        self.step(zone, PartOp::Release { top, has_junction }, deaths).await?;
        Some(has_junction.then_some(top))
    }

    pub(super) async fn use_room(&mut self, zone: ZoneId) -> Option<()> {
        let (world, parent) = (self.world.clone(), self.directory_in(zone).await?);
        world.dawdle(0, 400).await;
        if world.common.dice.chance(850) {
            if self.add_file(parent, self.any_owner()).await? {
                return Some(());
            }
            world.note("quota full");
        }
        self.remove_files(parent, 0, world.common.dice.between(1, 2) as usize).await
    }

    /// Takes over what an earlier session has left in the same place.
    pub(super) async fn place(&mut self) -> Option<()> {
        let (world, site) = (self.world.clone(), self.site().await?);
        let (mut parent, outside) = world.common.dice.pick(&[(site.tree, site.root), (site.inner, site.parts[0])])?;
        let zone = ZoneId((self.session.zone_of(parent).0 + world.common.dice.between(1, 2) as u16) % 3);
        world.dawdle(0, 300).await;
        self.remove_placed(outside).await?;
        self.remove_placed(parent).await?;
        let Some(top) = self.make_directory(zone, (parent, PLACED), (self.any_owner(), USER), DEATHS_PERMILLE).await? else {
            return Some(());
        };
        self.add_file(top, self.any_owner()).await?;
        let (name, new_name) = (PLACED.to_vec(), PLACED.to_vec());
        let rename = Op::Rename { parent, name, new_parent: outside, new_name, mode: RenameMode::NoReplace };
        let mut renamed = self.session.change_both([parent, outside], MeetingKind::Anywhere, rename.clone()).await?;
        if renamed == Err(ErrorKind::Unsupported) && world.land.get().is_some() {
            renamed = self.session.change_both([parent, outside], MeetingKind::WithTrees(top, None), rename).await?;
            renamed.iter().for_each(|_| world.note("tree renamed past its anchor"));
        }
        match renamed {
            Ok(_) => parent = outside,
            Err(ErrorKind::Unsupported | ErrorKind::Leased) => world.note("junction kept below its anchor"),
            Err(_) => return None,
        }
        world.dawdle(100, 400).await;
        self.remove_placed(parent).await
    }

    async fn remove_placed(&mut self, parent: Ino) -> Option<()> {
        let Some(top) = self.look_up(parent, PLACED).await? else { return Some(()) };
        self.remove_files(top, 0, usize::MAX).await?;
        if self.session.zone_of(top) == self.session.zone_of(parent) {
            return self.change(parent, Op::Rmdir { parent, name: PLACED.to_vec() }.into()).await.map(drop);
        }
        self.remove_part(top, parent, PLACED.to_vec(), DEATHS_PERMILLE).await
    }

    /// Frees room in all zones, and takes all of it in one: first that of the user, and then the rest of the tree's.
    async fn fill(&mut self) -> Option<()> {
        let (world, site) = (self.world.clone(), self.site().await?);
        for directory in site.directories() {
            self.remove_files(directory, 1, usize::MAX).await?;
        }
        let census = || {
            let truth = world.truth();
            Census::of_volume(&ZONES.map(|zone| truth.winner(zone)))
        };
        world.judge(until(&world, "the room is free", async || census().iter().try_for_each(Census::check_settled)).await);
        let parent = self.directory_in(world.common.dice.pick(&ZONES)?).await?;
        for (uid, quotas) in [(USER, 2), (0, 1)] {
            for _ in 0..=TREE_LIMIT {
                if !self.add_file(parent, uid).await? {
                    break;
                }
            }
            let usage = census()?.usage(&site);
            let tightest = usage[..quotas].iter().min_by_key(|it| it.limit as i64 - it.inodes.len() as i64)?;
            let (target, used, limit, zone) =
                (tightest.target, tightest.inodes.len(), tightest.limit, self.session.zone_of(parent));
            if used != limit {
                let check = if used < limit { "room" } else { "quota" };
                world.judge(Err(format!("{check}: zone {zone} has filled {target} to {used} of {limit} inodes")));
            }
        }
        Some(())
    }
}

/// In a world without faults and without other sessions, one program must get exactly the room that is left.
pub async fn check_room(world: &Arc<World>) -> Result<(), String> {
    until(world, "the quotas are exact", async || world.set_quotas().await.ok_or_else(String::new)).await?;
    let mut run = Run::new(world, Program::Placer, world.rank().epoch.cluster);
    run.fill().await.ok_or("room: a request has got neither room nor a refusal")?;
    drop(SimRuntime::spawn(run.session.close()));
    Ok(())
}

/// The operator. `None` means that a call has failed, or has come too early.
impl World {
    async fn command(&self, call: AdminCall) -> Option<()> {
        (self.call(self.rank().epoch.cluster.into(), call).await? == AdminAnswer::Done).then_some(())
    }

    async fn confirm(&self, group: Group, call: AdminCall) -> Option<()> {
        matches!(self.succeeded(group, call).await?, AdminAnswer::Whether { is_done: true }).then_some(())
    }

    /// Makes the calls of `farshore quota set`, unless the newest history has exact quotas or is about to.
    async fn set_quotas(&self) -> Option<()> {
        let (rank, directory) = (self.rank(), self.site.get()?.tree);
        let is_inherited = self.truth().winner(ZoneId::FIRST).has_exact_quotas(&self.record());
        if is_inherited || self.record().exact.contains_key(&rank) {
            return Some(());
        }
        for change in [
            QuotaChange::Set { target: QuotaTarget::Directory(directory), bytes: None, inodes: Some(TREE_LIMIT as u64) },
            QuotaChange::Set { target: QuotaTarget::User(USER), bytes: Some(USER_LIMIT as u64 * SPACE_UNIT), inodes: None },
        ] {
            self.command(AdminCall::Quota { change }).await?;
        }
        let groups = ZONES.map(|zone| Group { cluster: rank.epoch.cluster, zone });
        for group in groups {
            self.confirm(group, AdminCall::Announced { directory }).await?;
        }
        for group in groups {
            matches!(self.call(group, AdminCall::Quotas).await?, AdminAnswer::Quotas(list) if !list.is_counting).then_some(())?;
        }
        for group in groups.repeat(2) {
            self.confirm(group, AdminCall::Tally).await?;
        }
        let index = Some(self.truth().winner(ZoneId::FIRST)).filter(|end| end.facts().rank == rank)?.index;
        self.say(format!("the quotas are exact at {}/{index}", rank.epoch));
        self.record().exact.insert(rank, index);
        Some(())
    }

    pub(super) async fn manage_site(&self) -> Option<()> {
        let (root, id) = (self.site.get()?.inner, TokenId([43; 8]));
        let (target, grant) =
            (QuotaTarget::Directory(root), Grant { root, background_jobs: false, is_operator: false, ..Grant::ALL });
        let token =
            Token { id, hash: [43; 32], name: String::new(), grant, subdir: "/inner".into(), from: vec![], expires: None };
        let change = QuotaChange::Set { target, bytes: None, inodes: Some(1000) };
        self.dawdle(0, 900).await;
        self.set_quotas().await?;
        self.command(self.common.dice.pick(&[AdminCall::TokenAdd { token }, AdminCall::Quota { change }])?).await?;
        self.dawdle(0, 900).await;
        self.command(AdminCall::TokenRevoke { id }).await?;
        self.command(AdminCall::Quota { change: QuotaChange::Delete { target } }).await
    }
}
