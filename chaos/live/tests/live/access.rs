//! Access control: tokens at mounts, commands and the bare protocol, in the primary's region and in the mirror's.

use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Caller, Mount, MountSpec, World, WorldOptions, fuse, process, wait_for};
use farshore_types::{ErrorKind, Ino, NewNode, Op, Query, QueryReply};
use farshore_wire::admin::AdminCall;
use farshore_wire::dial::{self, Dialer};
use farshore_wire::tls::{Identity, Material};
use farshore_wire::token::TokenFile;
use farshore_wire::v1::{self, hello::Kind, refused::Kind as Why};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Makes the file `tokens/NAME`, and returns the token's id.
fn create(world: &World, name: &str, options: &str) -> String {
    let made = world.operate(PRIMARY, &format!("token create demo --out tokens/{name} --json {options}")).done().json();
    made["id"].as_str().unwrap().to_owned()
}

fn file_of(world: &World, name: &str) -> PathBuf {
    world.scratch("tokens").join(name)
}

fn material(world: &World, name: &str) -> Material {
    TokenFile::read(&file_of(world, name)).unwrap().material()
}

fn mount(world: &World, token: &str, region: Option<&str>) -> Mount {
    world.mount(MountSpec { name: token, region, flags: &["--token", &format!("tokens/{token}")], within: None })
}

/// A volume with `/secret` and `/team/file`.
fn populated(options: WorldOptions) -> World {
    let world = World::start(options);
    fs::write(world.scratch("source/team").join("file"), "of the team").unwrap();
    fs::write(world.scratch("source").join("secret"), "of root").unwrap();
    world.operate(PRIMARY, "cp -r source/team source/secret demo:/").done();
    world
}

fn errno<T>(result: std::io::Result<T>) -> Option<i32> {
    result.err().map(|error| error.raw_os_error().unwrap())
}

fn wait_mirror_knows(world: &World, id: &str, knows: bool) {
    let listed = || world.operate(MIRROR, "token list --region eu-west").done().text();
    wait_for("the mirror to apply the token's entry", SOON, || (listed().contains(id) == knows).then_some(()));
}

#[test]
fn every_mode_subdirectory_and_address_is_checked_in_both_regions() {
    let world = populated(SINGLE);
    let cases = ["read-only", "append", "read-write"].into_iter().flat_map(|mode| ["/", "/team"].map(|subdir| (mode, subdir)));
    let cases: Vec<_> = cases.flat_map(|(mode, subdir)| ["127.0.0.0/8", "10.0.0.0/8"].map(|from| (mode, subdir, from))).collect();
    let made = cases.iter().enumerate().map(|(at, (mode, subdir, from))| {
        create(&world, &at.to_string(), &format!("--{mode} --subdir {subdir} --from {from} --from ::1"))
    });
    wait_mirror_knows(&world, &made.collect::<Vec<_>>().pop().unwrap(), true);
    let names = Caller::open(&world, PRIMARY, [99; 16]).tree();
    let ino = |name: &str| names.iter().find(|entry| entry.name == name.as_bytes()).unwrap().attr.ino;
    let addresses = ["use-a", "euw-a"].map(|node| world.address(node).unwrap());
    for (at, (mode, subdir, from)) in cases.into_iter().enumerate() {
        let identity = Identity::fixed(material(&world, &at.to_string())).unwrap();
        let open =
            |region: usize, kind| Caller::open_as(&world, &identity, &addresses[region], kind, [at as u8 * 4 + kind as u8; 16]);
        let (case, is_near, writes) = (format!("{mode} {subdir} {from}"), from.starts_with("127"), mode != "read-only");
        for region in [0, 1] {
            let works = is_near && mode == "read-write" && subdir == "/";
            assert_eq!(open(region, Kind::Worker).err(), (!works).then_some(Why::Denied), "{case}");
            match open(region, Kind::Reader) {
                Ok(mut reader) => {
                    assert_eq!((is_near, reader.finds(ino("file")), reader.finds(ino("secret"))), (true, true, subdir == "/"))
                }
                Err(why) => assert_eq!((why, is_near), (Why::Denied, false), "{case}"),
            }
        }
        assert!(open(1, Kind::Writer).is_err(), "{case}");
        let mut writer = match open(0, Kind::Writer) {
            Ok(writer) if is_near => writer,
            other => {
                assert_eq!((other.err(), is_near), (Some(Why::Denied), false), "{case}");
                continue;
            }
        };
        let make = |parent| Op::Make { parent, name: format!("new-{at}").into(), node: NewNode::File, mode: 0, uid: 0, gid: 0 };
        if !writes {
            // Its session is only for locks.
            writer.say(0, 1, &[make(ino("team"))]);
            assert_eq!(writer.refusal(), Some(Why::Denied), "{case}");
            continue;
        }
        let remove = Op::Unlink { parent: ino("team"), name: format!("new-{at}").into() };
        let errors: Vec<_> =
            writer.ask(0, 1, &[make(ino("team")), remove, make(Ino::ROOT)]).into_iter().map(Result::err).collect();
        assert_eq!(
            errors,
            [None, (mode == "append").then_some(ErrorKind::Denied), (subdir != "/").then_some(ErrorKind::Stale)],
            "{case}"
        );
    }
    no_trick_of_the_protocol_gets_further(&world, &addresses[0], ino("team"));
    only_operators_make_operators_calls(&world);
    an_expiry_ends_open_sessions_in_both_regions(&world, &addresses);
    certificates_are_brought_along_and_renewed(&world);
    a_revoked_token_cannot_fill_a_node(&world, &addresses[0]);
    another_user_gets_nothing(&world);
    assert!(!world.dir().join("nodes/use-a/audit").exists(), "without `audit`, nothing of all this is recorded");
}

fn no_trick_of_the_protocol_gets_further(world: &World, address: &str, team: Ino) {
    create(world, "team", "--read-write --subdir /team --no-background-jobs");
    let own = material(world, "team");
    let open = |material: &Material, kind, session| {
        Caller::open_as(world, &Identity::fixed(material.clone()).unwrap(), address, kind, session)
    };
    let (rest, last) = own.token.split_at(own.token.len() - 1);
    for token in [String::new(), "fst_".to_owned(), format!("{rest}{}", if last == "0" { 1 } else { 0 })] {
        assert_eq!(open(&Material { token, ..own.clone() }, Kind::Reader, [90; 16]).err(), Some(Why::Denied));
    }
    assert_eq!(open(&own, Kind::Worker, [91; 16]).err(), Some(Why::Denied));
    assert_eq!(open(&own, Kind::Writer, [99; 16]).err(), Some(Why::SessionLost), "that session is the operator's");
    assert_eq!(open(&own, Kind::Reader, [94; 16]).unwrap().report(), Some(Why::Denied));
    // A session that asks for a directory hears of its new names.
    let mut spy = open(&own, Kind::Reader, [92; 16]).unwrap();
    assert!(!spy.finds(Ino::ROOT) && spy.finds(team));
    for path in ["hidden", "team/seen"] {
        world.operate(PRIMARY, &format!("cp source/secret demo:/{path}")).done();
    }
    assert_eq!(spy.query(&Query::Parent { ino: team }), QueryReply::Parent(team));
    let has = |name: &str| spy.names_heard.iter().any(|heard| heard == name.as_bytes());
    assert!(has("seen") && !has("hidden"), "{:?}", spy.names_heard);

    // A repeated request is answered as the first one was, and must not make its client hear of the directory that it names.
    let mut spy = open(&own, Kind::Writer, [93; 16]).unwrap();
    let make = |parent| Op::Make { parent, name: "made".into(), node: NewNode::Directory, mode: 0, uid: 0, gid: 0 };
    assert_eq!(spy.ask(0, 1, &[make(team)]), spy.ask(0, 1, &[make(Ino::ROOT)]));
    world.operate(PRIMARY, "cp source/secret demo:/unheard").done();
    assert!(spy.finds(team) && !spy.names_heard.contains(&b"unheard".to_vec()));
    // No entry of the log could hold this one.
    assert!(!spy.is_answered(2, &Op::Unlink { parent: team, name: vec![b'x'; 5 << 20] }));
    world.operate(PRIMARY, "rm demo:/unheard").done();
}

fn only_operators_make_operators_calls(world: &World) {
    let boss = create(world, "boss", "--operator");
    let pause = |token: &str| world.operate(PRIMARY, &format!("replication pause demo --target us-east --token tokens/{token}"));
    let refused = world.operate(PRIMARY, "token create demo --read-write --out tokens/more --token tokens/team");
    assert!(refused.stderr.contains("for operators") && !file_of(world, "more").exists(), "{}", refused.stderr);
    assert!(pause("team").text().contains("for operators"));
    pause("boss").done();
    world.operate(PRIMARY, &format!("token revoke demo {boss}")).done();
    assert!(pause("boss").text().contains("was revoked"));
    create(world, "brief", "--read-only --expires 1ms");
    assert!(world.operate(PRIMARY, "ls demo:/ --token tokens/brief").stderr.contains("expired at"));
}

fn an_expiry_ends_open_sessions_in_both_regions(world: &World, addresses: &[String; 2]) {
    // On a busy machine a short life may be over before the sessions are open.
    let mut seconds = 1;
    let mut readers = wait_for("two sessions of a token that soon expires", SOON, || {
        seconds *= 2;
        create(world, "soon", &format!("--read-only --expires {seconds}s"));
        let identity = Identity::fixed(material(world, "soon")).unwrap();
        addresses
            .iter()
            .map(|address| Caller::open_as(world, &identity, address, Kind::Reader, [95; 16]).ok())
            .collect::<Option<Vec<_>>>()
    });
    for reader in &mut readers {
        assert_eq!(wait_for("the session to end", SOON, || reader.refusal()), Why::Denied);
    }
}

/// The world's directory has no key of the authority meanwhile, as a host has none.
fn certificates_are_brought_along_and_renewed(world: &World) {
    let (run, tls) = (|line: &str| world.operate(PRIMARY, line), world.dir().join("tls"));
    for verb in ["client ada", "client root --operator", "node renewed --expires 100d"] {
        run(&format!("certificate {verb} --out brought")).done();
    }
    fs::rename(tls.join("ca.key"), tls.join("away")).unwrap();
    let create = "token create demo --operator --out tokens/ada";
    assert!(run(create).stderr.contains("--certificate and --key"));
    assert!(run(&format!("{create} --certificate brought/node.pem --key brought/node.key")).stderr.contains("not for client."));
    run(&format!("{create} --certificate brought/client.pem --key brought/client.key")).done();
    fs::rename(tls.join("away"), tls.join("ca.key")).unwrap();

    let days = |node| {
        Some(world.node(node)?["certificate_expires"].as_u64()?.checked_sub(farshore_wire::wall_us() / 1_000_000)? / 86_400)
    };
    let (mut open, pids) = (Caller::open(world, PRIMARY, [96; 16]), world.pids());
    assert!(days("use-a") > Some(100));
    for file in ["node.key", "node.pem"] {
        fs::rename(world.scratch("brought").join(file), tls.join(file)).unwrap();
    }
    wait_for("the nodes to use their new files", SOON, || (["use-a", "euw-a"].map(days) == [Some(99); 2]).then_some(()));
    assert!(open.finds(Ino::ROOT) && world.pids() == pids);
    for token in ["tokens/ada", "brought/operator.token"] {
        run(&format!("token list --token {token}")).done();
    }
}

/// A node answers a question for its health also without a valid token, but only a small one. Other connections of the address go on.
fn a_revoked_token_cannot_fill_a_node(world: &World, address: &str) {
    let [valid, revoked] = ["team", "boss"].map(|name| Identity::fixed(material(world, name)).unwrap());
    let mut reader = Caller::open_as(world, &valid, address, Kind::Reader, [97; 16]).unwrap();
    let is_answered = |identity: &Identity, bytes: usize| {
        let mut call = serde_json::to_vec(&AdminCall::Health).unwrap();
        call.resize(bytes, b' ');
        let header = Some(v1::Header { token: identity.token(), ..farshore_wire::header("demo", 0) });
        let mut request = dial::request(identity, v1::AdminRequest { header, call: call.into() });
        request.metadata_mut().insert(farshore_wire::admin_client::KNOWS_ZONES, "1".parse().unwrap());
        let asked = async { Dialer::of_operator(identity.clone(), SOON).admin(address).unwrap().call(request).await };
        tokio::runtime::Runtime::new().unwrap().block_on(asked).is_ok()
    };
    assert!(is_answered(&valid, 4_000_000) && is_answered(&revoked, 1000) && !is_answered(&revoked, 4_000_000));
    assert_eq!(reader.refusal(), None);
}

/// The user `nobody` has the program and the topology, and makes an authority with the world's name.
fn another_user_gets_nothing(world: &World) {
    let home = tempfile::tempdir().unwrap();
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o777)).unwrap();
    fs::write(home.path().join("topology.toml"), fs::read(world.dir().join("topology.toml")).unwrap()).unwrap();
    // The directories above the program may be closed to that user.
    let program = File::open(farshore_live::binary::farshore()).unwrap();
    let run = |line: &str| {
        let mut command = std::process::Command::new(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&program)));
        process::run(command.args(line.split(' ')).env_clear().current_dir(home.path()).uid(65534).gid(65534), SOON)
    };
    let refused = run(&format!("token list --dir {}", world.dir().display()));
    assert!(refused.stderr.contains("Permission denied"), "{}", refused.stderr);
    assert!(run("certificate init").status.success());
    for line in ["rm demo:/secret", "token list", "replication pause demo"] {
        let refused = run(line);
        let said = String::from_utf8_lossy(&refused.stdout) + &refused.stderr[..];
        assert!(!refused.status.success() && said.contains("not trusted"), "{line}: {said}");
    }
    assert_eq!(world.operate(PRIMARY, "cat demo:/secret").done().text(), "of root");
}

#[test]
fn mounts_keep_to_their_tokens_and_lose_them_at_a_revocation_also_over_a_leader_change() {
    fuse::require_fuse();
    let world = populated(WorldOptions { nodes: 3, ..SINGLE });
    let team = create(&world, "team", "--read-write --subdir /team");
    create(&world, "log", "--append --subdir /team");
    let far = create(&world, "far", "--read-only --subdir /team");
    wait_mirror_knows(&world, &far, true);
    let (writer, logger, reader) = (mount(&world, "team", None), mount(&world, "log", None), mount(&world, "far", Some(MIRROR)));
    a_subdirectory_is_a_whole_file_system(&world, &writer, &reader);
    an_appender_changes_nothing_that_is_there(&logger);
    assert_eq!(errno(fs::write(reader.join("new"), "")), Some(libc::EROFS));

    let open = File::open(writer.join("file")).unwrap();
    let mut unsynced = File::create(writer.join("unsynced")).unwrap();
    world.operate(PRIMARY, &format!("token revoke demo {}", create(&world, "early", "--read-only"))).done();
    world.kill_node(&world.wait_leader(PRIMARY));
    write_durably(&writer.join("after"), b"the next leader knows the token").unwrap();
    assert!(world.operate(PRIMARY, "ls demo:/ --token tokens/early").stderr.contains("was revoked"));
    unsynced.write_all(b"written in time").unwrap();
    for id in [&team, &far] {
        world.operate(PRIMARY, &format!("token revoke demo {id}")).done();
    }
    assert!(fs::create_dir(writer.join("late")).is_err() && !logger.join("late").exists());
    assert_eq!(errno(File::open(writer.join("file"))), Some(libc::EACCES));
    // It fails, unless the mount has committed the data by itself before the revocation.
    let _ = unsynced.sync_all();
    wait_mirror_knows(&world, &far, false);
    wait_for("the reader's promises to end", SOON, || {
        (errno(File::open(reader.join("file"))) == Some(libc::EACCES)).then_some(())
    });
    let revoked = material(&world, "team");
    create(&world, "team", "--read-write --subdir /team");
    wait_for("the mount to use the new token in its file", SOON, || write_durably(&writer.join("again"), b"again").ok());
    wait_for("the data that waited to be committed", SOON, || unsynced.sync_all().ok());
    assert_eq!(world.operate(PRIMARY, "cat demo:/team/unsynced").done().text(), "written in time");
    assert_eq!(std::io::read_to_string(open).unwrap(), "of the team");
    no_secret_is_shown(&world, &[revoked, material(&world, "team"), material(&world, "log"), material(&world, "far")]);
}

fn a_subdirectory_is_a_whole_file_system(world: &World, writer: &Mount, reader: &Mount) {
    let names = |mount: &Mount| fs::read_dir(mount.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
    assert_eq!((names(writer), names(reader)), (vec!["file".into()], vec!["file".into()]));
    fs::create_dir_all(writer.join("a/b")).unwrap();
    write_durably(&writer.join("a/b/new"), b"new").unwrap();
    fs::rename(writer.join("a/b/new"), writer.join("new")).unwrap();
    fs::set_permissions(writer.path(), fs::Permissions::from_mode(0o751)).unwrap();
    assert_eq!(fs::metadata(writer.join("a/..")).unwrap().ino(), Ino::ROOT.0);
    assert_eq!(world.operate(PRIMARY, "cat demo:/team/new").done().text(), "new");
    assert_eq!(world.operate(PRIMARY, "cat demo:/../new --token tokens/team").done().text(), "new");
    assert!(!world.operate(PRIMARY, "cat demo:/../secret --token tokens/team").status.success());
    let has_arrived = || {
        fs::read(reader.join("new")).is_ok_and(|read| read == b"new") && reader.path().metadata().unwrap().mode() & 0o777 == 0o751
    };
    wait_for("the mirror's mount to show the changes of its root", SOON, || has_arrived().then_some(()));
}

fn an_appender_changes_nothing_that_is_there(logger: &Mount) {
    let path = logger.join("log");
    let parts = [vec![1; 10], vec![2; 10], vec![3; 300_000], vec![4; 10]];
    for part in &parts {
        let mut log = File::options().create(true).append(true).open(&path).unwrap();
        log.write_all(part).and_then(|()| log.sync_all()).unwrap();
    }
    let overwrite =
        || File::options().write(true).open(&path).and_then(|mut log| log.write_all(b"x").and_then(|()| log.sync_all()));
    let attempts = [overwrite(), fs::write(&path, ""), fs::remove_file(&path), fs::rename(&path, logger.join("other"))];
    assert_eq!(attempts.map(errno), [Some(libc::EACCES); 4]);
    assert!(fs::read(&path).unwrap() == parts.concat());
}

/// Law 31: not in a log, an argument list, a metric or an answer, and no node has it on its disk.
fn no_secret_is_shown(world: &World, tokens: &[Material]) {
    let of_files = |directory: PathBuf| -> Vec<String> {
        let files = fs::read_dir(directory).unwrap().filter_map(|entry| fs::read(entry.unwrap().path()).ok());
        files.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
    };
    let mut shown = [of_files(world.dir().join("logs")), crate::demo::processes_of(world.scratch("").as_path())].concat();
    shown.extend([world.client_logs(), world.status().to_string(), crate::lag::console(world, "/metrics")]);
    shown.extend(["token list", "token list --json", "doctor"].map(|line| world.operate(PRIMARY, line).text()));
    assert!(world.client_logs().contains("was revoked"), "the mounts say why they are denied");
    for Material { token, key, .. } in tokens {
        let secrets = [token.rsplit('_').next().unwrap(), key.lines().nth(2).unwrap()];
        assert!(!shown.iter().any(|text| secrets.iter().any(|secret| text.contains(secret))));
    }
    for pid in world.pids().values() {
        assert_eq!(
            fs::read_to_string(format!("/proc/{pid}/coredump_filter")).unwrap(),
            "00000000\n",
            "a core dump has no memory"
        );
    }
    let search =
        |text: &str| std::process::Command::new("grep").args(["-rqaF", text]).arg(world.dir().join("nodes/euw-a")).status();
    assert_eq!(["/team", &tokens[1].token].map(|text| search(text).unwrap().success()), [true, false]);
}
