//! Conformance suites that others have written.

use super::{ONE_NODE, SECRET, Server, USER, client, succeed};
use farshore_live::line::LineSpec;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, process};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

#[test]
fn litmus_passes_whole() {
    let world = World::start(ONE_NODE);
    let server = Server::start(&world, "webdav", PRIMARY, &[]);
    let said = succeed(&world, client(&world, "litmus").args(["--keep-going", &server.url, USER, SECRET]));
    let summaries: Vec<&str> = said.lines().filter(|line| line.starts_with("<- summary")).collect();
    assert!(
        summaries.len() == 5 && summaries.iter().all(|line| line.contains(" 0 failed")) && !said.contains("SKIPPED"),
        "{said}"
    );
    println!("{said}");
}

/// What a test prints that fails for one of the three reasons which the page gives before its table.
const COMMON_REASONS: [&str; 3] = ["NotImplemented", "expected error message to be", "fork/exec ./versitygw"];

/// The part of `docs/reference/S3_CONFORMANCE.md` that has this heading.
fn section(heading: &str) -> String {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/S3_CONFORMANCE.md")).unwrap();
    page.split("\n## ").find(|section| section.starts_with(heading)).unwrap().to_owned()
}

/// The patterns of names in a section's table.
fn exclusions(page: &str) -> Vec<&str> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once(" | "));
    rows.flat_map(|(names, _)| names.split(", ")).map(|name| name.trim_matches('`')).collect()
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((first, rest)) => name.strip_prefix(first).is_some_and(|name| (0..=name.len()).any(|at| matches(rest, &name[at..]))),
    }
}

/// Each test has a process of its own, because some of them crash. They run in the region's namespace, where they reach only this world.
#[test]
#[ignore = "needs versitygw, which `./verify --all s3` installs"]
fn versitygw_fails_only_as_the_page_says() {
    fuse::require_fuse();
    let page = section("versitygw");
    let world = World::start_apart(ONE_NODE, LineSpec::default());
    let (server, mount) = (
        Server::start(&world, "gateway", PRIMARY, &["--multi-buckets"]),
        world.mount(MountSpec { name: "a", within: Some(30 * SOON), ..MountSpec::default() }),
    );
    let help = succeed(&world, client(&world, "versitygw").args(["test", "--help"]));
    let names: BTreeSet<&str> =
        help.lines().filter(|line| line.ends_with(" integration test")).flat_map(|line| line.split_whitespace().next()).collect();
    let (patterns, mut passed) = (exclusions(&page), BTreeMap::<&str, usize>::new());
    let (mut unused, mut unexplained) = (patterns.clone(), Vec::new());
    for name in &names {
        let mut command = client(&world, "versitygw");
        world.enter(PRIMARY, command.args(["test", "--access", USER, "--secret", SECRET, "--endpoint", &server.url, name]));
        let ended = process::run(&mut command, 5 * SOON);
        let said = String::from_utf8_lossy(&ended.stdout).into_owned() + &ended.stderr;
        match patterns.iter().find(|pattern| matches(pattern, name)) {
            // A test that skips itself also ends well.
            _ if ended.status.success() && said.contains("PASS") => {
                *passed.entry(name.split('_').next().unwrap()).or_default() += 1
            }
            _ if COMMON_REASONS.iter().any(|words| said.contains(words)) => {}
            Some(pattern) => unused.retain(|other| other != pattern),
            None => unexplained.push(format!("{name}: {:.300}", said.lines().last().unwrap_or_default())),
        }
        let left = fs::read_dir(mount.path()).unwrap().flatten().filter(|entry| !entry.file_name().as_bytes().starts_with(b"."));
        left.for_each(|bucket| fs::remove_dir_all(bucket.path()).unwrap());
    }
    let groups: Vec<String> = passed.iter().map(|(group, count)| format!("{group} {count}")).collect();
    let summary = format!("{} of its {} tests pass: {}.", passed.values().sum::<usize>(), names.len(), groups.join(", "));
    assert!(unexplained.is_empty() && unused.is_empty(), "{summary}\n{}\nunused: {unused:?}", unexplained.join("\n"));
    assert!(page.replace('\n', " ").contains(&summary), "the page must say: {summary}");
}

/// The suite's three users have one pair of keys here. It runs in the region's namespace, where it reaches only this world.
#[test]
#[ignore = "needs a checkout of ceph/s3-tests in $S3_TESTS; `./verify --all s3-tests` runs it"]
fn cephs_s3_tests_fail_only_as_the_page_says() {
    let (page, checkout) = (section("ceph/s3-tests"), std::env::var("S3_TESTS").expect("S3_TESTS names no checkout"));
    let world = World::start_apart(ONE_NODE, LineSpec::default());
    let server = Server::start(&world, "gateway", PRIMARY, &["--multi-buckets"]);
    let port = server.url.trim_end_matches('/').rsplit(':').next().unwrap();
    let mut settings = format!(
        "[DEFAULT]\nhost = 127.0.0.1\nport = {port}\nis_secure = False\naccess_key = {USER}\nsecret_key = {SECRET}\n\
         display_name = demo\nuser_id = demo\nemail = none\ntenant = none\n"
    );
    settings.extend(["s3 main", "s3 alt", "s3 tenant", "iam", "iam root", "iam alt root"].map(|user| format!("[{user}]\n")));
    fs::write(world.scratch("").join("s3tests.conf"), settings).unwrap();
    let mut command = client(&world, &format!("{}/s3-tests/bin/python", std::env::var("FARSHORE_TOOLS").unwrap()));
    command.args("-B -m pytest -p no:cacheprovider --verbose --tb=line --timeout=120 -o console_output_style=classic".split(' '));
    command.args(["s3", "headers"].map(|file| format!("{checkout}/s3tests/functional/test_{file}.py")));
    // These wait for minutes whatever the server answers, or need a second server.
    command.args([
        "-m",
        "not (lifecycle_expiration or lifecycle_transition or cloud_transition or cloud_restore or bucket_logging)",
    ]);
    world.enter(PRIMARY, command.envs([("S3TEST_CONF", "s3tests.conf"), ("AWS_MAX_ATTEMPTS", "1"), ("COLUMNS", "400")]));
    let said = String::from_utf8_lossy(&process::run(&mut command, 120 * SOON).stdout).into_owned();
    // A test whose clean-up fails has a second line.
    let mut results = BTreeMap::<&str, bool>::new();
    for line in said.lines().take_while(|line| !line.contains("= FAILURES =") && !line.contains("= ERRORS =")) {
        if let Some((name, result)) = line.split_once("::test_").and_then(|(_, rest)| rest.split_once(' ')) {
            *results.entry(name).or_insert(true) &= result.starts_with("PASSED");
        }
    }
    let (patterns, mut unexplained) = (exclusions(&page), Vec::new());
    let mut unused = patterns.clone();
    for (name, _) in results.iter().filter(|(_, passed)| !**passed) {
        match patterns.iter().find(|pattern| matches(pattern, name)) {
            Some(pattern) => unused.retain(|other| other != pattern),
            None => unexplained.push(*name),
        }
    }
    let summary = format!("{} of these {} tests pass.", results.values().filter(|passed| **passed).count(), results.len());
    assert!(unexplained.is_empty() && unused.is_empty(), "{summary}\nunexplained: {unexplained:?}\nunused: {unused:?}\n{said}");
    assert!(page.replace('\n', " ").contains(&summary), "the page must say: {summary}\n{said}");
}
