//! The servers that offer a volume over HTTP, driven by real clients.

mod far;
mod gateway;
mod suites;
mod units;
mod users;
mod webdav;

use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{Daemon, World, WorldOptions, pages, process, tree, wait_for};
use std::fs;
use std::path::Path;
use std::process::Command;

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
const USER: &str = "tester";
const SECRET: &str = "a-secret-of-the-tests";

/// A process of `farshore gateway` or `farshore webdav`, which is killed when this is dropped.
pub struct Server {
    process: Daemon,
    url: String,
    metrics: String,
}

impl Server {
    pub fn start(world: &World, verb: &str, region: &str, flags: &[&str]) -> Server {
        Server::of(world, world.command_in(region, &[verb, "demo", "--region", region]).args(flags))
    }

    /// Completes a command that names its verb and its volume.
    fn of(world: &World, command: &mut Command) -> Server {
        let (port, metrics) = (world.free_port(), format!("127.0.0.1:{}", world.free_port()));
        command.args([&format!("127.0.0.1:{port}"), "--metrics", &metrics]);
        command.envs([("FARSHORE_GATEWAY_ACCESS_KEY", USER), ("FARSHORE_GATEWAY_SECRET_KEY", SECRET)]);
        command.envs([("WEBDAV_USER", USER), ("WEBDAV_PASSWORD", SECRET)]);
        command.arg("--cache-dir").arg(world.scratch(&format!("cache-{port}")));
        let process = Daemon::start(world, command, &format!("server-{port}"), "is served at");
        Server { url: process.said.clone(), process, metrics }
    }
}

/// A client that talks only to the servers of this test.
fn client(world: &World, program: &str) -> Command {
    confined(world, Command::new(program))
}

fn confined(world: &World, mut command: Command) -> Command {
    command.envs([("no_proxy", "*"), ("NO_PROXY", "*"), ("AWS_EC2_METADATA_DISABLED", "true"), ("RCLONE_CONFIG", "")]);
    command.env_remove("AWS_CA_BUNDLE").current_dir(world.scratch(""));
    command
}

#[track_caller]
fn succeed(world: &World, command: &mut Command) -> String {
    let ended = process::run(command, 10 * SOON);
    let said = String::from_utf8_lossy(&ended.stdout).into_owned();
    assert!(ended.status.success(), "{said}{}{}", ended.stderr, world.client_logs());
    said
}

/// Runs the cases of one class in a file of Python beside this one. They run in the world's directory, where a mount is `mount-a`.
pub fn cases(world: &World, file: &str, class: &str, servers: &[&Server]) {
    succeed(world, &mut cases_command(world, file, class, servers));
}

fn cases_command(world: &World, file: &str, class: &str, servers: &[&Server]) -> Command {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos/live/tests/live/protocols").join(file);
    let urls: Vec<&str> = servers.iter().map(|server| server.url.as_str()).collect();
    let mut command = client(world, "python3");
    command.envs([
        ("URLS", &*urls.join(" ")),
        ("LOGIN", USER),
        ("SECRET", SECRET),
        ("PID", &servers[0].process.id().to_string()),
    ]);
    command.arg("-B").arg(file).arg(class);
    command
}

/// Makes tokens in the directory `tokens`, and writes the keys of each to `NAME.keys`.
fn make_tokens(world: &World, tokens: &[(&str, &str)]) {
    world.scratch("tokens");
    for (name, flags) in tokens {
        world.operate(PRIMARY, &format!("token create demo {flags} --out tokens/{name}.token")).done();
        let keys = world.operate(PRIMARY, &format!("token keys tokens/{name}.token")).done().stdout;
        fs::write(world.scratch("").join(format!("{name}.keys")), keys).unwrap();
    }
}

/// Runs the example of a page word for word, but for its port. It must copy the directory `photos` into the volume.
fn run_example(page: &str, port: &str) {
    let script = pages::blocks(page, "example");
    let world = World::start(ONE_NODE);
    tree::write(&world.scratch("photos"), 20, 100_000, 1);
    let script = script.replace(port, &world.free_port().to_string());
    let shell = world.script(PRIMARY, &format!("set -x; trap 'kill $! 2>/dev/null; wait' EXIT\n{script}"));
    succeed(&world, &mut confined(&world, shell));
    world.operate(PRIMARY, "cp -r demo:/photos back").done();
    tree::assert_equal(&world.scratch("photos"), &world.scratch("back"));
}

/// Lets clients write through all servers while the first one is killed, then the leader, and while the primary changes.
fn write_through_mishaps(verb: &str, file: &str) {
    let world = World::start(WorldOptions { nodes: 3, ..ONE_NODE });
    let servers = [PRIMARY, PRIMARY, farshore_live::world::MIRROR].map(|region| Server::start(&world, verb, region, &[]));
    let acknowledged = |server: &Server| {
        let all = fs::read_to_string(world.scratch("").join("acknowledged")).unwrap_or_default();
        all.lines().filter(|line| line.starts_with(&server.url)).count()
    };
    let go_on = |servers: &[Server]| {
        for server in servers {
            let before = acknowledged(server);
            wait_for("more writes to be acknowledged", 3 * SOON, || (acknowledged(server) >= before + 3).then_some(()));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| cases(&world, file, "Load", &servers.each_ref()));
        go_on(&servers);
        servers[0].process.signal(libc::SIGKILL);
        world.kill_node(&world.wait_leader(PRIMARY));
        go_on(&servers[1..]);
        world.operate(PRIMARY, "switchover demo --to eu-west --timeout 2m").done();
        go_on(&servers[1..]);
        fs::write(world.scratch("").join("enough"), "").unwrap();
    });
}

#[test]
fn a_server_does_not_start_without_keys_or_with_plain_text_off_loopback() {
    let world = World::start(ONE_NODE);
    for verb in ["gateway", "webdav"] {
        for (flags, words) in [("127.0.0.1:0", "no default key"), ("0.0.0.0:0 --tokens .", "needs TLS")] {
            let refused = world.operate(PRIMARY, &format!("{verb} demo {flags}"));
            assert!(refused.status.code() == Some(2) && refused.stderr.contains(words), "{}", refused.stderr);
        }
    }
}

#[test]
fn a_gateway_takes_the_keys_of_juicefs_and_names_the_limit_of_a_document() {
    let world = World::start(ONE_NODE);
    let mut command = world.command(&["gateway", "demo", &format!("127.0.0.1:{}", world.free_port()), "--cache-size", "0"]);
    command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)]);
    let (gateway, document) =
        (Daemon::start(&world, &mut command, "gateway", "is served at"), world.scratch("").join("document"));
    fs::write(&document, format!("<Delete>{}</Delete>", " ".repeat(5 << 20))).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    curl.args(["--user", &format!("{USER}:{SECRET}"), "--data-binary", &format!("@{}", document.display())]);
    let answer = process::succeed(curl.arg(format!("{}/demo?delete=", gateway.said.trim_end_matches('/'))), SOON);
    assert!(answer.contains("MaxMessageLengthExceeded"), "{answer}");
}
