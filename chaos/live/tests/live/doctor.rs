//! `farshore doctor` finds what is wrong, and says from where.

use crate::kept_keys::Owned;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, World, WorldOptions, binary, process, wait_for};
use farshore_objects::Credentials;
use farshore_objects::conformance::canned;
use std::fs;
use std::path::Path;
use std::process::Command;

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

/// Runs the conformance suite where no deployment is.
pub fn check_url(url: &str, keys: &Path) -> process::Ended {
    let mut command = Command::new(binary::farshore());
    process::run(command.args(["doctor", "--bucket", url, "--credentials"]).arg(keys).current_dir("/"), 10 * SOON)
}

#[test]
fn the_suite_passes_a_sound_bucket_by_its_url_leaves_nothing_and_fails_one_that_ignores_conditions() {
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let Owned { url, keys } = Owned::embedded(&world);
    let report = check_url(&url, &keys);
    let said = String::from_utf8_lossy(&report.stdout) + &report.stderr[..];
    assert!(report.status.success() && said.contains("race of equal contents") && said.contains("directly"), "{said}");
    assert!(!said.contains(Credentials::from_file(&keys).unwrap().secret_key().unwrap()));
    assert_eq!(Vec::from_iter(Owned::embedded(&world).objects("conformance").into_keys()), [""; 0]);

    let refused = check_url(&url, &world.dir().join("secrets/eu-west.json"));
    assert!(refused.status.code() == Some(1) && refused.stderr.contains("was denied"), "{}", refused.stderr);
    // This server accepts everything, and keeps nothing.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let address = runtime.block_on(canned::serve(|_| canned::answer("200 OK", "", "")));
    let report = check_url(&format!("s3+http://{address}/shore"), &keys);
    assert!(report.status.code() == Some(1) && String::from_utf8_lossy(&report.stdout).contains("FAILED"), "{}", report.stderr);
}

#[test]
fn law_31_exposed_credentials_are_named_until_the_bucket_refuses_them() {
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let keys = Owned::embedded(&world).keys;
    // What a node records at an upgrade; the sample of release 0.3 shows that it does.
    fs::write(keys.with_extension("exposed"), Credentials::from_file(&keys).unwrap().text().unwrap()).unwrap();
    world.down();
    world.up();
    let is_named = || world.cli(&["status"]).text().contains("the bucket of us-east: token files of a release before 0.4");
    wait_for("the notice", SOON, || is_named().then_some(()));
    assert!(found(&world, PRIMARY, "warning").1.contains(&"use-a: bucket us-east, exposed credentials".to_owned()));
    fs::write(&keys, "access_key=rotated\nsecret_key=another-secret\n").unwrap();
    wait_for("the notice to end", SOON, || (!is_named()).then_some(()));
    assert!(!found(&world, PRIMARY, "warning").1.concat().contains("exposed"));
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
