//! The mounts of a world: their history, the steps that concern them, and their end.

use super::journal::Journal;
use super::mount::Mount;
use super::script::{Client, Role};
use super::{reader, scenes, writer};
use crate::nodes::SESSION_LEASE;
use crate::scripted::script::MountStep;
use crate::scripted::until;
use crate::scripted::world::World;
use crate::trace::now_us;
use farshore_client::internal::streams::{Consistency, Source};
use farshore_history::mounts::{Checked, History};
use farshore_types::{ClusterId, Locked};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::{Arc, Mutex, MutexGuard};

/// The number of files that a mount holds open at a time.
const HOLDERS: usize = 3;
/// So many of each writer's last changes are read at the end.
const LAST_CHANGES: usize = 6;
/// Open files must survive a silence of so many microseconds. That leaves half of a session lease for elections and reconnections.
const SURVIVED_US: u64 = SESSION_LEASE.as_micros() as u64 / 2;
/// After a longer silence, the microseconds until every client and mirror has connected again.
const RECOVERY_US: u64 = 3_000_000;

#[derive(Default)]
struct Silence {
    /// Since when a fault may have silenced a mount or a cluster.
    since_us: Option<u64>,
    /// The end of the last one that was too long.
    recovered_us: u64,
}

impl Silence {
    fn is_too_long(&self) -> bool {
        self.since_us.is_some_and(|since_us| now_us() > since_us + SURVIVED_US)
    }
}

#[derive(Default)]
pub struct Mounts {
    /// By their numbers, also the dead ones.
    all: Mutex<Vec<Arc<Mount>>>,
    /// Those that start again when the faults end.
    killed: Mutex<Vec<Client>>,
    history: Mutex<History>,
    /// The journals that are not closed, also those of dead mounts.
    journals: Mutex<Vec<Arc<Journal>>>,
    silence: Mutex<Silence>,
}

impl Mounts {
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.locked()
    }

    pub(super) fn journals(&self) -> MutexGuard<'_, Vec<Arc<Journal>>> {
        self.journals.locked()
    }

    pub(super) fn alive(&self) -> Vec<Arc<Mount>> {
        self.all.locked().iter().filter(|mount| mount.is_alive()).cloned().collect()
    }

    pub(super) fn client_of(&self, mount: u32) -> Client {
        self.all.locked()[mount as usize].client
    }

    pub fn fall_silent(&self) {
        self.silence.locked().since_us.get_or_insert(now_us());
    }

    /// Whether a file that was opened at this time may be lost, because a fault has outlasted what a cluster waits for.
    pub(super) fn may_have_lost(&self, opened_us: u64) -> bool {
        let silence = self.silence.locked();
        silence.is_too_long() || opened_us <= silence.recovered_us
    }

    /// Whether a mount has done its kind of work since then.
    fn has_worked(&self, mount: &Mount, since_us: u64) -> bool {
        let history = self.history();
        let own = history.writers.iter().filter(|writer| writer.mount == mount.number);
        let has_written = own.flat_map(|writer| &writer.changes).any(|change| change.began > since_us && change.closed.is_some());
        let has_read = history.reads.iter().any(|read| read.mount == Some(mount.number) && read.began > since_us);
        match mount.client.role {
            Role::Writer => has_written && has_read,
            Role::WriteBack => has_written,
            Role::Reader | Role::Rereader => has_read,
            Role::Probe => true,
        }
    }

    /// Fails with the name of a living mount that has this fault.
    fn none(&self, has_fault: impl Fn(&Mount) -> bool) -> Result<(), String> {
        self.alive().iter().find(|mount| has_fault(mount)).map_or(Ok(()), |mount| Err(format!("mount-{}", mount.number)))
    }
}

impl World {
    /// The checker names a history by its count of failovers, so it cannot judge the reads in those of rival failovers.
    pub fn check_mounts(&self) -> Result<Checked, String> {
        drop(self.truth());
        let (mut history, record) = (self.mounts.history(), self.record());
        history.reads.retain(|read| !record.has_rivals(read.failovers));
        history.check().map_err(|violation| violation.to_string())
    }

    /// Starts a mount and its programs.
    pub fn mount(self: &Arc<Self>, client: Client) {
        let number = self.mounts.all.locked().len() as u32;
        let mount = Mount::start(&self.common, number, client);
        self.mounts.all.locked().push(mount.clone());
        if matches!(client.role, Role::Writer | Role::WriteBack) {
            drop(SimRuntime::spawn(writer::run(self.clone(), mount.clone())));
        }
        if client.role == Role::WriteBack {
            Journal::adopt_all(self, &mount);
            return;
        }
        if client.role == Role::Rereader {
            drop(SimRuntime::spawn(reader::reread(self.clone(), mount.clone())));
        }
        if self.script.browses {
            drop(SimRuntime::spawn(reader::browse(self.clone(), mount.clone())));
        }
        if self.script.holds && client.role != Role::Probe {
            for _ in 0..HOLDERS {
                drop(SimRuntime::spawn(reader::hold_files(self.clone(), mount.clone())));
            }
        }
    }

    pub async fn take_for_mounts(self: &Arc<Self>, step: MountStep) -> Result<(), String> {
        let mounts = self.mounts.alive();
        let of_region = |region: ClusterId| mounts.iter().filter(move |mount| mount.client.region == region);
        match step {
            MountStep::Start(client) => self.mount(client),
            MountStep::BreakLines => mounts.iter().for_each(|mount| mount.break_lines(true)),
            MountStep::Pause(region) => of_region(region).for_each(|mount| mount.pause(true)),
            MountStep::CutOffReaders => {
                for mount in mounts.iter().filter(|mount| mount.client.role == Role::Rereader) {
                    mount.session().is_cut_off = true;
                    if self.script.holds {
                        reader::hold_all(self, mount);
                    }
                }
            }
            MountStep::Kill(region) => {
                for mount in of_region(region).filter(|mount| mount.client.role != Role::Probe) {
                    mount.kill();
                    self.mounts.killed.locked().push(mount.client);
                }
            }
            MountStep::Play(scene, region) => scenes::play(self, scene, region).await?,
            MountStep::AwaitReturn => {
                let is_away = |mount: &Mount| mount.client.role != Role::Probe && mount.session().is_on_detour();
                until(self, "all mounts read in their regions again", async || self.mounts.none(is_away)).await?;
            }
        }
        Ok(())
    }

    pub fn heal_mounts(self: &Arc<Self>) {
        for mount in self.mounts.alive() {
            mount.pause(false);
            if std::mem::take(&mut mount.session().is_cut_off) {
                // The connections have lost frames.
                [Source::Primary, Source::Region].into_iter().for_each(|source| mount.session().lose(source));
            }
            mount.break_lines(false);
        }
        self.mounts.killed.locked().drain(..).for_each(|client| self.mount(client));
        let mut silence = self.mounts.silence.locked();
        let recovered_us = if silence.is_too_long() { now_us() + RECOVERY_US } else { silence.recovered_us };
        *silence = Silence { since_us: None, recovered_us };
    }

    /// Waits until every mount of the healed world has read and written again, and what killed mounts have kept back is committed. Then reads
    /// the last changes of all writers, also of those that have ended, and kills the mounts.
    pub async fn finish_mounts(&self, healed_us: u64) -> Result<(), String> {
        let mounts = &self.mounts;
        until(self, "all mounts work again", async || mounts.none(|mount| !mounts.has_worked(mount, healed_us))).await?;
        let are_closed = async || (!mounts.journals().iter().any(|it| it.is_ending())).then_some(()).ok_or_else(String::new);
        until(self, "all old journals are closed", are_closed).await?;
        let is_strict = |client: Client| client.consistency == Consistency::CloseToOpen && client.role != Role::WriteBack;
        let reader = mounts.alive().into_iter().find(|mount| is_strict(mount.client));
        let lasts: Vec<usize> = mounts.history().writers.iter().map(|writer| writer.changes.len()).collect();
        for (writer, last) in lasts.into_iter().enumerate() {
            let reader = reader.as_ref().ok_or("the script has no close-to-open reader")?;
            reader::read_back(self, reader, writer, last, LAST_CHANGES).await;
        }
        mounts.alive().iter().for_each(|mount| mount.kill());
        Ok(())
    }
}
