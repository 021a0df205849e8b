//! Answers the calls that change the volume's regions, or ask for them.

use super::{Admin, Failure, accepted};
use crate::machine::proposal::Proposal;
use farshore_meta::SessionRecord;
use farshore_types::{
    ClusterId, Control, Incarnation, LogIndex, RegionChange, RegionRecord, RegionState, SharedBody, Uuid, VolumeRecord,
};
use farshore_wire::admin::AdminAnswer;

pub(super) fn not_formatted() -> Failure {
    Failure::Message("the volume is not formatted yet".to_owned())
}

pub(super) fn region_named<'a>(volume: &'a VolumeRecord, name: &str) -> Result<&'a RegionRecord, Failure> {
    volume.region(name).ok_or_else(|| {
        let known: Vec<&str> = volume.present().map(|region| region.name.as_str()).collect();
        Failure::Message(format!("the volume has no region `{name}`; it has: {}", known.join(", ")))
    })
}

impl Admin<'_> {
    pub(super) fn volume(&self) -> Result<VolumeRecord, Failure> {
        self.volume_for_clients()?.ok_or_else(not_formatted)
    }

    pub(super) async fn change_region(&self, change: RegionChange) -> Result<AdminAnswer, Failure> {
        if let RegionChange::RetireCluster { cluster } = change
            && let Some(region) = self.volume()?.region_of(cluster).filter(|region| region.has_stale_ledger())
        {
            return Err(Failure::NotYet(format!("an earlier ledger of {} is still being removed", region.name)));
        }
        accepted(self.shared_log.propose(SharedBody::Control(Control::Region(change))).await?)
    }

    /// Commits that this mirror has left the volume. Only then may the primary take the mirror off the roster (law 14).
    pub(super) async fn retire(&self, cluster: ClusterId) -> Result<AdminAnswer, Failure> {
        let (own, role) = (self.config.cluster, self.state.role()?);
        if own != cluster || role.is_primary() {
            return Err(Failure::Message(format!("this is cluster {own} in the role {role}, and not the mirror {cluster}")));
        }
        accepted(self.consensus.propose(&Proposal::Retire).await?)
    }

    /// Gives a region the bucket whose identity object has this uuid.
    pub(super) async fn replace_bucket(&self, region: &str, bucket: Uuid, address: String) -> Result<AdminAnswer, Failure> {
        let volume = self.volume()?;
        let RegionRecord { id: region, incarnation, bucket: present, .. } = *region_named(&volume, region)?;
        if present == bucket {
            return Ok(AdminAnswer::Done);
        }
        let incarnation = Incarnation(incarnation.0 + 1);
        let replace = Control::ReplaceBucket { region, incarnation, bucket, address };
        accepted(self.shared_log.propose(SharedBody::Control(replace)).await?)
    }

    /// Takes the next step to remove a region. The region goes once nobody writes to its bucket and all its blocks are in other buckets.
    pub(super) async fn remove_region(&self, name: &str) -> Result<AdminAnswer, Failure> {
        let Some(region) = self.volume()?.region(name).cloned() else { return Ok(AdminAnswer::Done) };
        if region.state == RegionState::Active {
            self.change_region(RegionChange::Release { region: region.id }).await?;
            return Err(Failure::NotYet(format!("{name} gets no new writers")));
        }
        if let Some(writer) = self.writer_of(&region)? {
            return Err(Failure::NotYet(writer));
        }
        // Damage does not hold a floor back (law 15).
        let damaged = self.state.read(farshore_syncer::counters)?.damaged.blocks;
        if damaged > 0 {
            let mend = "`farshore heal` repairs them, or names their files";
            let damaged = farshore_types::counted(damaged, "damaged block");
            return Err(Failure::NotYet(format!("{name} may have the only good copies of {damaged}; {mend}")));
        }
        let unsure = self.observations.zones.zones_unless(&self.state.header()?, self.host.boot_us(), |zone| !zone.has_damage);
        if let Some(zone) = unsure.first() {
            return Err(Failure::NotYet(format!(
                "zone {zone} is silent or has damaged blocks, which only {name} may have; see `farshore status`"
            )));
        }
        // Reads `since` again, because each writer that left has advanced it.
        let Some(RegionState::Leaving { since }) = self.volume()?.region_by_id(region.id).map(|region| region.state) else {
            return Ok(AdminAnswer::Done);
        };
        let (horizon, lacking) = self.complete_elsewhere(since)?;
        if horizon < since {
            return Err(Failure::NotYet(format!(
                "{lacking} not have every block yet that may be in the bucket of {name} alone; `farshore replication status` lists their files"
            )));
        }
        self.change_region(RegionChange::Remove { region: region.id, horizon }).await
    }

    /// Has the sessions that write to a region's bucket end once they are silent. Says why one of them is still there, if one is.
    fn writer_of(&self, region: &RegionRecord) -> Result<Option<String>, Failure> {
        let mut writers = self.state.read(farshore_meta::sessions)?;
        writers.retain(|session| session.info.bucket.is_some_and(|bucket| bucket.region == region.id));
        writers.iter().for_each(|session| self.registry.needs_end_of(session.id));
        let is_connected = |session: &SessionRecord| self.registry.connection(session.id).is_some();
        Ok(writers.iter().max_by_key(|session| is_connected(session)).map(|session| {
            let (SessionRecord { id, info, .. }, name, lease) = (session, &region.name, self.config.session_lease.as_secs());
            let (host, mount) = (&info.host, &info.mount);
            if is_connected(session) {
                let unless = "its machine has no credentials for another bucket or it was mounted with --bucket";
                format!("{host}:{mount} still writes to the bucket of {name} first. It goes elsewhere by itself, unless {unless}")
            } else {
                let end = format!("Its session ends after {lease} s of silence, or by `farshore session evict {id}`");
                format!("{host}:{mount} has written to the bucket of {name}, and is silent. {end}")
            }
        }))
    }

    /// The highest index whose blocks are all in the bucket of each cluster on the roster (law 14), and the regions that are below `index`.
    fn complete_elsewhere(&self, index: LogIndex) -> Result<(LogIndex, String), Failure> {
        let (lowest, below) = self.state.read(|kv| {
            let (lineage, roster) = (farshore_meta::header(kv)?.lineage, crate::machine::role::roster(kv)?);
            let mut below = vec![];
            for cluster in &roster {
                let is_own = *cluster == self.config.cluster;
                let floor = if is_own {
                    farshore_syncer::floor(kv, &lineage)?
                } else {
                    farshore_syncer::known_floor(kv, *cluster, &lineage)?
                };
                below.extend((floor < index).then_some(*cluster));
            }
            Ok((farshore_syncer::lowest_floor(kv, &lineage, &roster)?, below))
        })?;
        let volume = self.volume()?;
        let names: Vec<&str> = below.iter().filter_map(|of| volume.region_of(*of)).map(|region| region.name.as_str()).collect();
        Ok((lowest, format!("{} {}", names.join(", "), if names.len() == 1 { "does" } else { "do" })))
    }
}
