//! Answers the calls that raise a volume's version (law 4).

use super::{Admin, Failure, accepted};
use crate::replicate::observe::{MirrorStatus, SILENT_US};
use farshore_types::{Control, LocalTime, MACHINE_VERSION, PREVIOUS_VERSION, Role, SharedBody};
use farshore_wire::admin::AdminAnswer;

impl Admin<'_> {
    /// Gives a volume that is about to be formatted the newest version that its nodes know. A node that does not answer is taken to have
    /// this node's program.
    pub(super) async fn begin_at_newest_version(&self) -> Result<(), Failure> {
        let known = self.peers.ask_versions().await.into_iter().filter_map(|(_, version)| version);
        let version = known.fold(self.config.machine.min(MACHINE_VERSION), u32::min).max(PREVIOUS_VERSION);
        if version > self.state.header()?.version {
            accepted(self.shared_log.propose(SharedBody::Control(Control::Version(version))).await?)?;
        }
        Ok(())
    }

    pub(super) async fn upgrade(&self, to: u32) -> Result<AdminAnswer, Failure> {
        self.check_primary()?;
        let volume = self.volume()?;
        if to <= self.state.header()?.version {
            return Ok(AdminAnswer::Done);
        }
        // The members are asked now, because one may have gone back to its old program since the last round of queries.
        let mut members = self.peers.ask_versions().await;
        members.push((self.config.name.clone(), Some(self.config.machine)));
        let (now, roster) = (self.host.boot_us(), self.state.read(crate::machine::role::roster)?);
        let mirrors = roster.into_iter().filter(|cluster| *cluster != self.config.cluster).map(|cluster| {
            let region = volume.region_of(cluster).map_or_else(|| cluster.to_string(), |region| region.name.clone());
            (format!("the cluster of {region}"), announced(self.observations.mirrors().get(&cluster), now))
        });
        let obstacles: Vec<String> =
            members.into_iter().chain(mirrors).filter_map(|(who, known)| obstacle(&who, known, to)).collect();
        if !obstacles.is_empty() {
            return Err(Failure::NotYet(obstacles.join("; ")));
        }
        tracing::info!(version = to, "every node knows this version: the volume is raised to it");
        accepted(self.shared_log.propose(SharedBody::Control(Control::Version(to))).await?)
    }

    fn check_primary(&self) -> Result<(), Failure> {
        match self.state.role()? {
            Role::Primary => Ok(()),
            role => Err(Failure::Message(format!(
                "only the primary upgrades a volume, and this cluster is {role}; see `farshore status`"
            ))),
        }
    }
}

/// The version that all nodes of a mirror know, by its last report; `None` if that report is old or lacks a node.
fn announced(mirror: Option<&MirrorStatus>, now: LocalTime) -> Option<u32> {
    let is_fresh = |seen: &&MirrorStatus| seen.connected && now.saturating_sub(seen.heard_us) <= SILENT_US;
    mirror.filter(is_fresh).map(|seen| seen.machine).filter(|version| *version > 0)
}

/// Why a node or a mirror that knows the version `known` keeps the volume below `to`.
fn obstacle(who: &str, known: Option<u32>, to: u32) -> Option<String> {
    match known {
        None => Some(format!("{who} has not said which version it knows")),
        Some(known) => (known < to).then(|| format!("{who} knows only version {known}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{ClusterId, LogIndex};
    use farshore_wire::admin::AdminCall;

    fn mirror(machine: u32, heard_us: LocalTime, connected: bool) -> MirrorStatus {
        let (applied, floor, (lineage, figures)) = (LogIndex(0), LogIndex(0), Default::default());
        MirrorStatus { applied, floor, lineage, figures, catch_up: None, machine, heard_us, connected }
    }

    #[test]
    fn law_4_only_a_fresh_report_of_all_nodes_counts_for_a_mirror() {
        let now = 10 * SILENT_US;
        assert_eq!(announced(Some(&mirror(2, now - SILENT_US, true)), now), Some(2));
        for unsure in [mirror(2, now - SILENT_US - 1, true), mirror(2, now, false), mirror(0, now, true)] {
            assert_eq!(announced(Some(&unsure), now), None, "{unsure:?}");
        }
    }

    #[tokio::test]
    async fn law_4_a_new_volume_has_the_newest_version_and_every_obstacle_to_a_later_one_is_named() {
        let (node, consensus) = fake::node(0);
        assert_eq!(node.admin(AdminCall::Format { volume: fake::volume() }).await, AdminAnswer::Done);
        assert_eq!(node.state.header().map(|header| header.version), Ok(MACHINE_VERSION));
        assert_eq!(node.admin(AdminCall::Upgrade { to: MACHINE_VERSION }).await, AdminAnswer::Done);
        assert_eq!(node.admin(AdminCall::RosterAdd { cluster: 1 }).await, AdminAnswer::Done);
        *consensus.members.lock().unwrap() = vec![fake::voter(1), fake::voter(2)];
        node.observations.mirrors().insert(ClusterId(1), mirror(1, LocalTime::MAX, true));
        let AdminAnswer::NotYet { message } = node.admin(AdminCall::Upgrade { to: MACHINE_VERSION + 1 }).await else { panic!() };
        let expected = [
            format!("{} has not said which version it knows", fake::voter(2).name),
            format!("{} knows only version {MACHINE_VERSION}", node.config.name),
            format!("the cluster of {} knows only version 1", fake::volume().regions[1].name),
        ];
        assert_eq!(message, expected.join("; "));
        assert_eq!(node.state.header().map(|header| header.version), Ok(MACHINE_VERSION));
    }
}
