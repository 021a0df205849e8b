//! `mdtest` and `bench` measure a volume through a mount and through sessions, and leave nothing behind. The scripts in `bench/` refuse
//! the program of these tests.

use farshore_live::world::SOON;
use farshore_live::{MountSpec, World, WorldOptions, fuse, process};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

const SMALL: [&str; 8] = ["--threads", "3", "--dirs", "2", "--depth", "1", "--files", "4"];

fn rates(world: &World, place: &str, more: &[&str]) {
    let report = world.cli(&[&["mdtest", place, "--json", "--write", "100"], SMALL.as_slice(), more].concat()).done().json();
    assert!(report["load"]["path"] == place, "{report}");
    let operations = report["operations"].as_object().unwrap();
    assert_eq!(operations.len(), 9);
    for (name, rate) in operations {
        assert!(rate["mean"].as_f64().is_some_and(|rate| rate > 0.0), "{place}: {name}: {rate}");
    }
}

fn sizes(world: &World, place: &str) {
    let sizes = ["--big-file-size", "3MiB", "--small-file-count", "5", "--threads", "2", "--keep-caches", "--json"];
    let report = world.cli(&[&["bench", place], sizes.as_slice()].concat()).done().json();
    assert!(report["load"]["path"] == place, "{report}");
    for item in ["write_big_file", "read_big_file"] {
        assert!(report["items"][item]["mib_per_second"].as_f64().is_some_and(|rate| rate > 0.0), "{item}: {report}");
    }
    assert_eq!(report["items"]["stat_file"]["files"], 10);
}

#[test]
fn by_sessions_and_by_a_mount_every_operation_is_measured_and_nothing_is_left() {
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    rates(&world, "demo:/", &["--sessions", "2", "--iterations", "2"]);
    sizes(&world, "demo:/");
    assert_eq!(world.cli(&["ls", "demo:/"]).done().text(), "");
    fuse::require_fuse();
    let mount = world.mount(MountSpec { name: "a", flags: &["--no-bgjob"], ..MountSpec::default() });
    let place = mount.path().to_str().unwrap().to_owned();
    rates(&world, &place, &[]);
    sizes(&world, &place);
    assert_eq!(fs::read_dir(mount.path()).unwrap().count(), 0);
    // An existing work directory may belong to somebody else.
    fs::create_dir(mount.join("farshore-mdtest")).unwrap();
    for place in [place.as_str(), "demo:/"] {
        let refused = world.cli(&["mdtest", place]);
        assert_eq!(refused.status.code(), Some(2), "{}", refused.stderr);
        assert!(refused.stderr.contains("farshore-mdtest exists"), "{}", refused.stderr);
    }
    assert!(mount.join("farshore-mdtest").exists());
}

#[test]
fn every_script_of_the_benchmarks_refuses_the_build_of_the_tests() {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../bench")).unwrap().map(|it| it.unwrap().path());
    let scripts: Vec<_> = entries.filter(|path| path.is_file() && path.metadata().unwrap().mode() & 0o100 != 0).collect();
    assert!(scripts.len() >= 18, "{scripts:?}");
    let program = Path::new(env!("CARGO_BIN_EXE_farshore"));
    for script in scripts {
        for (variable, value) in [("FARSHORE_BIN", program), ("FARSHORE_BASELINE", program), ("BENCH_PROFILE", Path::new("dev"))]
        {
            let ended = process::run(Command::new(&script).env(variable, value), SOON);
            assert!(ended.status.code() == Some(2) && ended.stderr.contains("is the tests' build"), "{script:?}: {ended:?}");
        }
    }
}
