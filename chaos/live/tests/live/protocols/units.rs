//! The command lines of the servers' units. No systemd takes part: the test fills in what it would.

use super::{ONE_NODE, make_tokens};
use crate::console::scrape;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{Daemon, World, process, wait_for};

#[test]
fn each_unit_starts_its_server_which_has_metrics_and_ends_at_sigterm() {
    let world = World::start(ONE_NODE);
    make_tokens(&world, &[("user", "--read-write")]);
    world.operate(PRIMARY, "token create demo --read-write --out demo.token").done();
    std::fs::rename(world.scratch("tokens"), world.scratch("").join("demo.users")).unwrap();
    world.scratch("run/farshore-csi");
    for (unit, options) in [
        (include_str!("../../../../../packaging/farshore-gateway@.service"), "127.0.0.1:0"),
        (include_str!("../../../../../packaging/farshore-webdav@.service"), "127.0.0.1:0"),
        (include_str!("../../../../../packaging/farshore-csi@.service"), "--region us-east"),
    ] {
        let unit = unit.replace("\\\n", "");
        let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/farshore ")).unwrap();
        let filled = [
            ("%i", "demo"),
            ("%t", "run"),
            ("%C", "cache"),
            ("%H", "a"),
            ("/etc/farshore/", ""),
            ("$FARSHORE_SERVER_OPTIONS", options),
        ];
        let line = filled.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        let metrics = format!("127.0.0.1:{}", world.free_port());
        let mut command = world.command(&line.split_whitespace().collect::<Vec<_>>());
        // A host that runs a server has no deployment's directory.
        command.args(["--metrics", &metrics]).env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOPOLOGY");
        let server = Daemon::start(&world, &mut command, "unit", "is served at");
        assert!(scrape(&metrics).contains("# TYPE farshore_"), "{line}");
        server.signal(libc::SIGTERM);
        wait_for("the server to end", SOON, || (!process::is_alive(server.id())).then_some(()));
    }
}
