//! Keeps a bearer token to its own volume. What concerns the whole deployment is open to it only while that has no other volume.

use super::Console;
use crate::actions::{Action, Performer};
use farshore_types::topology::Topology;

/// Refuses an action that a volume's token may not start.
pub(super) fn check(action: &Action, has_one_volume: impl FnOnce() -> bool) -> Result<(), &'static str> {
    if action.is_about_volumes() {
        return Err("a volume's token creates and destroys no volume: use the command line");
    }
    if action.is_about_hosts() {
        return Err("a volume's token invites no host and writes no file on one: use the command line, or the operator's link");
    }
    if action.gives_credentials() {
        return Err(
            "a token's file has the buckets' credentials, which a volume's token cannot get: use the command line, or the operator's link",
        );
    }
    if action.is_about_deployment() && !has_one_volume() {
        return Err("this action concerns all volumes, and a token belongs to one: use the command line, or the operator's link");
    }
    Ok(())
}

impl Console {
    /// Reads the topology anew, because the poller's may be older than a second volume. One that cannot be read counts as several.
    pub(super) fn has_one_volume(&self) -> bool {
        match &self.jobs.performer {
            Performer::Library(operations) => operations.location.running().is_ok_and(|it| it.topology.volumes().len() == 1),
            Performer::Program(_) => has_one_volume(self.poller().observer.topology()),
        }
    }
}

/// An observer may have only one volume's part of the topology, but the text is that of the whole deployment.
fn has_one_volume(part: &Topology) -> bool {
    Topology::parse(&part.text, &part.origin).is_ok_and(|whole| whole.volumes().len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_control::internal::deployment::DEFAULT_TOPOLOGY;

    #[test]
    fn a_second_volume_counts_although_the_observer_has_only_the_first() {
        let two = format!("{DEFAULT_TOPOLOGY}\n[volume.more]\ninitial_primary = \"eu-west\"\n");
        assert!(has_one_volume(&Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap()));
        assert!(!has_one_volume(&Topology::parse(&two, "t").unwrap().only("demo").unwrap()));
    }

    #[test]
    fn a_token_acts_on_the_deployment_only_while_its_volume_is_alone() {
        for (json, alone, beside_others) in [
            (r#"{"action":"resume","region":"r"}"#, true, true),
            (r#"{"action":"switchover","region":"r"}"#, true, true),
            (r#"{"action":"restart"}"#, true, false),
            (r#"{"action":"upgrade"}"#, true, false),
            (r#"{"action":"add_target","region":"r"}"#, true, false),
            (r#"{"action":"remove_target","region":"r"}"#, true, false),
            (r#"{"action":"invite","name":"n","region":"r"}"#, false, false),
            (r#"{"action":"export_losses","directory":"/etc"}"#, false, false),
            (r#"{"action":"add_volume","name":"v","primary":"r"}"#, false, false),
            (r#"{"action":"destroy_volume","name":"v","confirm":"v"}"#, false, false),
        ] {
            let action: Action = serde_json::from_str(json).unwrap();
            assert_eq!([true, false].map(|is_alone| check(&action, || is_alone).is_ok()), [alone, beside_others], "{json}");
        }
    }
}
