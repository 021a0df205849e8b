//! The commands by which an operator looks at files, clients and events, and steers the copies.

use super::ONE;
use farshore_live::load::Load;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, topology, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::mpsc;

#[test]
fn info_wait_and_locate_follow_the_blocks_and_a_write_off_frees_the_watermark() {
    fuse::require_fuse();
    let world = World::start_with(ONE, &topology::data_region());
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let run = |line: &str| world.operate(PRIMARY, line);
    fs::create_dir(mount.join("d")).unwrap();
    fs::write(mount.join("d/early"), [1; 150_000]).unwrap();
    run("wait demo --region eu-west --data --timeout 1m").done();
    run("wait demo /d --region gcp-us --data --timeout 1m").done();
    assert_eq!([MIRROR, topology::DATA].map(|region| world.blocks(region).len()), [3, 3], "the buckets have what was waited for");

    run("replication pause").done();
    let early = world.blocks(PRIMARY);
    fs::write(mount.join("d/lost"), [2; 100_000]).unwrap();
    run("wait demo /d/lost --region eu-west --metadata --timeout 1m").done();
    for (line, code) in [("/d --region eu-west", 3), ("--region eu-west", 3), ("--region gcp-us --metadata", 2)] {
        assert_eq!(run(&format!("wait demo {line} --timeout 1s")).status.code(), Some(code), "{line}");
    }
    assert!(run("wait demo /none --region eu-west").stderr.contains("no /none"));
    let info = run("info demo:/d --json").done().json();
    assert_eq!([&info["files"], &info["bytes"], &info["regions"][PRIMARY]["present"]], [2, 250_000, 5], "{info}");
    assert_eq!(info["regions"][MIRROR], json!({ "present": 3, "owed": 2, "damaged": 0, "written_off": 0 }));
    assert_eq!(run("info demo:/d/lost --blocks").done().text().matches("owed").count(), 4);
    assert_eq!([PRIMARY, MIRROR].map(|region| run(&format!("locate --only-in {region}")).done().text()), ["/d/lost\n", ""]);

    let write_off = "replication write-off --target eu-west --file /d/lost";
    assert!(
        run(&format!("{write_off} --reason test")).done().text().contains("0 blocks"),
        "what has not failed is not written off"
    );
    let lost: Vec<_> =
        world.blocks(PRIMARY).into_iter().filter(|(name, _)| !early.contains_key(name)).map(|(_, path)| path).collect();
    let aside = |path: &std::path::Path| world.scratch("aside").join(path.file_name().unwrap());
    lost.iter().for_each(|path| fs::rename(path, aside(path)).unwrap());
    run("replication resume --target eu-west").done();
    let failing = || run("replication status --failing --target eu-west").done().text();
    wait_for("both blocks to fail", SOON, || (failing().matches("/d/lost").count() == 2).then_some(()));
    assert!(run(&format!("{write_off} --reason test")).done().text().contains("2 blocks written off"));
    world.wait_recoverable();
    assert_eq!(run("info demo:/d/lost --json").json()["regions"][MIRROR]["written_off"], 2);
    for line in ["wait demo /d --region eu-west --data", "wait demo --region eu-west --data"] {
        assert!(run(line).stderr.contains("written off"), "{line}");
    }
    run("wait demo /d/early --region eu-west --timeout 1m").done();
    lost.iter().for_each(|path| fs::rename(aside(path), path).unwrap());
    assert!(run(&format!("{write_off} --undo")).done().text().contains("2 blocks owed again"));
    run("replication retry").done();
    run("wait demo --region eu-west --data --timeout 1m").done();
    assert_eq!(world.blocks(MIRROR).len(), 5);

    world.kill_region(PRIMARY);
    let located = run("locate --only-in eu-west");
    assert_eq!(
        (located.status.code(), located.text().as_str()),
        (Some(4), "/d/lost\n"),
        "a mirror answers alone: {}",
        located.stderr
    );
}

#[test]
fn clients_are_listed_measured_drained_and_evicted() {
    fuse::require_fuse();
    let world = World::start(ONE);
    let [busy, mut idle] = ["busy", "idle"].map(|name| world.mount(MountSpec { name, ..MountSpec::default() }));
    let run = |line: &str| world.operate(PRIMARY, line).done();
    let (load, path) = (Load::steady(busy.path()), busy.path().display());
    wait_for("the writer to be the first", SOON, || {
        let first = run("top --count 1 --json").json()[0].take();
        (first["mount"] == path.to_string() && first["written_bytes"].as_f64() > Some(0.0)).then_some(())
    });
    wait_for("its profile", SOON, || run(&format!("profile {path} --count 1")).text().contains("\ncreate ").then_some(()));
    let totals = run(&format!("stats {path} --count 1 --interval 100ms --json")).json();
    assert!(
        ["written_bytes", "bucket_written_bytes", "memory_bytes"].iter().all(|key| totals[key].as_u64() > Some(0)),
        "{totals}"
    );
    let table = run(&format!("stats {path} --count 1 --interval 100ms")).text();
    assert!(
        table.lines().count() == 3 && table.lines().all(|line| line.len() == table.len() / 3 - 1),
        "the columns line up:\n{table}"
    );
    load.finish();

    let workers = || run("worker list --json").json()[MIRROR].take();
    let of =
        |list: Value, pid: u32| list.as_array().unwrap().iter().find(|it| it["pid"] == pid && it["kind"] != "worker").cloned();
    let worker = wait_for("the mount to be a worker", SOON, || of(workers(), idle.pid()));
    let name = format!("{}:{}", worker["host"].as_str().unwrap(), idle.pid());
    assert!(run("worker list").text().contains(&name));
    run(&format!("worker drain {name}"));
    let drained = wait_for("it to be drained", SOON, || {
        of(workers(), idle.pid()).filter(|it| it["state"] == "drained" && it["leases"] == 0)
    });
    fs::write(idle.join("after"), [3; 1_000_000]).unwrap();
    world.wait_recoverable();
    assert_eq!(of(workers(), idle.pid()).unwrap()["done"], drained["done"], "the other one has copied it all");

    let mut alone = world.command(&["worker", "demo"]).stderr(Stdio::null()).spawn().unwrap();
    wait_for("a worker without a mount", SOON, || of(workers(), alone.id()));
    run(&format!("worker drain {}:{}", worker["host"].as_str().unwrap(), alone.id()));
    assert!(wait_for("it to end", SOON, || alone.try_wait().unwrap()).success());

    let session = of(run("session list --json").json(), idle.pid()).unwrap()["id"].as_str().unwrap().to_owned();
    idle.kill();
    wait_for("its session to be away", SOON, || run("session list").text().contains("(away)").then_some(()));
    run(&format!("session evict demo {}", &session[..8]));
    assert!(!run("session list --json").text().contains(&session));
    assert!(world.operate(PRIMARY, "session evict nobody:1").stderr.contains("session list"));
}

/// Takes requests, and refuses the first one. Passes on the bodies of the others.
fn receiver(listener: TcpListener) -> mpsc::Receiver<Value> {
    let (bodies, received) = mpsc::channel();
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let mut body = vec![0; head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap()];
            reader.read_exact(&mut body).unwrap();
            write!(&stream, "HTTP/1.1 {} -\r\nconnection: close\r\n\r\n", if number == 0 { 503 } else { 204 }).unwrap();
            if number > 0 && bodies.send(serde_json::from_slice(&body).unwrap()).is_err() {
                return;
            }
        }
    });
    received
}

#[test]
fn law_31_events_reach_a_follower_and_a_webhook_and_a_bundle_has_no_secret() {
    // The worlds' commands reach this address without a proxy.
    let listener = TcpListener::bind("127.0.0.2:0").unwrap();
    let url = tempfile::NamedTempFile::new().unwrap();
    fs::write(&url, format!("http://{}/hooks/canary-of-the-url\n", listener.local_addr().unwrap())).unwrap();
    let received = receiver(listener);
    let world = World::start_with(ONE, &format!("[alerts] # canary-of-a-comment\nwebhook = {{ url_file = {:?} }}\n", url.path()));
    let run = |line: &str| world.operate(PRIMARY, line);
    wait_for("the first events", SOON, || run("events --kind epoch").text().contains("us-east is the primary").then_some(()));
    let mut follower =
        world.command(&["events", "--follow", "--json", "--kind", "replication"]).stdout(Stdio::piped()).spawn().unwrap();
    run("replication limit --target eu-west --bandwidth 2MiB/s --for 5m --reason rush-hour").done();
    let mut ids = vec![];
    wait_for("the webhook to get it", SOON, || {
        let body = received.try_recv().ok()?;
        ids.extend(body["events"].as_array().unwrap().iter().map(|event| event["id"].as_u64().unwrap()));
        body["text"].as_str().unwrap().contains("rush-hour").then_some(())
    });
    assert_eq!(ids, Vec::from_iter(1..=ids.len() as u64), "all in order, also those that it refused at first");
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("2.00 MiB/s")));
    follower.kill().and_then(|()| follower.wait()).unwrap();
    assert!(run("replication status").text().contains("limited to 2.0 MiB/s"));
    assert_eq!(run("events --since 2100-01-01T00:00:00Z").done().text(), "");

    let link = run("console --link --operator").done().text();
    run("debug bundle --output bundle.tar.gz").done();
    assert!(run("debug bundle --output bundle.tar.gz").stderr.contains("exists"));
    let unpacked = Command::new("tar").arg("xzOf").arg(world.dir().with_file_name("bundle.tar.gz")).output().unwrap().stdout;
    let all = String::from_utf8_lossy(&unpacked);
    assert!(
        ["rush-hour", "mirror-leader", "initial_primary", "the webhook takes no events"].iter().all(|word| all.contains(word))
    );
    let files = ["secrets", "tls"].into_iter().flat_map(|directory| fs::read_dir(world.dir().join(directory)).unwrap().flatten());
    let secrets: String = files.map(|file| fs::read_to_string(file.path()).unwrap_or_default() + " ").chain([link]).collect();
    let secrets: Vec<&str> =
        secrets.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| word.len() >= 20).collect();
    assert!(secrets.len() > 10);
    assert_eq!(secrets.into_iter().chain(["canary-of"]).find(|secret| all.contains(secret)), None);

    // The event of this restart comes too, and none before it is missing.
    world.kill_node("console");
    world.up();
    wait_for("the webhook to hear from the next console", SOON, || {
        let body = received.try_recv().ok()?;
        ids.extend(body["events"].as_array().unwrap().iter().map(|event| event["id"].as_u64().unwrap()));
        body["text"].as_str().unwrap().contains("it has seen nothing since").then_some(())
    });
    assert!(ids.windows(2).all(|pair| pair[1] <= pair[0] + 1), "{ids:?}");
}
