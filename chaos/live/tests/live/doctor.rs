//! `farshore doctor` finds what is wrong, and says from where.

use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{LineSpec, World, WorldOptions};

/// The exit code, and the findings of this severity as `from: subject, check`.
fn found(world: &World, region: &str, severity: &str) -> (Option<i32>, Vec<String>) {
    let output = world.cli_in(region, &["doctor", "--json"]);
    let findings = output.json()["findings"].as_array().unwrap().clone();
    assert!(findings.iter().all(|finding| (finding["severity"] == "ok") == (finding["mend"] == "")), "{findings:?}");
    findings.iter().filter(|finding| finding["severity"] != "ok").for_each(|finding| eprintln!("{finding}"));
    let of_severity = findings.iter().filter(|finding| finding["severity"] == severity);
    let said = of_severity.map(|finding| format!("{}: {}, {}", finding["from"], finding["subject"], finding["check"]));
    (output.status.code(), said.map(|line| line.replace('"', "")).collect())
}

#[test]
fn each_region_checks_each_bucket_and_node_and_a_missing_right_or_a_cut_line_is_named() {
    let world = World::start_apart(WorldOptions { nodes: 1, block_size: "64KiB" }, LineSpec::default());
    // The primary has started before its mirror, and asks for it for up to five seconds before it serves. `ls` waits for that.
    world.operate(PRIMARY, "ls demo:/").done();
    let (code, ok) = found(&world, PRIMARY, "ok");
    assert_eq!(code, Some(0));
    for (node, other, region) in [("use-a", "euw-a", MIRROR), ("euw-a", "use-a", PRIMARY)] {
        for check in ["identity", "write", "read", "list", "delete", "conditional writes", "lifecycle", "versioning"] {
            assert!(ok.contains(&format!("{node}: bucket {region}, {check}")), "{check}: {ok:?}");
        }
        assert!(ok.contains(&format!("{node}: node {other}, clock")), "{ok:?}");
    }
    for (method, check) in [("PUT", "write"), ("DELETE", "delete")] {
        world.bucket_answers_to(MIRROR, &[method], Some(403));
        assert_eq!(found(&world, PRIMARY, "failed"), (Some(1), vec![format!("here: bucket eu-west, {check}")]));
    }
    world.bucket_answers_to(MIRROR, &["GET"], Some(403));
    let said = world.cli(&["doctor"]).text();
    assert!(["FAILED  bucket eu-west", "space (", "flush ("].iter().all(|words| said.contains(words)), "{said}");
    world.bucket_answers(MIRROR, None);
    world.line().cut();
    let (code, failed) = found(&world, MIRROR, "failed");
    let expected = ["here", "euw-a"].map(|from| ["bucket us-east", "node use-a"].map(|to| format!("{from}: {to}, reach")));
    assert_eq!((code, failed), (Some(1), expected.concat()));
}
