//! Worlds on MinIO and SeaweedFS. These are the real servers, each as one process on loopback.

use crate::backups::{backup_to, is_listed, wait_busy, write};
use crate::keeping::Beside;
use farshore_clouds::Cloud;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, process, topology};
use farshore_objects::{BucketUrl, Credentials, open};
use serde_json::Value;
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
    let shell = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-ec", line]).env("MC_CONFIG_DIR", minio.file("mc")).env("MC_UPDATE", "off");
        let ended = process::run(command.env("MC_HOST_ALIAS", format!("http://owner:owner-secret@{}", minio.address())), SOON);
        assert!(ended.status.success(), "{line}: {}", ended.stderr);
        String::from_utf8(ended.stdout).unwrap()
    };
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
#[ignore = "needs SeaweedFS, which `./verify --all servers` installs"]
fn a_backup_on_seaweedfs_is_restored() {
    back_up_and_restore(&Cloud::seaweedfs());
}
