//! The jar for Hadoop, and the C interface below it. The cases are JUnit's, in `hadoop/src/test`. Each runs from the jar, in a JVM that has
//! Hadoop's libraries. `./verify --all hadoop` runs the ignored scenarios.

use crate::disaster::{WITHOUT_PROXIES, far_world, lose_the_primary, restore};
use crate::encryption::encrypted_world;
use crate::zones::with_zones;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, binary, fuse, pages, process, topology, tree, wait_for};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
/// The JVMs are short-lived, leave no files outside their world, and ask no name server.
const JAVA: &str = "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Xmx512m -Djava.io.tmpdir=$PWD/java \
    -Djna.tmpdir=$PWD/java -Djdk.net.hosts.file=$PWD/conf/hosts";
/// The tests of Hadoop's contract that end early. docs/access/HADOOP.md has the reasons.
const SKIPPED: [&str; 3] =
    ["BulkDelete.testChildPaths", "BulkDelete.testDeletePathsDirectory", "BulkDelete.testDeleteSamePathsMoreThanOnce"];

/// Maven's output, once it has built the jar. A later run finds that up to date.
static BUILT: LazyLock<PathBuf> = LazyLock::new(|| {
    let output = binary::target_directory().join("hadoop-tests");
    let mut maven = Command::new("mvn");
    maven.args(["--offline", "--batch-mode", "--quiet", "package", "--file"]).arg(repository("hadoop"));
    maven.arg(format!("-Dfarshore.library={}", library().display())).arg(format!("-Dfarshore.output={}", output.display()));
    let ended = process::run(&mut maven, 30 * SOON);
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "no jar; were `.ci/setup` and `. .ci/env` run?\n{said}{}", ended.stderr);
    output
});

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn library() -> PathBuf {
    static LIBRARY: LazyLock<PathBuf> = LazyLock::new(|| binary::build_library("farshore-capi"));
    LIBRARY.clone()
}

/// Gives the world the page's `core-site.xml` with further properties, and the commands `farshore` and `hadoop fs`. The latter stands in for
/// the script of Hadoop's distribution, and starts the same class.
fn install(world: &World, properties: &[(&str, &Path)]) {
    let (root, conf, programs) = (world.scratch(""), world.scratch("conf"), world.scratch("bin"));
    let property =
        |(name, value): &(&str, &Path)| format!("<property><name>{name}</name><value>{}</value></property>", value.display());
    let more: String = properties.iter().chain(&[("hadoop.tmp.dir", &*world.scratch("java"))]).map(property).collect();
    let site = pages::blocks("access/HADOOP.md", "core-site.xml").replace("/etc/hadoop/", root.to_str().unwrap());
    fs::write(conf.join("core-site.xml"), site.replace("</configuration>", &(more + "</configuration>"))).unwrap();
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    fs::write(conf.join("hosts"), format!("127.0.0.1 localhost {host}")).unwrap();
    fs::copy(repository("hadoop/src/test/resources/log4j.properties"), conf.join("log4j.properties")).unwrap();
    let script =
        format!("#!/bin/sh\nshift\nexec {JAVA} -cp conf:$HADOOP_CLASSPATH:$HADOOP_JARS org.apache.hadoop.fs.FsShell \"$@\"\n");
    fs::write(programs.join("hadoop"), script).unwrap();
    fs::set_permissions(programs.join("hadoop"), fs::Permissions::from_mode(0o755)).unwrap();
    symlink(&*BUILT, world.scratch("target").join("hadoop")).unwrap();
}

/// Runs a script in the world's directory, and returns its output.
#[track_caller]
fn shell(world: &World, region: &str, script: &str) -> String {
    let mut command = world.script(region, script);
    command.env("HADOOP_JARS", fs::read_to_string(BUILT.join("test-classpath")).unwrap());
    command.env("BUCKET_DIRECTORY", world.bucket_dir(PRIMARY)).env_remove("HADOOP_USER_NAME");
    let ended = process::run(&mut command, 60 * SOON);
    let said = String::from_utf8_lossy(&ended.stdout).into_owned();
    assert!(ended.status.success(), "{said}{}{}", ended.stderr, world.client_logs());
    said
}

/// Runs classes of tests, and requires that exactly these are skipped.
#[track_caller]
fn junit(world: &World, classes: &str, skipped: &[&str]) {
    let ranger = if classes == "RangerTest" { "target/hadoop/ranger/*" } else { "" };
    let path = format!("conf:target/hadoop/farshore-hadoop.jar:target/hadoop/test-classes:$HADOOP_JARS:{ranger}");
    let said = shell(world, PRIMARY, &format!("exec {JAVA} -cp \"{path}\" io.farshore.hadoop.Runner {classes}"));
    eprintln!("{classes}: {said}");
    let mut found: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("skipped ")).collect();
    found.sort_unstable();
    assert_eq!(found, skipped);
}

fn prepared(world: World, properties: &[(&str, &Path)]) -> World {
    install(&world, properties);
    world.operate(PRIMARY, "token create demo --read-write --out farshore.token").done();
    world
}

/// No deployment waits for Maven.
fn world() -> World {
    LazyLock::force(&BUILT);
    prepared(World::start(ONE_NODE), &[])
}

fn junit_beside_a_mount(classes: &str) {
    fuse::require_fuse();
    let world = world();
    let _mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    junit(&world, classes, &[]);
}

#[test]
fn a_c_program_uses_the_header_and_the_library() {
    let world = World::start(ONE_NODE);
    world.operate(PRIMARY, "token create demo --read-write --out farshore.token").done();
    let program = world.scratch("bin").join("hello");
    let mut compiler = Command::new("cc");
    compiler.args(["-std=c99", "-Wall", "-Wextra", "-Werror", "-I"]).arg(repository("capi/include"));
    let compiled =
        process::run(compiler.arg(repository("capi/examples/hello.c")).arg(library()).arg("-o").arg(&program), 10 * SOON);
    assert!(compiled.status.success(), "{}", compiled.stderr);
    let run = || process::run(Command::new(&program).args(["demo", "farshore.token"]).current_dir(world.scratch("")), 10 * SOON);
    let (first, second) = (run(), run());
    assert_eq!(String::from_utf8_lossy(&first.stdout), "hello 100644\nfrom C\n", "{}", first.stderr);
    assert!(second.status.code() == Some(1) && second.stderr.contains("exists"), "{}", second.stderr);
}

#[test]
fn a_c_program_makes_every_call_with_every_option() {
    let (world, keys) = encrypted_world("");
    world.operate(PRIMARY, "token create demo --read-write --out farshore.token").done();
    let program = world.scratch("bin").join("calls");
    let mut compiler = Command::new("cc");
    compiler.args(["-std=c11", "-I"]).arg(repository("capi/include")).arg(repository("capi/tests/calls.c"));
    process::succeed(compiler.arg(library()).arg("-o").arg(&program), 10 * SOON);
    let mut command = Command::new(&program);
    command.args(["demo", "farshore.token"]).arg(keys.path().join("key.pem")).arg(PRIMARY).current_dir(world.scratch(""));
    assert_eq!(process::succeed(&mut command, 10 * SOON), "all holds\n");
}

#[test]
fn a_java_program_makes_every_call_with_every_key() {
    LazyLock::force(&BUILT);
    let (world, keys) = encrypted_world("");
    let (key, node) = (keys.path().join("key.pem"), world.address("use-a").unwrap());
    junit(&prepared(world, &[("fs.farshore.encryption-key", &key), ("fs.farshore.nodes", Path::new(&node))]), "CallsTest", &[]);
}

#[test]
fn the_commands_of_the_page_run() {
    LazyLock::force(&BUILT);
    let world = World::start(ONE_NODE);
    install(&world, &[]);
    tree::write(&world.scratch("photos"), 5, 100_000, 1);
    let said = shell(&world, PRIMARY, &pages::blocks("access/HADOOP.md", "example"));
    assert!(said.contains("group:users:r-x"), "{said}");
    world.operate(PRIMARY, "cp -r demo:/photos back").done();
    tree::assert_equal(&world.scratch("photos"), &world.scratch("back"));
}

#[test]
fn files_permissions_and_tokens_agree_with_a_mount() {
    junit_beside_a_mount("FilesTest PermissionsTest");
}

#[test]
fn jobs_commit_their_output_across_zones() {
    LazyLock::force(&BUILT);
    let world = World::start_from(|| with_zones(&topology::without_mirror(ONE_NODE), 2));
    junit(&prepared(world, &[]), "ZonesTest", &[]);
}

#[test]
#[ignore = "a long check"]
fn the_contract_of_hadoop_holds() {
    junit(&world(), "ContractTest", &SKIPPED);
}

#[test]
#[ignore = "a long check"]
fn a_mapreduce_job_runs() {
    junit(&world(), "MapReduceTest", &[]);
}

/// This Spark brings Hadoop 3.3, the oldest that the jar works with.
#[test]
#[ignore = "a long check"]
fn a_spark_job_writes_replaces_and_streams_tables() {
    let world = world();
    let script = format!(
        "export PATH=$FARSHORE_TOOLS/spark/bin:$PATH HADOOP_CONF_DIR=$PWD/conf SPARK_LOCAL_IP=127.0.0.1 SPARK_LOCAL_DIRS=$PWD/java\n{}",
        pages::blocks("access/HADOOP.md", "spark")
    );
    symlink(repository("hadoop/src/test/python/spark_job.py"), world.scratch("").join("job.py")).unwrap();
    let said = shell(&world, PRIMARY, &script);
    assert!(said.contains(r#"['{"city":1,"count":10001}', '{"city":2,"count":10001}']"#), "{said}");
    assert_eq!(world.operate(PRIMARY, "ls demo:/lake/sales").done().text(), "_SUCCESS\ncity=0\ncity=1\ncity=2\n");
}

#[test]
#[ignore = "a long check"]
fn users_follow_kerberos() {
    junit(&world(), "KerberosTest", &[]);
}

#[test]
#[ignore = "a long check"]
fn the_policies_of_a_mock_of_ranger_are_honoured() {
    junit_beside_a_mount("RangerTest");
}

#[test]
#[ignore = "a long check"]
fn clients_in_two_regions_share_a_cache_and_outlive_a_failover() {
    LazyLock::force(&BUILT);
    let (world, keys) = encrypted_world("");
    let world = prepared(world, &[("fs.farshore.encryption-key", &keys.path().join("key.pem"))]);
    std::thread::scope(|scope| {
        let java = scope.spawn(|| junit(&world, "RegionsTest", &[]));
        let on_request = |event: &str, cause: &dyn Fn()| {
            let file = world.scratch("").join(event);
            wait_for(event, 30 * SOON, || (file.exists() || java.is_finished()).then_some(()));
            assert!(file.exists(), "the JVM has ended before it asked for {event}");
            cause();
            fs::remove_file(file).unwrap();
        };
        on_request("the-mirror-to-stop", &|| {
            world.wait_recoverable();
            world.kill_region(MIRROR);
        });
        on_request("the-failover", &|| {
            world.kill_region(PRIMARY);
            world.start_region(MIRROR);
            world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
        });
    });
}

#[test]
#[ignore = "a long check"]
fn files_cross_a_slow_link_and_come_back_after_a_failover_and_from_a_backup() {
    LazyLock::force(&BUILT);
    let world = far_world();
    install(&world, &[]);
    let run = |line: &str| shell(&world, MIRROR, &format!("HADOOP_CLASSPATH=target/hadoop/farshore-hadoop.jar hadoop fs {line}"));
    tree::write(&world.scratch("photos"), 10, 400_000, 1);
    world.operate(PRIMARY, &format!("token create demo --read-write --out farshore.token {WITHOUT_PROXIES}")).done();
    run("-D fs.farshore.region=eu-west -put photos farshore://demo/photos");
    let moment = lose_the_primary(&world);
    run("-D fs.farshore.region=eu-west -get farshore://demo/photos back");
    let old = restore(&world, &moment);
    fs::remove_file(world.scratch("").join("farshore.token")).unwrap();
    process::succeed(&mut old.command_in(MIRROR, "token create old --read-write --out ../farshore.token"), SOON);
    run("-get farshore://old/photos restored");
    ["back", "restored"].iter().for_each(|copy| tree::assert_equal(&world.scratch("photos"), &world.scratch(copy)));
}
