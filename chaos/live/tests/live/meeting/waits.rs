//! `wait`, `info` and `lag` tell any token whether its data has arrived.

use super::SINGLE;
use farshore_client::internal::connecting::{TokenAccess, VolumeUrl};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, fuse, process, topology};
use farshore_types::Presence;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminClient;
use serde_json::Value;
use std::fs;

fn put(world: &World, path: &str) {
    fs::write(world.scratch("source").join("file"), path).unwrap();
    world.operate(PRIMARY, &format!("cp source/file demo:{path}")).done();
}

/// Runs a command on a machine that has only a token file. Returns its exit code and all that it prints.
fn with_only(world: &World, token: &str, line: &str) -> (i32, String) {
    let mut command = world.command(&Vec::from_iter(line.split(' ')));
    command.env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR").current_dir(world.scratch("client"));
    let ended = process::run(command.env("FARSHORE_TOKEN", world.scratch("").join(token)), 2 * SOON);
    (ended.status.code().unwrap(), String::from_utf8_lossy(&ended.stdout).into_owned() + &ended.stderr)
}

#[test]
fn law_41_what_wait_has_confirmed_survives_a_failover_at_the_data() {
    let world = World::start(SINGLE);
    let run = |line: &str| world.operate(PRIMARY, line);
    put(&world, "/earlier");
    // This file has no block of its own, but a failover at the data would go back to before the other one.
    fs::write(world.scratch("source").join("done"), "").unwrap();
    run("cp source/done demo:/").done();
    run("wait demo:/done --region eu-west --metadata --timeout 1m").done();
    run("replication pause").done();
    for what in ["demo", "demo:/earlier", "demo:/done", "demo:/done --data"] {
        let said = run(&format!("wait {what} --region eu-west --timeout 1m"));
        assert!(said.status.code() == Some(3) && said.stderr.contains("is paused"), "{what}: {said:?}");
    }
    run("replication resume").done();
    world.worker(MIRROR);
    run("wait demo:/done --region eu-west --timeout 1m").done();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    assert_eq!(world.operate(MIRROR, "cat demo:/done demo:/earlier").done().text(), "/earlier");
}

/// The token of the team names a top in another zone, and a block, as an operator sees them.
fn assert_others_files_are_hidden(world: &World) {
    let walk = |path: &[u8]| AdminCall::Walk { path: path.to_vec(), after: None };
    let Ok(AdminAnswer::Walked { page: Some(page), crossings }) = world.call(PRIMARY, walk(b"/")) else { panic!() };
    let top = crossings.iter().find(|it| it.names == [b"z2"]).unwrap();
    let presence = AdminCall::Presence { region: PRIMARY.into(), index: page.index, blocks: page.files[0].blocks.clone() };
    let (nodes, runtime) = ([world.address("use-a").unwrap()], tokio::runtime::Runtime::new().unwrap());
    for (token, sees, state) in [("all.token", true, Presence::Present), ("team.token", false, Presence::Dropped)] {
        let access = TokenAccess::read(&VolumeUrl::parse("demo").unwrap(), &world.scratch("").join(token)).unwrap();
        runtime.block_on(async {
            let client = AdminClient::new(access.identity, "demo", SOON);
            let walked = client.for_zone(top.zone).call_leader(&nodes, &walk(&top.within)).await;
            assert_eq!(walked.map(drop).map_err(|error| error.is_missing_path()), if sees { Ok(()) } else { Err(true) });
            assert_eq!(client.call_leader(&nodes, &presence).await.unwrap().1, AdminAnswer::Presence { blocks: vec![state] });
        });
    }
}

#[test]
fn any_token_asks_about_what_it_may_read_and_learns_of_nothing_else() {
    fuse::require_fuse();
    let world = crate::zones::start_from(3, || topology::made(SINGLE) + &topology::data_region());
    let run = |line: &str| world.operate(PRIMARY, line).done();
    run(&format!("cp -r {} demo:/z1/", world.scratch("team").display()));
    crate::zones::pin(&world, "/z1/team/far", 2);
    ["/z1/team/near", "/z1/team/far/file", "/secret", "/z2/secret"].into_iter().for_each(|path| put(&world, path));
    run("quota set demo:/z2 --inodes 5");
    run("token create demo --read-only --out all.token");
    run("token create demo --read-write --subdir /z1/team --out team.token");
    run("replication pause demo --reason private");
    let json = |token, line| serde_json::from_str::<Value>(&with_only(&world, token, line).1).unwrap();
    for (token, files) in [("all.token", 4), ("team.token", 2)] {
        let info = json(token, "info demo:/ --json");
        assert_eq!(
            [&info["files"], &info["regions"][PRIMARY]["present"], &info["regions"][MIRROR]["owed"]],
            [files; 3],
            "{info}"
        );
        let (code, said) = with_only(&world, token, "wait demo:/ --region eu-west --timeout 1m");
        assert!(code == 3 && said.contains("is paused"), "{said}");
        let (code, said) = with_only(&world, token, "lag demo --json");
        assert!(code == 0 && said.contains("data_seconds_behind") && !said.contains("private") && !said.contains("z2"), "{said}");
    }
    assert_eq!(json("team.token", "info demo:/far --blocks --json")["blocks"][0]["file"], "/far/file");
    for path in ["/z2/secret", "/../secret", "/.trash/x"] {
        let (code, said) = with_only(&world, "team.token", &format!("info demo:{path}"));
        assert!(code == 1 && said.contains("the volume has no"), "{path}: {said}");
    }
    assert_others_files_are_hidden(&world);

    run("replication resume demo");
    world.worker(PRIMARY);
    for line in ["wait demo:/far --region eu-west", "wait demo --region gcp-us", "wait demo /near --region gcp-us"] {
        let (code, said) = with_only(&world, "team.token", &format!("{line} --timeout 1m"));
        assert_eq!(code, 0, "{line}: {said}");
    }
    let mount = super::mount(&world, "mounted", &["--token", "team.token"]);
    assert_eq!(run(&format!("info {} --json", mount.join("far").display())).json()["regions"][MIRROR]["present"], 1);
    run(&format!("wait {} --region eu-west --timeout 1m", mount.join("near").display()));
    run("lag --token team.token");
}
