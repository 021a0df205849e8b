//! Today's program opens all that the release 2bf94daa has stored (law 26). `chaos/samples/2bf94daa/make` describes the sample.

use crate::first_hour::{json, soon};
use crate::hosts::{HOSTS, buckets};
use farshore_live::machines::Machines;
use farshore_live::sample::{self, NEW_AFTER_RESTORE, TIMES};
use farshore_live::world::{SOON, stand};
use farshore_live::{LineSpec, wait_for};
use farshore_types::MACHINE_VERSION;
use serde_json::Value;
use std::fs;
use std::path::Path;

/// The version that the release has written.
const VERSION: u32 = 3;
const VOLUMES: [&str; 2] = ["files", "vault"];
/// The hosts with their nodes. The first two start as after an upgrade, and the others as after a reboot.
const NODES: [(&str, &str); 4] = [("va1", "main-1"), ("va2", "main-2"), ("va3", "main-3"), ("eu1", "europe-1")];
const UPGRADED: usize = 2;

/// Starts so many of the nodes.
fn start(count: usize) -> Machines {
    let machines = Machines::start(&HOSTS[..7], LineSpec::default());
    // The release's mark of the present boot is the first line of that of a deployment beside it.
    let probe = "mkdir /var/probe; cd /var/probe; farshore format probe --bucket ./blocks
        head -n 1 $(find . -name state.mark) >~/mark; farshore down --purge";
    NODES[..UPGRADED].iter().for_each(|(host, _)| drop(machines.run(host, probe)));
    sample::unpack("2bf94daa/sample.tar.xz", &machines.hosts.dir(""));
    buckets(&machines.hosts);
    for (host, _) in &NODES[..count] {
        machines.run(host, "[ ! -e mark ] || find /var/lib -name state.mark -exec cp mark {} ';'");
        machines.run(host, "systemctl enable --now $(ls /etc/systemd/system/enabled)");
    }
    machines
}

fn assert_rebuilt(machines: &Machines) {
    wait_one_digest(machines);
    for (host, node) in NODES {
        let log = machines.run(host, &format!("cat farshore-node@{node}.log"));
        assert!(log.contains("rebuilt from a checkpoint") && !log.contains("is damaged"), "{log}");
    }
}

/// Waits until all zones serve. The move that is held up keeps writing entries to `files`, so this compares the digests of `vault`.
fn wait_one_digest(machines: &Machines) {
    soon(machines, "va1", "farshore ls files:/tree/homes --json && farshore wait files --region europe --metadata");
    wait_for("all nodes to have one digest", 2 * SOON, || {
        let status = json(machines, "va1", "status vault");
        (stand(&status, "main", 3)? == stand(&status, "europe", 1)?).then_some(())
    });
}

#[track_caller]
fn assert_described(listing: &str, root: &Path, except: &[&str]) {
    sample::assert_described(&format!("2bf94daa/listings/{listing}.txt"), root, except);
}

/// Mounts on the client's machine, which has only token files. Every block comes from a bucket unless the flags name a cache.
fn with_mount(machines: &Machines, volume: &str, flags: &str, check: impl FnOnce(&Path)) {
    let key = if volume == "vault" { "--encrypt-rsa-key /etc/farshore/vault.pem" } else { "" };
    let line = format!("farshore mount {volume} /mnt --token /etc/farshore/{volume}.token {key} --cache-size 0 --no-bgjob");
    machines.run("office", &format!("{line} --background --log mount.log {flags}"));
    check(&machines.path("office", "mnt"));
    machines.run("office", "farshore umount /mnt");
}

fn assert_whole(machines: &Machines, flags: &str) {
    with_mount(machines, "vault", flags, |root| assert_described("vault", &root.join("tree"), &[]));
    with_mount(machines, "files", flags, |root| {
        for (listing, directory) in [("files", "tree"), ("snapshots", ".snapshots"), ("trash", ".trash")] {
            assert_described(listing, &root.join(directory), &[]);
        }
    });
}

/// Repeats the commands that are recorded under a key.
fn assert_same_answers(machines: &Machines, key: &str) {
    let records: Value = serde_json::from_str(&sample::read("2bf94daa/records.json")).unwrap();
    for (line, stored) in records[key].as_object().unwrap() {
        let found = json(machines, "va1", line);
        assert!(sample::answer_agrees(line, stored, &found), "`{line}` has answered {stored}, and answers {found}");
    }
}

fn raise_and_restart(machines: &Machines) {
    for volume in VOLUMES {
        // The sessions of the killed clients last for an hour.
        let report = json(machines, "va1", &format!("upgrade {volume} --yes --force"));
        assert!(report["from"] == VERSION && report["to"] == MACHINE_VERSION, "{report}");
        assert_eq!(report["raised"], MACHINE_VERSION > VERSION);
    }
    // The nodes must also start from what both programs have written.
    NODES.iter().for_each(|(host, _)| machines.power_off(host));
    NODES.iter().for_each(|(host, _)| machines.boot(host));
    wait_one_digest(machines);
    let status = json(machines, "va1", "status");
    assert!(status["volumes"].as_array().unwrap().iter().all(|volume| volume["machine"] == MACHINE_VERSION), "{status}");
}

fn the_tokens_keep_their_rights(machines: &Machines) {
    let with = |token: &str, line: &str| format!("farshore {line} --token /etc/farshore/{token}.token");
    assert_eq!(machines.run("office", &with("team", "ls files:/..")), "far\nnear\nplaced\n");
    assert!(machines.run("office", &with("team", "cat files:/far/packed/9")).starts_with("small 9 "));
    assert!(machines.run("va2", "farshore token list files --token ../office/etc/farshore/operator.token").contains("team"));
    machines.refused("office", &with("revoked", "cat files:/tree/early/many/7"), "token");
    crate::first_hour::soon(machines, "va1", "farshore status | grep 'token files of a release before 0.4 have credentials'");
}

fn the_journal_is_committed_and_the_moves_end(machines: &Machines) {
    with_mount(machines, "files", "--cache-dir /var/lib/journal", |root| {
        let is_empty = |list: &Value| list.as_array().unwrap().is_empty().then_some(());
        wait_for("the journal to be committed", SOON, || is_empty(&json(machines, "va1", "staged list files --journals")));
        wait_for("the moves to end", 2 * SOON, || is_empty(&json(machines, "va1", "zone list files")["moves"]));
        assert_described("moving", &root.join("moving"), &TIMES);
    });
    assert_same_answers(machines, "moved");
}

fn the_backups_and_the_dump_come_back(machines: &Machines) {
    let check = |volume: &str, listings: &[(&str, &str)], except: &[&str]| {
        machines.run("va1", &format!("cd {volume}; farshore mount {volume} /mnt --no-bgjob --background"));
        for (listing, directory) in listings {
            assert_described(listing, &machines.path("va1", "mnt").join(directory), except);
        }
        machines.run("va1", "farshore umount /mnt");
    };
    machines.run("va1", "farshore restore files --at $(cat /var/lib/moment) --as old");
    check("old", &[("files", "tree"), ("snapshots", ".snapshots")], &NEW_AFTER_RESTORE);
    machines.run("va1", "(cd old; farshore down); farshore restore vault --as secret");
    check("secret", &[("vault", "tree")], &NEW_AFTER_RESTORE);
    machines.run("va1", "(cd secret; farshore down); mkdir copy; farshore load copy /var/lib/files.dump.zstd --primary main");
    // A load gives the inodes of further zones new numbers.
    check("copy", &[("files", "tree")], &["inode="]);
}

/// What the release has set up still acts. This changes the volume.
fn the_features_go_on(machines: &Machines) {
    machines.run("va1", "farshore trash restore files:/tree/team/gone; farshore zone move files:/tree/team --to 2");
    with_mount(machines, "files", "", |_| {
        machines.run(
            "office",
            "cd /mnt; diff -r tree/team tree/clone; [ tree/team/gone/second-name -ef tree/team/gone/inside/linked ]",
        );
        machines.refused("office", "truncate -s 1G /mnt/tree/team/near/large", "quota");
    });
    // With `--delete` it would wait for the sample's session lease of an hour.
    machines.run("va1", "farshore gc files; farshore fsck");
    machines.run("va1", "farshore node invite main-4 --region main | ssh va4 farshore node join --listen 10.1.0.14 --systemd");
    assert_eq!(machines.run("va4", "farshore apply"), "the deployment is as declared\n");
}

#[test]
fn law_26_the_sample_of_2bf94daa_is_whole_before_and_after_its_version_is_raised() {
    let machines = start(NODES.len());
    assert_rebuilt(&machines);
    assert!(
        machines.run("va1", "farshore audit files --since 2027-01-01T00:00:00Z --path /tree/team").contains("/tree/team/gone")
    );
    assert_same_answers(&machines, "commands");
    assert_whole(&machines, "");

    raise_and_restart(&machines);
    assert_same_answers(&machines, "commands");
    the_tokens_keep_their_rights(&machines);
    // The mirror's region has everything by itself.
    let (bucket, aside) = (machines.hosts.dir("office").join("bucket/files/chunks"), machines.hosts.dir("office").join("aside"));
    fs::rename(&bucket, &aside).unwrap();
    assert_whole(&machines, "--region europe --read-only");
    fs::rename(&aside, &bucket).unwrap();

    the_journal_is_committed_and_the_moves_end(&machines);
    the_backups_and_the_dump_come_back(&machines);
    the_features_go_on(&machines);
}

#[test]
fn law_26_the_sample_of_2bf94daa_is_whole_without_its_mirror() {
    let machines = start(NODES.len() - 1);
    soon(&machines, "va1", "farshore ls files:/tree/homes --json");
    assert_whole(&machines, "");
    with_mount(&machines, "files", "", |root| fs::write(root.join("new"), "new").unwrap());
}
