//! The steps for each kind of change.

use super::*;
use crate::deployment::{DATA_REGION, DEFAULT_TOPOLOGY};
use farshore_types::{LogIndex, Uuid};

const MIRROR: &str = "
[region.ap-south]
nodes = [{ name = \"aps-a\", listen = \"127.0.0.1:7461\" }]
bucket = { url = \"embedded://ap-south\", listen = \"127.0.0.1:7471\" }
";

fn parse(edits: &[(&str, &str)], more: &str) -> Topology {
    let text = edits.iter().fold(DEFAULT_TOPOLOGY.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replace(old, new)
    });
    Topology::parse(&(text + more), "t").unwrap()
}

fn record(topology: &Topology) -> VolumeRecord {
    topology.record("demo", Uuid([1; 16]), |_| Uuid([2; 16])).unwrap()
}

fn steps(topology: &Topology, volume: &VolumeRecord, primary: &str, declared: &Topology) -> Result<Vec<Step>, Error> {
    super::steps(Present { topology, volume, primary, unfounded: &[], retired: &[], lost: &[] }, declared)
}

/// The steps from one topology to another, as sentences.
fn between(running: &Topology, declared: &Topology) -> Result<Vec<String>, Error> {
    let steps = steps(running, &record(running), "us-east", declared)?;
    Ok(steps.iter().map(|step| step.to_string().split(':').next().unwrap().to_owned()).collect())
}

#[test]
fn each_difference_has_its_steps_and_none_has_none() {
    let (plain, data) = (parse(&[], ""), parse(&[], DATA_REGION));
    const CONSOLE: &str = "restart the console, which reads the topology when it starts";
    let from_one = DATA_REGION.replace("\"us-east\", ", "");
    let table: [(&Topology, Topology, &[&str]); 9] = [
        (&plain, parse(&[("# Two regions", "# 2 regions")], ""), &[]),
        (
            &plain,
            parse(
                &[
                    ("initial_primary = \"us-east\"", "initial_primary = \"eu-west\""),
                    ("mirrors = { eu-west", "mirrors = { us-east"),
                ],
                "",
            ),
            &[CONSOLE],
        ),
        (&plain, parse(&[("[console]", "[console]\nanonymous_api = true")], ""), &[CONSOLE]),
        (&plain, data.clone(), &["add region gcp-us", CONSOLE]),
        (
            &data,
            plain.clone(),
            &["remove region gcp-us, once nobody writes there and all its blocks are elsewhere; its objects stay", CONSOLE],
        ),
        (&data, parse(&[], &from_one), &["clients of eu-west copy to gcp-us", CONSOLE]),
        (&plain, parse(&[("rpo_data = \"10s\"", "rpo_data = \"20s\"")], ""), &[CONSOLE]),
        (&plain, parse(&[("every = \"7d\"", "every = \"1d\"")], ""), &["restart the nodes one after another, for", CONSOLE]),
        (&plain, parse(&[("127.0.0.1:7441", "127.0.0.1:7449")], ""), &["replace the bucket of eu-west", CONSOLE]),
    ];
    for (running, declared, expected) in table {
        assert_eq!(between(running, &declared).unwrap(), expected);
    }
    let mirror = parse(&[("mirrors = {", "mirrors = { ap-south = {},")], MIRROR);
    assert_eq!(between(&plain, &mirror).unwrap()[0], "add mirror ap-south");
    let (b, d) = ("\"use-b\", listen = \"127.0.0.1:7412\"", "\"use-d\", listen = \"127.0.0.1:7414\"");
    assert_eq!(
        between(&plain, &parse(&[(b, d)], "")).unwrap()[..2],
        ["add node use-d to us-east", "remove node use-b from us-east"]
    );
}

#[test]
fn a_mirror_leaves_in_two_steps_and_one_that_was_half_added_is_finished() {
    let (plain, mirror) = (parse(&[], ""), parse(&[("mirrors = {", "mirrors = { ap-south = {},")], MIRROR));
    let (volume, region) = (record(&mirror), || "ap-south".to_owned());
    let leaves = [Step::RemoveCluster { region: region() }, Step::RemoveRegion { region: region() }, Step::RestartConsole];
    assert_eq!(steps(&mirror, &volume, "us-east", &plain).unwrap(), leaves);
    assert!(steps(&mirror, &volume, "ap-south", &plain).unwrap_err().what.contains("is the primary"));
    let half = Present { topology: &plain, volume: &volume, primary: "us-east", unfounded: &[region()], retired: &[], lost: &[] };
    assert_eq!(super::steps(half, &mirror).unwrap(), [Step::AddCluster { region: region() }, Step::RestartConsole]);
    assert_eq!(steps(&plain, &volume, "us-east", &mirror).unwrap(), [Step::RestartConsole]);
}

#[test]
fn a_bucket_changes_its_options_in_place_and_its_region_only_after_a_removal() {
    let limited = parse(&[(":7441\"", ":7441\", limits = { in_flight = 8 }")], "");
    assert_eq!(between(&parse(&[], ""), &limited).unwrap()[0], "change the options of the bucket of eu-west");
    let data = DATA_REGION.replace("embedded://gcp-us\", listen = \"127.0.0.1:7451", "file:///new");
    let inherited = parse(&[("embedded://us-east\", listen = \"127.0.0.1:7421", "file:///new")], "");
    let steps = between(&parse(&[], &data), &inherited).unwrap();
    assert!(steps[0].starts_with("remove region gcp-us") && steps[1] == "replace the bucket of us-east", "{steps:?}");
}

#[test]
fn a_backup_moves_after_its_bucket_and_before_the_nodes_restart_unless_the_old_bucket_is_lost() {
    const BACKUP: &str = "backup = { every = \"1h\", keep = \"1d\", to = [\"us-east\"] }\n";
    let before = parse(&[], BACKUP);
    let after = parse(&[("embedded://us-east\", listen = \"127.0.0.1:7421", "file:///new")], BACKUP);
    let expected = ["replace the bucket of us-east", "move the backup of us-east", "restart the nodes one after another, for"];
    assert_eq!(between(&before, &after).unwrap()[..3], expected);
    let (volume, lost) = (record(&before), ["us-east".to_owned()]);
    let lost = Present { topology: &before, volume: &volume, primary: "us-east", unfounded: &[], retired: &[], lost: &lost };
    assert_eq!(backup_moves(lost, &after), []);
}

#[test]
fn what_cannot_change_while_the_world_runs_is_refused_with_a_way_out() {
    let plain = parse(&[], "");
    let lease = parse(&[("[raft]", "[clients]\nsession_lease = \"30s\"\n\n[raft]")], "");
    let blocks = parse(&[("full_sync =", "block_size = \"1MiB\"\nfull_sync =")], "");
    for (declared, says) in [(lease, "session_lease"), (blocks, "block_size")] {
        let error = between(&plain, &declared).unwrap_err();
        assert!(error.what.contains(says) && !error.fix.is_empty(), "{error}");
    }
    let mut leaving = record(&parse(&[], DATA_REGION));
    leaving.regions[2].state = RegionState::Leaving { since: LogIndex(9) };
    let error = steps(&plain, &leaving, "us-east", &parse(&[], DATA_REGION)).unwrap_err();
    assert!(error.what.contains("gcp-us is being removed"), "{error}");
    assert_eq!(steps(&plain, &leaving, "us-east", &plain).unwrap().len(), 2, "a removal that was interrupted goes on");
    let error = steps(&plain, &record(&plain), "eu-west", &parse(&[], "")).map(drop);
    assert_eq!(error, Ok(()), "law 23: the primary has moved, and stays where it is");
}

#[test]
fn fencing_changes_by_a_restart_and_the_voters_only_without_a_witness() {
    const WITNESS: &str = "fencing = \"witness\"\nwitness = { url = \"file:///third\" }\n";
    let (plain, witness) = (parse(&[], ""), parse(&[], WITNESS));
    let automatic = parse(&[], &format!("{WITNESS}automatic_failover = \"on\""));
    for (running, declared) in [(&plain, &witness), (&witness, &plain), (&witness, &automatic)] {
        let steps = steps(running, &record(running), "us-east", declared).unwrap();
        assert_eq!(steps[0], Step::RestartNodes { settings: vec!["fencing".into()] });
    }
    let three = parse(&[("mirrors = {", "mirrors = { ap-south = {},")], &format!("{WITNESS}{MIRROR}"));
    let moved = parse(&[], &WITNESS.replace("third", "fourth"));
    for (running, declared) in [(&witness, &three), (&plain, &three), (&three, &plain), (&witness, &moved)] {
        assert!(between(running, declared).unwrap_err().what.contains("the voters are fixed"));
    }
    assert_eq!(between(&witness, &parse(&[], &format!("{WITNESS}{DATA_REGION}"))).unwrap()[0], "add region gcp-us");
    assert!(steps(&witness, &record(&witness), "eu-west", &witness).unwrap().is_empty(), "a handover is no difference");
}

#[test]
fn a_node_at_another_address_moves() {
    let steps = between(&parse(&[], ""), &parse(&[("127.0.0.1:7412", "127.0.0.1:7414")], "")).unwrap();
    assert_eq!(steps[0], "move node use-b of us-east to 127.0.0.1");
}
