//! `farshore gateway` with boto3 and rclone. The cases are in `s3_cases.py` and `s3_web_cases.py`.

use super::{ONE_NODE, Server, cases, cases_command, client, make_tokens, run_example, succeed, write_through_mishaps};
use crate::compression::metric;
use farshore_live::browser::Browser;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, binary, fuse};
use serde_json::{Value, json};
use std::io::{Read, Write};

const CASES: &str = "s3_cases.py";
const WEB_CASES: &str = "s3_web_cases.py";

#[test]
fn objects_are_files_and_two_regions_agree_on_them() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let _mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let [here, there] = [PRIMARY, MIRROR].map(|region| Server::start(&world, "gateway", region, &[]));
    cases(&world, CASES, "Objects", &[&here, &there]);
    assert!(metric(&here.metrics, &["farshore_server_requests_total", "protocol=\"s3\"", "status=\"412\""]) > 0);
}

#[test]
fn top_directories_are_buckets_over_tls_and_uploads_expire() {
    let (world, _keys) = crate::encryption::encrypted_world("");
    let make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
                -out tls.crt -keyout tls.key";
    succeed(&world, client(&world, "openssl").args(make.split_whitespace()));
    let flags = ["--multi-buckets", "--upload-expiry", "3s", "--tls-certificate", "tls.crt", "--tls-key", "tls.key"];
    cases(&world, CASES, "Buckets", &[&Server::start(&world, "gateway", PRIMARY, &flags)]);
}

/// A gateway looks for idle uploads when it starts. Its successor lists them, because signatures need a right clock.
#[test]
fn law_6_a_gateway_whose_clock_is_a_month_ahead_removes_no_upload() {
    let world = World::start_with_faults(ONE_NODE);
    cases(&world, CASES, "Begun", &[&Server::start(&world, "gateway", PRIMARY, &[])]);
    let ahead = (30 * 24 * 3600).to_string();
    let _wrong = Server::of(&world, world.command(&["gateway", "demo"]).env("FAULTS_AHEAD", ahead));
    cases(&world, CASES, "StillOpen", &[&Server::start(&world, "gateway", PRIMARY, &[])]);
}

#[test]
fn keys_have_the_rights_of_their_tokens() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    std::fs::create_dir(mount.join("team")).unwrap();
    make_tokens(&world, &[("team", "--read-write --subdir /team"), ("reader", "--read-only"), ("appender", "--append")]);
    world.operate(PRIMARY, "quota set demo --path /team --capacity 1MiB").done();
    let made = world.operate(PRIMARY, "token create demo --read-write --out tokens/gone.token --json").done().json();
    let keys = world.operate(PRIMARY, "token keys tokens/gone.token").done().stdout;
    std::fs::write(world.scratch("").join("gone.keys"), keys).unwrap();
    let server = Server::start(&world, "gateway", PRIMARY, &["--tokens", "tokens"]);
    cases(&world, CASES, "Tokens", &[&server]);
    world.operate(PRIMARY, &format!("token revoke demo {}", made["id"].as_str().unwrap())).done();
    cases(&world, CASES, "Revoked", &[&server]);
}

#[test]
fn malformed_oversized_and_slow_requests_are_refused_and_a_killed_upload_leaves_the_old_object() {
    let world = World::start(ONE_NODE);
    let [one, other] = [PRIMARY; 2].map(|region| Server::start(&world, "gateway", region, &[]));
    cases(&world, CASES, "Limits", &[&one]);
    cases(&world, CASES, "Killed", &[&one, &other]);
}

#[test]
fn a_killed_gateway_a_killed_leader_and_a_switchover_lose_no_acknowledged_object() {
    write_through_mishaps("gateway", CASES);
}

#[test]
fn law_35_an_upload_whose_part_a_failover_has_lost_replaces_nothing() {
    let world = World::start(ONE_NODE);
    crate::backups::write(&world, "kept");
    world.worker(MIRROR);
    world.wait_recoverable();
    world.operate(PRIMARY, "replication pause demo").done();
    cases(&world, CASES, "PartWithoutCopy", &[&Server::start(&world, "gateway", PRIMARY, &[])]);
    crate::handovers::wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    let promoted = world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done().text();
    assert!(promoted.contains("~kept/00001"), "the upload is named by its key: {promoted}");
    world.operate(MIRROR, "config demo --bucket us-east=eu-west").done();
    cases(&world, CASES, "PartIsLost", &[&Server::start(&world, "gateway", MIRROR, &[])]);
}

#[test]
fn the_example_of_the_page_runs() {
    run_example("access/GATEWAY.md", "9000");
}

#[test]
fn urls_forms_hosts_parts_and_conditions_work_as_at_amazon() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let _mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let [here, there] =
        [PRIMARY, MIRROR].map(|region| Server::start(&world, "gateway", region, &["--domain", "s3.example.test"]));
    cases(&world, WEB_CASES, "Requests", &[&here, &there]);
}

#[test]
fn an_upload_in_parts_fits_into_a_quota_of_little_more_than_its_size() {
    let world = World::start_from(|| farshore_live::topology::with_trash(ONE_NODE));
    world.scratch("team");
    world.operate(PRIMARY, "cp -r team demo:/").done();
    make_tokens(&world, &[("team", "--read-write --subdir /team")]);
    let server = Server::start(&world, "gateway", PRIMARY, &["--tokens", "tokens"]);
    let mut command = cases_command(&world, WEB_CASES, "Quotas", &[&server]);
    command.envs(world.command(&[]).get_envs().filter_map(|(name, value)| Some((name, value?))));
    succeed(&world, command.env("FARSHORE_BIN", binary::farshore()));
}

#[test]
fn a_page_in_a_browser_uploads_and_downloads_by_presigned_requests() {
    const SCRIPT: &str = r#"async signed => {
        const text = 'from a page '.repeat(100000), form = new FormData();
        const put = await fetch(signed.put_object, { method: 'PUT', body: new Blob([text], { type: 'a/b' }) });
        const got = await fetch(signed.get_object, { headers: { Range: 'bytes=12-' } });
        const isSame = await got.text() === text.slice(12);
        Object.entries(signed.form.fields).forEach(([name, value]) => form.append(name, value));
        form.append('file', new Blob(['posted']), 'ü.txt');
        const posted = await fetch(signed.form.url, { method: 'POST', body: form });
        const deleted = await fetch(signed.delete_object, { method: 'DELETE' });
        const missing = await fetch(signed.get_object, { cache: 'no-store' });
        return [put.headers.get('ETag').length, got.status, isSame, posted.status, deleted.status, missing.status];
    }"#;
    let world = World::start(ONE_NODE);
    let of_page = Server::start(&world, "gateway", PRIMARY, &[]);
    let gateway = Server::start(&world, "gateway", PRIMARY, &["--cors-origin", &of_page.url]);
    cases(&world, WEB_CASES, "Presign", &[&gateway, &of_page]);
    let signed: Value = serde_json::from_slice(&std::fs::read(world.scratch("").join("signed.json")).unwrap()).unwrap();
    let mut browser = Browser::start();
    browser.open(signed["index.html"].as_str().unwrap());
    browser.until("the page", |browser| browser.evaluate("document.title") == "app");
    assert_eq!(browser.evaluate(&format!("({SCRIPT})({signed})")), json!([34, 206, true, 204, 204, 404]));
    assert_eq!(world.operate(PRIMARY, "cat demo:/posted/ü.txt").done().text(), "posted");

    // The browser reports the script that it has refused, which `evaluate` would take for a fault.
    browser.open(signed["guessed.html"].as_str().unwrap());
    let state = json!({ "expression": "[document.readyState, document.title].join()" });
    let mut shown = || browser.call("Runtime.evaluate", state.clone())["result"]["value"].take();
    let loaded =
        farshore_live::wait_for("the page", SOON, || Some(shown()).filter(|it| *it == "complete,safe" || *it == "complete,ran"));
    assert_eq!(loaded, "complete,safe");
}

#[test]
fn both_servers_listen_at_a_name_and_refuse_a_target_with_a_fragment() {
    let world = World::start(ONE_NODE);
    for verb in ["gateway", "webdav"] {
        let mut command = world.command(&[verb, "demo", "localhost:0", "--tokens", "."]);
        command.envs([("WEBDAV_USER", "a"), ("WEBDAV_PASSWORD", "password")]);
        let server = farshore_live::Daemon::start(&world, &mut command, verb, "is served at http://");
        let (mut stream, mut answer) = (std::net::TcpStream::connect(&server.said).unwrap(), String::new());
        let request =
            "DELETE /demo/#name HTTP/1.1\r\nHost: h\r\nAuthorization: Basic YTpwYXNzd29yZA==\r\nConnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer)).unwrap();
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("%23"), "{answer}");
    }
}
