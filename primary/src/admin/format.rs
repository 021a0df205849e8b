//! Answers the calls that make a volume known to a cluster.

use super::{Admin, Failure, accepted};
use crate::machine::local;
use crate::machine::proposal::Proposal;
use farshore_types::{ClusterId, Control, Keyring, LogIndex, Setting, SharedBody, VolumeRecord};
use farshore_wire::admin::AdminAnswer;

impl Admin<'_> {
    /// Creates the volume with its first entries: the start of epoch 1, its version, its keyring, then the volume's record.
    pub(super) async fn format(&self, volume: VolumeRecord, keyring: Option<Keyring>) -> Result<AdminAnswer, Failure> {
        check_volume(&volume, &self.config.volume, self.config.cluster)?;
        let header = self.state.header()?;
        if let Some(existing) = self.state.read(farshore_meta::volume)? {
            return same_volume(&existing, &volume);
        }
        if volume.encrypted != keyring.is_some() {
            return Err(Failure::Message("an encrypted volume needs a keyring, and no other volume has one".to_owned()));
        }
        if header.index == LogIndex(0) {
            self.shared_log.start_epoch().await?;
        }
        self.begin_at_newest_version().await?;
        self.check_trash_days(volume.trash_days)?;
        if let Some(keyring) = keyring {
            accepted(self.shared_log.propose(SharedBody::Control(Control::Set(Setting::Keyring(keyring)))).await?)?;
        }
        let formatted = self.shared_log.propose(SharedBody::Control(Control::Format(volume))).await?;
        accepted(formatted)
    }

    pub(super) async fn follow(&self, volume: VolumeRecord) -> Result<AdminAnswer, Failure> {
        check_volume(&volume, &self.config.volume, self.config.cluster)?;
        if let Some(existing) = self.state.read(local::home_volume)? {
            return same_volume(&existing, &volume);
        }
        accepted(self.consensus.propose(&Proposal::Home { volume }).await?)
    }
}

fn same_volume(existing: &VolumeRecord, asked: &VolumeRecord) -> Result<AdminAnswer, Failure> {
    if existing.uuid == asked.uuid {
        return Ok(AdminAnswer::Done);
    }
    let message = format!(
        "volume `{}` exists already with uuid {}, not {}: this directory belongs to another volume of the same name",
        existing.name, existing.uuid, asked.uuid
    );
    Err(Failure::Message(message))
}

/// Refuses settings that this version does not support, instead of ignoring them.
fn check_volume(volume: &VolumeRecord, name: &str, cluster: ClusterId) -> Result<(), Failure> {
    let refuse = |message: String| Err(Failure::Message(message));
    if volume.name != name {
        return refuse(format!("this node serves volume `{name}`, not `{}`", volume.name));
    }
    if volume.region_of(cluster).is_none() {
        return refuse(format!("volume `{name}` has no region whose cluster is {cluster}"));
    }
    let sizes = farshore_types::MIN_BLOCK_SIZE..=farshore_types::MAX_BLOCK_SIZE;
    if !volume.block_size.is_power_of_two() || !sizes.contains(&volume.block_size) {
        return refuse(format!("block_size: a power of two from 64 KiB to 16 MiB, not {}", volume.block_size));
    }
    Ok(())
}
