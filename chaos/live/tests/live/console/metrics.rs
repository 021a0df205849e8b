//! The metrics of all kinds of processes, and the files for Prometheus and Grafana that use them.

use super::{ONE, address, console_metrics, scrape};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, wait_for};
use farshore_wire::admin::AdminCall;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn packaging() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging")
}

/// Runs `promtool` in a directory. Returns what it has said if it has failed.
fn promtool(directory: &Path, arguments: &str, input: &str) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, input).unwrap();
    let ran = Command::new("promtool").args(arguments.split(' ')).current_dir(directory).stdin(file.reopen().unwrap()).output();
    let ran = ran.unwrap_or_else(|error| farshore_clouds::missing("promtool", error));
    if ran.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned()) }
}

fn series(text: &str) -> BTreeSet<&str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .filter(|word| word.starts_with("farshore_"))
        .collect()
}

#[test]
fn each_alert_fires_and_stays_quiet_in_its_tests_and_names_a_page() {
    let [rules, slow, quick] = ["alerts.yml", "alerts.test.yml", "alerts.quick.test.yml"]
        .map(|name| fs::read_to_string(packaging().join(name)).unwrap());
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!([&*slow, &quick].concat().contains(&format!("{{alertname=\"{alert}\"}}")), "no test lets {alert} fire");
    }
    let pages: Vec<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("runbook: ")).collect();
    assert_eq!(pages.len(), rules.matches("- alert: ").count());
    assert_eq!(pages.iter().find(|page| !packaging().join("..").join(page).is_file()), None);
    let tested = promtool(&packaging(), "test rules alerts.test.yml alerts.quick.test.yml", "");
    tested.unwrap_or_else(|said| panic!("{said}"));
    assert_eq!(promtool(&packaging(), "check config prometheus.yml", ""), Ok(()));
    let planted = tempfile::tempdir().unwrap();
    fs::write(
        planted.path().join("alerts.yml"),
        rules.replace("farshore_stream_connected == 0", "farshore_stream_connected >= 0"),
    )
    .unwrap();
    fs::write(planted.path().join("alerts.test.yml"), quick).unwrap();
    assert!(promtool(planted.path(), "test rules alerts.test.yml", "").is_err(), "a rule that always fires is found");
}

#[test]
fn all_metrics_are_clean_and_the_rules_and_the_dashboard_name_only_series_that_exist() {
    fuse::require_fuse();
    let backup = format!("[volume.demo.backup]\nevery = \"1h\"\nkeep = \"1d\"\nto = [\"{PRIMARY}\"]\n");
    let world =
        World::start_from(|| farshore_live::topology::made(ONE).replace("= { } }", "= { rpo_data = \"1m\" } }") + &backup);
    let [near, far, worker] = [(); 3].map(|()| format!("127.0.0.1:{}", world.free_port()));
    let writer = world.mount(MountSpec { name: "near", flags: &["--metrics", &near, "--no-bgjob"], ..MountSpec::default() });
    let flags = ["--metrics", &far, "--read-only", "--no-bgjob"];
    let reader = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &flags, ..MountSpec::default() });
    let mut copier =
        world.command(&["worker", "demo", "--metrics", &worker]).stderr(std::process::Stdio::null()).spawn().unwrap();
    fs::write(writer.join("copied"), [1; 100_000]).unwrap();
    for line in ["wait demo --region eu-west --data", "heal demo", "replication limit --bandwidth 1GiB/s", "replication pause"] {
        world.operate(PRIMARY, line).done();
    }
    let of_worker = scrape(&worker);
    copier.kill().and_then(|()| copier.wait()).unwrap();
    // Without a worker this one keeps running.
    world.call(PRIMARY, AdminCall::FullSyncStart { dry_run: false, region: None }).unwrap();
    fs::write(writer.join("owed"), [2; 100_000]).unwrap();
    wait_for("a read from the other bucket", SOON, || fs::read(reader.join("owed")).ok().filter(|bytes| bytes.len() == 100_000));
    world.operate(PRIMARY, "quota set demo --path / --capacity 1TiB --inodes 1000000").done();
    let _lost = crate::journals::lose_client(&world, "lost");

    let used = ["alerts.yml", "grafana.json"].map(|name| fs::read_to_string(packaging().join(name)).unwrap()).concat();
    let addresses = [address(&world, "\"use-a\"", "metrics"), address(&world, "\"euw-a\"", "metrics"), near, far];
    let scraped = wait_for("each series that is used to have a sample", SOON, || {
        let scraped: Vec<String> =
            addresses.iter().map(|it| scrape(it)).chain([console_metrics(&world), of_worker.clone()]).collect();
        let samples =
            scraped.iter().flat_map(|text| text.lines()).filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n");
        let missing = &series(&used) - &series(&samples);
        eprintln!("without a sample: {missing:?}");
        missing.is_empty().then_some(scraped)
    });
    let figure = |name: &str| {
        let all = console_metrics(&world);
        all.lines()
            .filter(|line| line.starts_with(name))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum::<f64>()
    };
    wait_for("the volume's size and traffic", SOON, || {
        fs::write(writer.join("busy"), [3; 1000]).unwrap();
        let is_busy =
            ["requests", "written_bytes"].iter().all(|what| figure(&format!("farshore_volume_{what}_per_second")) > 0.0);
        (is_busy && figure("farshore_volume_used_bytes") >= 200_000.0 && figure("farshore_volume_used_inodes") >= 4.0)
            .then_some(())
    });
    let dashboard: serde_json::Value = serde_json::from_slice(&fs::read(packaging().join("grafana.json")).unwrap()).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let rules: Vec<_> = targets
        .map(
            |it| serde_json::json!({ "record": "panel", "expr": it["expr"].as_str().unwrap().replace("$__rate_interval", "1m") }),
        )
        .collect();
    let queries = serde_json::json!({ "groups": [{ "name": "dashboard", "rules": rules }] }).to_string();
    let parsed = promtool(&packaging(), "check rules --lint=none /dev/stdin", &queries);
    assert_eq!(parsed, Ok(()));
    for text in scraped {
        assert_eq!(promtool(&packaging(), "check metrics", &text), Ok(()));
    }
    assert!(promtool(&packaging(), "check metrics", "farshore_without_help 1\n").is_err());
}
