//! The Python package against real deployments. The cases are in `python/tests`, and operate their deployment by the program.
//!
//! The usual scenarios lay the package out around the extension module of the tests' build. The long check builds the wheel.

use crate::disaster::{WITHOUT_PROXIES, far_world, lose_the_primary, restore};
use crate::encryption::encrypted_world;
use farshore_live::process::succeed;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, binary, pages};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
/// An optimised build of the client and all SDKs.
const BUILD_WITHIN: Duration = Duration::from_secs(2 * 60 * 60);

static MODULE: LazyLock<PathBuf> = LazyLock::new(|| binary::build_library("farshore-python"));

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

fn block(mark: &str) -> String {
    pages::blocks("access/PYTHON.md", mark)
}

/// An environment of Python in which `farshore` can be imported.
struct Package {
    python: PathBuf,
    /// It is in `PYTHONPATH`.
    directory: tempfile::TempDir,
}

impl Package {
    fn laid_out() -> Package {
        let python = std::env::var_os("FARSHORE_PYTHON").map(PathBuf::from).filter(|python| python.exists());
        let python = python.expect("the tests' Python is missing: run `.ci/setup tools`, and `. .ci/env`");
        let directory = tempfile::tempdir().unwrap();
        let (package, about) = (directory.path().join("farshore"), directory.path().join("farshore-0.dist-info"));
        fs::create_dir(&package).and_then(|()| fs::create_dir(&about)).unwrap();
        for source in fs::read_dir(repository().join("python/farshore")).unwrap().map(Result::unwrap) {
            symlink(source.path(), package.join(source.file_name())).unwrap();
        }
        symlink(&*MODULE, package.join("_native.abi3.so")).unwrap();
        let project: toml::Table = fs::read_to_string(repository().join("python/pyproject.toml")).unwrap().parse().unwrap();
        let class = project["project"]["entry-points"]["fsspec.specs"]["farshore"].as_str().unwrap();
        fs::write(about.join("entry_points.txt"), format!("[fsspec.specs]\nfarshore = {class}\n")).unwrap();
        fs::write(about.join("METADATA"), "Name: farshore\n").unwrap();
        Package { python, directory }
    }

    /// Installs the wheel into a new environment, by the commands of the page.
    fn installed() -> Package {
        let directory = tempfile::tempdir().unwrap();
        let script = format!(
            "python3 -m venv \"$0\"; . \"$0/bin/activate\"; pip install --requirement python/tests/requirements.txt\n{}",
            block("install")
        );
        let environment = directory.path().join("environment");
        succeed(Command::new("sh").args(["-ec", &script]).arg(&environment).current_dir(repository()), BUILD_WITHIN);
        Package { python: environment.join("bin/python"), directory }
    }

    /// A shell with this Python first in its path.
    fn shell(&self, world: &World, region: &str, script: &str) -> Command {
        let mut command = world.script(region, &format!("PATH=$PYTHON_DIRECTORY:$PATH\n{script}"));
        command.env("PYTHON_DIRECTORY", self.python.parent().unwrap());
        command.env("PYTHONPATH", self.directory.path()).env("PYTHONPYCACHEPREFIX", self.directory.path().join("compiled"));
        command.env("WORLD_PIDS", serde_json::to_string(&world.pids()).unwrap());
        command
    }

    /// Runs the cases of these files. A case that is skipped counts as failed.
    fn test(&self, world: &World, files: &[&str]) {
        let mut command =
            self.shell(world, PRIMARY, r#"exec python -m pytest -q -p no:cacheprovider --basetemp "$PWD/pytest" "$@""#);
        command.arg("sh").args(files.iter().map(|file| repository().join(format!("python/tests/test_{file}.py"))));
        let said = succeed(&mut command, 20 * SOON);
        let summary = said.lines().last().unwrap();
        eprintln!("{files:?}: {summary}");
        assert!(summary.contains(" passed") && !summary.contains("skipped") && !summary.contains("xfailed"), "{said}");
    }

    fn run_page(&self, world: &World) {
        let program = ["pandas", "files", "workers"].map(block).join("\n");
        fs::write(world.scratch("").join("page.py"), program).unwrap();
        let said = succeed(&mut self.shell(world, PRIMARY, &format!("{}python page.py", block("token"))), 10 * SOON);
        assert!(said.ends_with(&block("output")), "{said}");
    }

    fn use_one_deployment(&self, suites: &[&str]) {
        let world = World::start(ONE_NODE);
        self.run_page(&world);
        self.test(&world, suites);
    }

    fn meet_outages(&self) {
        self.test(&World::start(ONE_NODE), &["outages", "regions"]);
    }

    fn use_keys_and_caches(&self) {
        let (world, keys) = encrypted_world("");
        symlink(keys.path(), world.scratch("").join("keys")).unwrap();
        self.test(&world, &["encrypted"]);
    }
}

#[test]
fn the_page_runs_and_programs_use_files_tokens_and_workers() {
    Package::laid_out().use_one_deployment(&["files", "names", "access", "processes"]);
}

#[test]
fn calls_can_be_interrupted_and_go_on_after_a_failover() {
    Package::laid_out().meet_outages();
}

#[test]
fn an_encrypted_volume_is_read_through_caches() {
    Package::laid_out().use_keys_and_caches();
}

#[test]
fn a_program_behind_a_slow_link_finds_its_files_after_a_failover_and_in_a_restored_backup() {
    let (package, world) = (Package::laid_out(), far_world());
    let run = |arguments: &str| {
        let mut shell = package.shell(&world, MIRROR, &format!("exec python \"$0\" {arguments}"));
        succeed(shell.arg(repository().join("python/tests/far.py")), 5 * SOON)
    };
    world.operate(PRIMARY, &format!("token create demo --read-write --out demo.token {WITHOUT_PROXIES}")).done();
    assert_eq!(run("demo write"), "9 files\n");
    let moment = lose_the_primary(&world);
    assert_eq!(run("demo read"), "9 files\n");
    let old = restore(&world, &moment);
    succeed(&mut old.command_in(MIRROR, "token create old --read-write --out ../old.token"), SOON);
    assert_eq!(run("old read"), "9 files\n");
}

#[test]
#[ignore = "builds the wheel; `./verify --all python` runs it"]
fn the_wheel_passes_all_suites_and_runs_the_page() {
    let package = Package::installed();
    package.use_one_deployment(&["package", "abstract", "parquet", "dask", "files", "names", "access", "processes"]);
    package.meet_outages();
    package.use_keys_and_caches();
    // These versions take the name of some open files for a local path.
    for pandas in ["pandas==3.0.6", "pandas==2.3.3"] {
        succeed(Command::new(&package.python).args(["-m", "pip", "install", pandas]), 20 * SOON);
        package.use_one_deployment(&["parquet", "dask"]);
    }
}

#[test]
fn the_package_sees_one_tree_over_several_zones() {
    let world = World::start_from(|| crate::zones::with_zones(&farshore_live::topology::made(ONE_NODE), 2));
    Package::laid_out().test(&world, &["zones"]);
}
