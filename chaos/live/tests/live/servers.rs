//! Worlds on MinIO and SeaweedFS. These are the real servers, each as one process on loopback.

use crate::backups::{backup_to, is_listed, wait_busy, write};
use crate::keeping::Beside;
use crate::kept_keys::check_tokens_on;
use farshore_clouds::Cloud;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, process, topology, tree};
use farshore_objects::{BucketUrl, Credentials, open};
use serde_json::Value;
use std::fs;
use std::process::Command;

/// A world whose mirror and witness have their objects on this server. `sections` are added to its topology.
fn world_on(server: &Cloud, sections: &str) -> World {
    let bucket = |path| {
        format!("{{ url = {:?}, credentials = {{ file = {:?} }} }}", server.url_at(server.address(), path), server.keys_file())
    };
    World::start_from(|| {
        let made = topology::made(WorldOptions { nodes: 1, block_size: "64KiB" });
        let embedded = made.lines().find(|line| line.contains(&format!("embedded://{MIRROR}"))).unwrap();
        let witness = format!("fencing = \"witness\"\nwitness = {}\n", bucket("shore/witness"));
        made.replace(embedded, &format!("bucket = {}", bucket("shore/blocks"))) + &witness + sections
    })
}

/// Runs a line of the shell in which MinIO's client knows the server as `ALIAS`.
fn mc(server: &Cloud, line: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", line]).env("MC_CONFIG_DIR", server.file("mc")).env("MC_UPDATE", "off");
    process::succeed(command.env("MC_HOST_ALIAS", format!("http://owner:owner-secret@{}", server.address())), 3 * SOON)
}

/// What `doctor` finds on this machine about buckets and is not content with.
fn complaints(world: &World) -> Vec<Value> {
    let output = process::run(&mut world.command(&["doctor", "--json"]), 4 * SOON);
    let all = serde_json::from_slice::<Value>(&output.stdout).unwrap()["findings"].as_array().unwrap().clone();
    assert!(output.status.success(), "{all:?}");
    let is_bucket = |finding: &Value| finding["subject"] == "witness" || finding["subject"] == format!("bucket {MIRROR}");
    all.into_iter().filter(|finding| finding["from"] == "here" && is_bucket(finding) && finding["severity"] != "ok").collect()
}

#[test]
#[ignore = "needs MinIO, which `./verify --all servers` installs"]
fn doctor_warns_of_a_versioned_bucket_until_its_advice_is_followed() {
    let minio = Cloud::minio();
    let world = world_on(&minio, "");
    let shell = |line: &str| mc(&minio, line);
    assert_eq!(complaints(&world), [Value::Null; 0]);
    shell("mc version enable ALIAS/shore");
    for subjects in [vec![format!("bucket {MIRROR}"), "witness".to_owned()], vec!["witness".to_owned()]] {
        let found = complaints(&world);
        assert_eq!(found.iter().map(|finding| finding["subject"].as_str().unwrap()).collect::<Vec<_>>(), subjects, "{found:?}");
        assert!(found.iter().all(|finding| finding["check"] == "versioning" && finding["severity"] == "warning"), "{found:?}");
        shell(found[0]["mend"].as_str().unwrap().split('`').nth_back(1).unwrap());
    }
    assert_eq!(complaints(&world), [Value::Null; 0]);
    let versions =
        shell("for n in 1 2 3; do echo $n | mc -q pipe ALIAS/shore/x >/dev/null; done; mc ls --versions ALIAS/shore/x");
    assert_eq!(versions.lines().count(), 1, "a replaced object is gone: {versions}");
}

#[test]
#[ignore = "needs SeaweedFS, which `./verify --all servers` installs"]
fn a_world_starts_on_seaweedfs_and_doctors_that_run_at_once_pass_and_remove_their_probes() {
    const DOCTORS: usize = 3;
    let seaweedfs = Cloud::seaweedfs();
    let world = world_on(&seaweedfs, "");
    std::thread::scope(|scope| {
        for _ in 0..DOCTORS {
            scope.spawn(|| assert_eq!(complaints(&world), [Value::Null; 0]));
        }
    });
    let listed = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let keys = Credentials::from_file(&seaweedfs.keys_file()).unwrap();
        open(&BucketUrl::parse(&seaweedfs.url()).unwrap(), Some(keys)).await.unwrap().list("", None, 1000).await.unwrap()
    });
    let names: Vec<&str> = listed.objects.iter().map(|object| object.name.as_str()).collect();
    assert!(names.contains(&"blocks/demo/farshore_identity"), "{names:?}");
    // A stalled server may store the write of a racer that has given up, after the probe's removal. A later run removes it.
    let probes: Vec<&str> = names.into_iter().filter(|name| name.contains("doctor")).collect();
    assert!(probes.len() < DOCTORS && probes.iter().all(|name| name.contains("_race")), "{probes:?}");
}

#[test]
#[ignore = "needs MinIO, which `./verify --all servers` installs"]
fn law_31_each_token_opens_only_what_it_allows_on_minio() {
    check_tokens_on(&Cloud::minio(), true);
}

#[test]
#[ignore = "needs SeaweedFS, which `./verify --all servers` installs"]
fn law_31_each_token_opens_only_what_it_allows_on_seaweedfs() {
    check_tokens_on(&Cloud::seaweedfs(), true);
}

/// Takes a backup into the server's bucket, compares that bucket's listing with the metadata, and restores from that bucket alone.
fn back_up_and_restore(server: &Cloud) {
    let world = world_on(server, &backup_to(MIRROR));
    world.worker(MIRROR);
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    let (at, at_us) = write(&world, "brief");
    world.operate(PRIMARY, "rm demo:/brief").done();
    let (_, kept_us) = write(&world, "kept");
    wait_busy(&world, "both moments to be listed", || is_listed(&world, at_us) && is_listed(&world, kept_us));
    let compared = world.operate(PRIMARY, "heal demo --dry-run --json").done().json();
    let mirror = compared["regions"].as_array().unwrap().iter().find(|sync| sync["region"] == MIRROR).unwrap();
    assert!(mirror["missing"] == 0 && mirror["listed"].as_u64() >= Some(2), "{compared}");

    world.kill_region(PRIMARY);
    for (name, moment, file) in [("old", format!("--at {at}"), "brief"), ("last", String::new(), "kept")] {
        let restored = Beside(&world, world.scratch("").join(name));
        world.operate(MIRROR, &format!("restore demo --as {name} {moment}")).done();
        assert_eq!(restored.run(&format!("cat {name}:/{file}")).stdout, file.as_bytes());
    }
}

#[test]
#[ignore = "needs MinIO, which `./verify --all servers` installs"]
fn a_backup_on_minio_is_restored() {
    back_up_and_restore(&Cloud::minio());
}

#[test]
#[ignore = "needs MinIO, which `./verify --all servers` installs"]
fn a_backup_under_object_lock_is_restored() {
    let minio = Cloud::minio();
    mc(&minio, "mc rb --force ALIAS/shore; mc mb --with-lock ALIAS/shore; mc retention set --default compliance 1d ALIAS/shore");
    back_up_and_restore(&minio);
    let kept = mc(&minio, "mc retention info --recursive --versions ALIAS/shore/blocks/demo/");
    assert!(kept.lines().any(|line| line.contains("COMPLIANCE") && line.contains("backup")), "{kept}");
}

#[test]
#[ignore = "needs MinIO and SeaweedFS, which `./verify --all servers` installs"]
fn doctor_passes_the_real_servers_by_their_urls() {
    for server in [Cloud::minio, Cloud::seaweedfs].map(|start| start()) {
        let report = crate::doctor::check_url(&server.url(), &server.keys_file());
        let said = String::from_utf8_lossy(&report.stdout);
        assert!(report.status.success() && said.contains("directly"), "{said}{}", report.stderr);
    }
}

#[test]
#[ignore = "needs SeaweedFS, which `./verify --all servers` installs"]
fn a_backup_on_seaweedfs_is_restored() {
    back_up_and_restore(&Cloud::seaweedfs());
}

/// Syncs and imports a tree that MinIO's client has uploaded. It has names that continue those of directories, and more than one page.
fn take_in_a_tree_of_others(server: &Cloud) -> World {
    let world = World::start(WorldOptions { nodes: 1, block_size: "1MiB" });
    let (source, keys, url) =
        (world.scratch("source"), server.keys_file().display().to_string(), format!("{}/theirs", server.url()));
    let odd = [
        "lib.rs",
        "lib-x/b",
        "lib-x.c",
        "lib!",
        "lib0",
        "lib/a.b/c",
        "lib/a/d",
        "lib/a-1",
        "a b/é+%41&=",
        "日本/語",
        "z/a.b",
        "z/a/b",
    ];
    for name in odd.map(str::to_owned).into_iter().chain((0..1100).map(|number| format!("lib/{number}"))) {
        fs::create_dir_all(source.join(&name).parent().unwrap()).and_then(|()| fs::write(source.join(&name), &name)).unwrap();
    }
    mc(
        server,
        &format!(
            "mc --quiet cp --recursive {}/ ALIAS/shore/theirs/ && mc --quiet pipe 'ALIAS/shore/theirs/lib_$folder$' </dev/null",
            source.display()
        ),
    );
    let counts = |words: &str| world.operate(PRIMARY, &format!("{words} --json")).done().json();
    assert_eq!(counts(&format!("sync {url} back --src-credentials {keys}"))["copied"], 1112);
    tree::assert_equal(&source, &world.scratch("back"));
    let again = counts(&format!("sync source {url} --delete-dst --dst-credentials {keys}"));
    assert_eq!([&again["skipped"], &again["copied"], &again["deleted_dst"]], [1112, 0, 0]);
    assert_eq!(counts(&format!("sync {url} part --start lib.rs --end lib/0 --src-credentials {keys}"))["copied"], 2);
    fs::write(world.scratch("").join("import-credentials"), format!("{url} {keys}\n")).unwrap();
    assert_eq!(
        [&counts(&format!("import {url} demo:/in --mode 644"))["added"], &counts(&format!("import {url} demo:/in"))["unchanged"]],
        [1112; 2]
    );
    counts("sync demo:/in imported");
    tree::assert_equal(&source, &world.scratch("imported"));
    let sent = crate::other_buckets::upload_through(server, true);
    assert!(sent <= 16, "{sent} MiB");
    world
}

#[test]
#[ignore = "needs MinIO, which `./verify --all servers` installs"]
fn a_tree_of_others_comes_from_minio_also_without_credentials() {
    let minio = Cloud::minio();
    let world = take_in_a_tree_of_others(&minio);
    let anonymously = || world.operate(PRIMARY, &format!("sync {}/theirs/z public --src-credentials anonymous", minio.url()));
    assert!(anonymously().stderr.contains("without credentials"));
    mc(&minio, "mc anonymous set download ALIAS/shore");
    anonymously().done();
    tree::assert_equal(&world.scratch("source/z"), &world.scratch("public"));
}

#[test]
#[ignore = "needs SeaweedFS, which `./verify --all servers` installs"]
fn a_tree_of_others_comes_from_seaweedfs_and_a_key_that_it_cannot_store_fails_alone() {
    let seaweedfs = Cloud::seaweedfs();
    let world = take_in_a_tree_of_others(&seaweedfs);
    ["lib", "new", "z\\a.b"].iter().for_each(|name| fs::write(world.scratch("clash").join(name), "x").unwrap());
    let words = format!("sync clash {}/theirs -p 1 --dst-credentials {}", seaweedfs.url(), seaweedfs.keys_file().display());
    let partly = world.operate(PRIMARY, &words);
    assert!(partly.status.code() == Some(1) && partly.stderr.contains("1 copied (1 B), 2 failed"), "{partly:?}");
    assert_eq!(world.operate(PRIMARY, "cat demo:/in/z/a.b").done().text(), "z/a.b", "a backslash has replaced nothing");
}
