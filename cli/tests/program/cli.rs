//! Tests the built binary: its exit codes, and the errors of `up` before anything is started.

use farshore_live::topology::free_port;
use farshore_live::{process, wait_for};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

const TOPOLOGY: &str = include_str!("../../../topology.toml");

fn farshore(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_farshore"));
    command.args(args).env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOPOLOGY").env_remove("RUST_LOG");
    command.output().expect("the binary starts")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn refused(args: &[&str], code: i32, says: &[&str]) -> String {
    let output = farshore(args);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    for word in says {
        assert!(text.contains(word), "{args:?} does not say {word:?}: {text}");
    }
    text
}

/// The default topology on distinct ports that were free a moment ago.
fn topology_on_free_ports(dir: &Path) -> (String, Vec<u16>) {
    let ports: Vec<&str> = TOPOLOGY.split("127.0.0.1:").skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
    let free: Vec<u16> = ports.iter().map(|_| free_port()).collect();
    let mut pieces = TOPOLOGY.split("127.0.0.1:");
    let mut text = pieces.next().unwrap().to_owned();
    for (piece, port) in pieces.zip(&free) {
        text.push_str(&format!("127.0.0.1:{port}\"{}", piece.split_once('"').unwrap().1));
    }
    let path = dir.join("topology.toml");
    std::fs::write(&path, text).unwrap();
    (path.display().to_string(), free)
}

#[test]
fn sync_refuses_what_it_cannot_honour_with_exit_code_2() {
    for (line, words) in [
        ("jfs://volume/a b", "sync knows no jfs://"),
        ("demo:photos b", "VOLUME:/PATH"),
        ("a a/b", "one lies in the other"),
        ("a b --exclude [a", "write a class as"),
        ("a b --min-size 2K --max-size 1K", "no file can be within"),
        ("a b --threads 0", "--threads"),
        ("a b --inplace", "--inplace"),
        ("a b --storage-class GLACIER_IR", "is for a bucket"),
        ("a b --dst-credentials keys", "is for a bucket"),
        ("a b --encrypt-rsa-key key.pem", "sync encrypts no objects"),
    ] {
        refused(&format!("sync {line}").split(' ').collect::<Vec<_>>(), 2, &["error:", words]);
    }
}

#[test]
fn unknown_verbs_are_refused_with_exit_code_2() {
    refused(&["replication", "policy", "demo"], 2, &["has no action \"policy\""]);
    refused(&["node", "compact", "use-a"], 2, &["takes one name"]);
}

#[test]
fn help_offers_the_verbs_that_exist_and_no_others() {
    let output = farshore(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    for verb in
        ["up", "down", "status", "lag", "replication", "heal", "mount", "umount", "ls", "cat", "cp", "rm", "stat", "worker"]
    {
        assert!(text.lines().any(|line| line.trim_start().starts_with(&format!("{verb} "))), "no {verb} in: {text}");
    }
    assert!(
        text.contains("  failover ")
            && text.contains("  sync ")
            && !text.contains("  manual ")
            && !text.contains("not available yet"),
        "{text}"
    );
}

#[test]
fn handovers_refuse_bad_usage_and_say_who_does_not_answer() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, _) = topology_on_free_ports(temp.path());
    let dir = temp.path().join("world");
    let at = ["--topology", topology.as_str(), "--dir", dir.to_str().unwrap()];
    refused(&["status", at[0], at[1], at[2], at[3]], 1, &["needs a token", "farshore up"]);
    make_authority(&topology, &dir);
    let run = |line: &'static str, code, says: &[&str]| refused(&line.split(' ').chain(at).collect::<Vec<_>>(), code, says);
    run("failover --to eu-west --at data", 2, &["--confirm-dead", "--accept-divergence", "--dry-run"]);
    run("failover --to eu-west --at noon --accept-divergence", 2, &["metadata"]);
    run("switchover --to eu-wets", 2, &["eu-west"]);
    run("failback --to us-east --timeout soon", 2, &["5m"]);
    for line in [
        "switchover demo --to eu-west",
        "failover --to eu-west --dry-run",
        "failback --to us-east",
        "fence --region us-east",
        "manifest show",
        "manifest export",
        "manifest dismiss demo",
    ] {
        run(line, 1, &["us-east", "eu-west", "no cluster of demo answers"]);
    }
}

#[test]
fn bad_usage_is_exit_code_2() {
    refused(&["node"], 2, &["name of a node"]);
    refused(&["node", "use-a", "use-b"], 2, &["one name"]);
    refused(&["node", "run", "use-x"], 2, &["no node", "use-x"]);
    refused(&["node", "use-x"], 2, &["no node", "use-x"]);
    refused(&["node", "replace", "use-b"], 2, &["--with"]);
    refused(&["node", "add", "use-d"], 2, &["declares no node", "use-d", "listen"]);
    refused(&["mirror", "add", "--region", "ap", "--node", "ap-a=127.0.0.1:1"], 2, &["new region", "--bucket"]);
    refused(&["replication", "disable", "--target", "eu-west"], 2, &["has nodes", "farshore mirror"]);
    refused(&["replication", "write-off", "--file", "/a", "--reason", "lost"], 2, &["--target"]);
    refused(&["replication", "limit", "--bandwidth", "fast"], 2, &["50MiB"]);
    refused(&["stats", "/proc"], 2, &["not in a mount"]);
    refused(&["worker"], 2, &["VOLUME"]);
    refused(&["upp"], 2, &["upp"]);
    refused(&["lag", "--topology", "/nonexistent/topology.toml"], 2, &["/nonexistent/topology.toml", "--topology"]);
    refused(&["replication", "stat"], 2, &["status"]);
    refused(&["ls", "somewhere"], 2, &["VOLUME:/PATH"]);
    refused(&["cp", "/a", "/b"], 2, &["VOLUME:/PATH"]);
}

#[test]
fn a_broken_topology_names_key_and_mend() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("t.toml");
    std::fs::write(&path, TOPOLOGY.replace("listen = \"127.0.0.1:7432\"", "lisen = \"127.0.0.1:7432\"")).unwrap();
    let dir = temp.path().join("world");
    let args = ["up", "--topology", path.to_str().unwrap(), "--dir", dir.to_str().unwrap()];
    refused(&args, 2, &["region.eu-west.nodes[1].lisen", "`listen`"]);
    assert!(!dir.exists(), "nothing is made before the topology is understood");
}

#[test]
fn up_with_a_held_port_names_key_and_port_and_starts_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, ports) = topology_on_free_ports(temp.path());
    let dir = temp.path().join("world");
    // Finds the port of the node `use-b` in the text of the file.
    let text = std::fs::read_to_string(&topology).unwrap();
    let line = text.lines().find(|line| line.contains("\"use-b\"")).unwrap();
    let port: u16 = line.split("127.0.0.1:").nth(1).unwrap().split('"').next().unwrap().parse().unwrap();
    assert!(ports.contains(&port));
    // A process that another test is starting may still have a copy of the socket by which the port was found.
    let bind =
        |_| TcpListener::bind(("127.0.0.1", port)).inspect_err(|_| std::thread::sleep(std::time::Duration::from_millis(50))).ok();
    let _held = (0..200).find_map(bind).unwrap();
    let args = ["up", "--topology", &topology, "--dir", dir.to_str().unwrap()];
    refused(&args, 1, &["region.us-east.nodes[1].listen", &port.to_string(), "change the key"]);
    assert!(!dir.join("pids").exists(), "nothing was started");
}

#[test]
fn up_in_a_directory_that_cannot_be_written() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, _) = topology_on_free_ports(temp.path());
    // Root can write everywhere, so the test puts a file where a directory must be.
    let file = temp.path().join("file");
    std::fs::write(&file, "x").unwrap();
    let dir = file.join("world");
    refused(&["up", "--topology", &topology, "--dir", dir.to_str().unwrap()], 1, &["cannot be written", "--dir"]);
}

#[test]
fn up_in_a_directory_with_other_files_or_another_world() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, _) = topology_on_free_ports(temp.path());
    let dir = temp.path().join("thesis");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("thesis.txt"), "x").unwrap();
    let args = ["up", "--topology", &topology, "--dir", dir.to_str().unwrap()];
    refused(&args, 2, &["holds files, and no deployment"]);
    refused(&["down", "--purge", "--dir", dir.to_str().unwrap()], 2, &["no deployment lives in"]);
    assert!(dir.join("thesis.txt").exists());
}

#[test]
fn with_no_world_up_lag_and_status_say_what_is_not_known() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, _) = topology_on_free_ports(temp.path());
    let dir = temp.path().join("world");
    let at = ["--topology", topology.as_str(), "--dir", dir.to_str().unwrap()];
    make_authority(&topology, &dir);
    let run = |verb: &[&str]| farshore(&[verb, at.as_slice()].concat());
    let check = run(&["lag", "demo", "--check", "--json"]);
    assert_eq!(check.status.code(), Some(4), "{}", stderr(&check));
    let view: serde_json::Value = serde_json::from_slice(&check.stdout).unwrap();
    assert_eq!((&view["stale"], &view["regions"][1]["region"]), (&true.into(), &"eu-west".into()));
    assert!(view["regions"][1]["committed"].is_null() && view["regions"][1]["blocks_behind"].is_null());
    assert_eq!(run(&["lag"]).status.code(), Some(1));
    let status = run(&["status", "--json"]);
    assert_eq!(status.status.code(), Some(1));
    let view: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(view["nodes"].as_array().unwrap().len(), 6);
    assert!(view["nodes"].as_array().unwrap().iter().all(|node| node["role"] == "down" && node["pid"].is_null()));
    let replication = run(&["replication", "status", "--json"]);
    assert_eq!(replication.status.code(), Some(1));
    let ls = run(&["ls", "nothere:/"]);
    assert_eq!(ls.status.code(), Some(2), "{}", stderr(&ls));
}

/// Returns the HTTP response for a path, if a server answers on this port.
fn page_at(port: u16, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok().filter(|length| *length > 0)?;
    Some(answer)
}

fn make_authority(topology: &str, dir: &Path) {
    let made = farshore(&["certificate", "init", "--topology", topology, "--dir", dir.to_str().unwrap()]);
    assert!(made.status.success(), "{}", stderr(&made));
}

#[test]
fn a_service_goes_on_when_the_disk_with_its_log_is_full() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, ports) = topology_on_free_ports(temp.path());
    make_authority(&topology, &temp.path().join("world"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_farshore"));
    command.args(["console", "--topology", &topology, "--dir"]).arg(temp.path().join("world")).env_remove("RUST_LOG");
    let mut console = command.stderr(File::options().write(true).open("/dev/full").unwrap()).spawn().unwrap();
    // The topology names the console's address first.
    let answer = wait_for("the console to answer or to end", Duration::from_secs(60), || match console.try_wait().unwrap() {
        Some(status) => Some(format!("it has ended: {status}")),
        None => page_at(ports[0], "/"),
    });
    assert!(answer.starts_with("HTTP/1"), "{answer}");
    assert!(process::signal(console.id(), libc::SIGTERM));
    assert!(console.wait().unwrap().success());
}

#[test]
fn a_worker_serves_its_own_metrics_also_while_it_waits_for_its_cluster() {
    let temp = tempfile::tempdir().unwrap();
    let (topology, _) = topology_on_free_ports(temp.path());
    let dir = temp.path().join("world");
    make_authority(&topology, &dir);
    std::fs::create_dir_all(dir.join("secrets")).unwrap();
    for region in ["us-east", "eu-west"] {
        std::fs::write(dir.join("secrets").join(format!("{region}.json")), r#"{"access_key":"a","secret_key":"s"}"#).unwrap();
    }
    let port = free_port();
    let mut command = Command::new(env!("CARGO_BIN_EXE_farshore"));
    command.args(["worker", "demo", "--region", "us-east", "--metrics", &format!("127.0.0.1:{port}")]);
    command.args(["--topology", &topology, "--dir"]).arg(&dir).env_remove("RUST_LOG");
    let mut worker = command.spawn().unwrap();
    let answer = wait_for("the worker to answer or to end", Duration::from_secs(60), || match worker.try_wait().unwrap() {
        Some(status) => Some(format!("it has ended: {status}")),
        None => page_at(port, "/metrics"),
    });
    assert!(answer.contains("farshore_build_info"), "{answer}");
    assert!(process::signal(worker.id(), libc::SIGTERM));
    assert!(worker.wait().unwrap().success());
}

#[test]
fn a_process_whose_starter_died_before_it_was_recorded_ends_by_itself() {
    let temp = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_farshore"));
    command.args(["node", "run", "use-a", "--dir"]).arg(temp.path()).env("FARSHORE_PID_FILE", temp.path().join("use-a.json"));
    let ended = process::run(&mut command, Duration::from_secs(60));
    assert!(ended.status.code() == Some(1) && ended.stderr.contains("has not recorded it"), "{}", ended.stderr);
}

#[test]
fn law_31_a_token_in_place_of_its_file_is_not_repeated() {
    let secret = "fst_0707070707070707_9f86d081884c7d65";
    for verb in [&["status"][..], &["ls", "demo:/"], &["worker", "demo"]] {
        let said = refused(&[verb, &["--token", secret]].concat(), 1, &["take the path of the file"]);
        assert!(!said.contains("9f86"), "{said}");
    }
    let help =
        Command::new(env!("CARGO_BIN_EXE_farshore")).args(["ls", "--help"]).env("FARSHORE_TOKEN", secret).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    assert!(help.contains("FARSHORE_TOKEN") && !help.contains("9f86"), "{help}");
    refused(&["status", "--token", "/etc/no.token"], 1, &["/etc/no.token"]);
}

#[test]
fn a_file_without_an_end_is_refused() {
    refused(&["plan", "--topology", "/dev/zero"], 2, &["/dev/zero", "more than 1048576 bytes"]);
    refused(&["status", "--token", "/dev/zero"], 1, &["/dev/zero", "more than 1048576 bytes"]);
    refused(&["warmup", "--file", "/dev/zero"], 1, &["/dev/zero", "more than 268435456 bytes"]);
}

#[test]
fn plan_checks_a_file_without_a_world() {
    let temp = tempfile::tempdir().unwrap();
    let (file, dir) = (temp.path().join("t.toml"), temp.path().join("world"));
    let args = ["plan", "--topology", file.to_str().unwrap(), "--dir", dir.to_str().unwrap()];
    std::fs::write(&file, TOPOLOGY.replace("\"7d\"", "\"1 week\"").replace("\"10s\"", "\"1m30s\"")).unwrap();
    refused(&args, 0, &["no deployment lives in", "farshore up"]);
    let checked = farshore(&[&args[..], &["--check"]].concat());
    assert!(checked.status.success() && checked.stdout.ends_with(b"t.toml is valid: 2 regions, 6 nodes\n"), "{checked:?}");
    std::fs::write(&file, TOPOLOGY.replace("\"7d\"", "\"1 month\"")).unwrap();
    refused(&args, 2, &["full_sync.every", "is not a duration"]);
    assert!(!dir.exists());
}
