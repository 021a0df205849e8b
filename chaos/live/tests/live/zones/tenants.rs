//! Quotas and tokens whose trees lie in several zones (law 43).

use super::features::Site;
use super::{SMALL, pin, set, start_from, zone_of};
use crate::locks::{fails, run as sh};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, Shell, fuse, topology, wait_for};

/// Makes files in a directory until that fails, and prints the error.
const FILL: &str = "fill() { n=0; while e=$(mkfifo $1/$2$n 2>&1); do n=$((n + 1)); done; echo ${e##*: }; }";

#[test]
fn law_43_a_quota_and_a_token_cover_a_tree_in_three_zones() {
    let mut site = Site::start("");
    site.sh(FILL);
    assert_eq!(site.json("quota set demo:/z1 --inodes 60")["used_inodes"], 6);
    writers_in_all_zones_fill_the_quota_exactly(&mut site);
    a_confined_mount_has_the_whole_tree(&mut site);
    write_back_keeps_within_the_volumes_quota(&mut site);
    site.run("fsck demo");
}

fn writers_in_all_zones_fill_the_quota_exactly(site: &mut Site) {
    pin(&site.world, "/z1/late", 2);
    let errors = site.sh("(for d in z1 z1/late z1/d/deep z1/d/deep/back; do fill $d a & done; wait) | uniq");
    assert_eq!([errors, site.sh("find z1 -mindepth 1 | wc -l")], ["Disk quota exceeded", "60"]);
    wait_for("df to count all zones", SOON, || (site.sh("stat -f -c '%c %d' z1/late") == "60 0").then_some(()));
    let audited = site.run("audit demo --path /z1");
    assert_eq!(audited.matches("/z1/late/a").count().to_string(), site.sh("echo $(($(ls z1/late | wc -l) + 1))"), "{audited}");

    site.world.worker(MIRROR);
    site.run("switchover demo --to eu-west");
    site.sh("find z1 -type p -delete; fill z1/d/deep/back b");
    assert_eq!(site.sh("ls z1/d/deep/back | grep -c b"), "53");
    site.sh("rm z1/d/deep/back/b*");
    assert_eq!(site.json("quota list demo")["quotas"][0]["used_inodes"], 7);
}

fn a_confined_mount_has_the_whole_tree(site: &mut Site) {
    let token = site.world.scratch("tokens").join("z1.token").display().to_string();
    site.run(&format!("token create demo --read-write --subdir /z1 --out {token}"));
    site.run("zone pin demo:/z1 --spread");
    let flags = &["--token", &token];
    let tenant = site.world.mount(MountSpec { name: "tenant", region: Some(PRIMARY), flags, ..MountSpec::default() });
    let (mut shell, describe) = (Shell::start(tenant.path()), "find d late -printf '%p %i %m\\n' | sort; cat d/deep/back/f");
    sh(&mut shell, "echo new > d/deep/back/f; mv d/deep/f d/deep/g; mkdir 0");
    assert_eq!(zone_of(tenant.join("0")), 1);
    let before = sh(&mut shell, describe);
    assert_eq!(site.sh(&format!("(cd z1; {describe})")), before);
    assert!(fails(&mut shell, "rmdir d/deep"));
    assert_eq!(sh(&mut shell, "exec 3< d/deep/g; rm -r d late 0; cat <&3; exec 3<&-; ls"), "old\nf");

    site.run("quota delete demo:/z1");
    site.run("trash restore demo:/z1/d");
    wait_for("the restored tree", SOON, || tenant.join("d/deep/back/f").exists().then_some(()));
    assert_eq!(sh(&mut shell, "cat d/deep/back/f"), "new");
}

fn write_back_keeps_within_the_volumes_quota(site: &mut Site) {
    let used = site.json("quota set demo:/ --capacity 1GiB")["used_bytes"].as_u64().unwrap();
    let fast =
        site.world.mount(MountSpec { name: "fast", region: Some(MIRROR), flags: &["--writeback"], ..MountSpec::default() });
    let mut shell = Shell::start(fast.path());
    sh(&mut shell, "for n in $(seq 9); do echo kept > z2/$n; done");
    wait_for("a reservation", SOON, || {
        sh(&mut shell, "touch z2/1");
        (site.json("quota list demo")["reserved_bytes"] != 0).then_some(())
    });
    let rest = (1 << 30) - used - 9 * 4096;
    assert!(site.sh(&format!("truncate -s {} large 2>&1 || true", rest + 1)).contains("No space left"));
    wait_for("the reservation to come back", SOON, || {
        (!fails(&mut site.shell, &format!("truncate -s {rest} large"))).then_some(())
    });
    assert!(fails(&mut shell, "touch z2/more"));
    assert_eq!(site.sh("cat z2/* | wc -l"), "9");
}

#[test]
fn refusals_name_the_quota_and_the_dead_zone() {
    fuse::require_fuse();
    let world = start_from(3, || topology::without_mirror(SMALL) + &set(PRIMARY, "use-s", 2));
    let [user, stuck] =
        ["user", "stuck"].map(|name| world.mount(MountSpec { name, flags: &["--durable", "close"], ..MountSpec::default() }));
    let mut shell = Shell::start(user.path());
    sh(&mut shell, "mkdir few small; touch small/f z1/f; chown 7 z1/f");
    sh(&mut Shell::start(stuck.path()), "touch z2/f; chown 7 z2/f");
    for quota in ["demo:/few --inodes 1", "demo:/small --capacity 8KiB", "demo --uid 7 --capacity 1MiB"] {
        world.operate(PRIMARY, &format!("quota set {quota}")).done();
    }
    // `stat` tells the mount of the quotas, so that it refuses the write itself. It creates the other file before the cluster does.
    assert!(fails(&mut shell, "stat -f small; dd if=/dev/zero of=small/f bs=64K count=1"));
    assert!(fails(&mut shell, "mkdir few/d; dd if=/dev/zero of=few/d/f count=1 conv=fsync"));
    assert!(fails(&mut shell, "cp /etc/passwd few/d/g"));
    let log = world.client_logs();
    assert_eq!(
        ["(/small) has too little", "(/few) has too little", "rewound"].map(|it| log.matches(it).count()),
        [1, 1, 0],
        "{log}"
    );
    // The mount creates a file itself only if it has just heard from the cluster, which a stall can prevent.
    wait_for("the log to name a refused creation", SOON, || {
        let is_named = world.client_logs().lines().any(|line| line.contains("refused written data") && line.contains("make "));
        assert!(is_named || fails(&mut shell, "rm -r few/d; mkdir few/d; dd if=/dev/zero of=few/d/f count=1 conv=fsync"));
        is_named.then_some(())
    });

    world.kill_node("use-s");
    let takeover = format!(
        "mount demo {} --cache-dir {} --durable close --takeover",
        stuck.path().display(),
        world.scratch("cache").display()
    );
    std::thread::scope(|scope| {
        let grown = scope.spawn(|| std::fs::File::options().write(true).open(user.join("z1/f"))?.set_len(1000 << 10));
        for (line, words) in
            [(&*takeover, "no contact with zone 2"), ("quota set demo --gid 9 --inodes 5 --timeout 5s", "limits are stored")]
        {
            let output = world.operate(PRIMARY, line);
            assert!(!output.status.success() && output.stderr.contains(words), "{line}: {}", output.stderr);
        }
        assert_eq!(grown.join().unwrap().unwrap_err().raw_os_error(), Some(libc::EDQUOT));
    });
    let log = world.client_logs();
    assert!(log.contains("zone 2 has not given back its share of the quota of user 7"), "{log}");
    world.up();
}

#[test]
fn quotas_tokens_locks_and_the_audit_log_follow_a_moved_directory() {
    fuse::require_fuse();
    let more = "audit = { keep = \"1d\", reads = true }\n[clients]\nsession_lease = \"10s\"\n";
    let world = start_from(3, || topology::with_trash(SMALL) + more);
    let (mount, run) = (world.mount(MountSpec::default()), |line: &str| world.operate(PRIMARY, line).done());
    let mut shell = Shell::start(mount.path());
    sh(&mut shell, "mkdir -p z1/t/d; echo old > z1/t/d/f; exec 3> z1/t/lock; flock 3");
    run("quota set demo:/z1/t --inodes 9");
    let (listed, changed) = (std::fs::read_dir(mount.join("z1/t")).unwrap(), std::fs::File::open(mount.join("z1/t/d")).unwrap());
    run("zone move demo:/z1/t --to 2");
    // These calls look no name up, so they first go to the former zone.
    changed.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(listed.count(), 2);
    sh(&mut shell, "cat z1/t/d/f; touch z1/t/d/g; mv z1/t/d/g g");
    let audited = run("audit demo --path /z1/t --json").text();
    let records = Vec::from_iter(audited.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()));
    let count = |(action, path): (&str, &str)| records.iter().filter(|it| it["action"] == action && it["path"] == path).count();
    let expected = [("zone move", "/z1/t"), ("create", "/z1/t/d/f"), ("setattr", "/z1/t/d"), ("rename", "/z1/t/d/g")];
    assert_eq!(expected.map(count), [1; 4], "{audited}");
    assert!(records.iter().all(|it| it["error"].is_null()), "{audited}");

    let quota = run("quota set demo:/z1/t --capacity 64KiB --json").json();
    assert!(quota["path"] == "/z1/t" && quota["used_inodes"] == 3 && quota["max_inodes"] == 9, "{quota}");
    assert!(run("session list demo --json").text().contains("\"/z1/t/lock\""));
    run("token create demo --read-write --subdir /z1/t/d --out d.token");
    assert_eq!(run("cat demo:/f --token d.token").text(), "old\n");
    std::fs::write(world.scratch("source").join("large"), [1; 100 << 10]).unwrap();
    for (target, words) in [
        ("/z1/t/large", format!("directory {} (/z1/t)", quota["id"])),
        ("/large --token d.token", "a directory further up".into()),
    ] {
        let refused = world.operate(PRIMARY, &format!("cp source/large demo:{target}")).stderr;
        assert!(refused.contains(&format!("the quota of {words} has")), "{refused}");
    }
    assert_eq!(run("trash list demo --json").json()["count"], 0, "a draft is not kept");
    run("quota delete demo:/z1/t");

    // A file that has just arrived is purged late, and one that is open not at all.
    sh(&mut shell, "chown 7 z1/t/lock z1/t/d/f");
    run("quota set demo --uid 7 --inodes 2");
    run("zone move demo:/z1/t --to 0");
    sh(&mut shell, "rm z1/t/lock z1/t/d/f");
    assert!(!run("trash empty demo --yes").stderr.contains("still count"));
    assert_eq!(run("quota get demo --uid 7 --json").json()["used_inodes"], 1);
}

/// The token is younger than the removals, so no anchor tells a zone where its entries come from.
#[test]
fn law_39_a_token_evicts_what_was_removed_along_a_chain_of_zones() {
    let mut site = Site::start("");
    site.sh("rm -r z1/d; touch z2/other; rm z2/other");
    site.run("token create demo --read-write --subdir /z1 --out own.token");
    assert_eq!(site.json("trash empty demo --yes --token own.token")["count"], 5);
    assert_eq!(site.json("trash list demo")["count"], 1);
}

#[test]
fn cp_and_sync_name_the_quota_of_the_volume_and_one_that_refuses_their_destination() {
    let site = Site::start("");
    std::fs::write(site.world.scratch("source").join("file"), "text").unwrap();
    site.run("quota set demo:/z2 --inodes 1");
    site.refused("sync source demo:/z2/new/deep", "(/z2) has too little room");
    site.run("quota set demo --path / --inodes 1");
    for line in ["cp -r source demo:/copy", "sync source demo:/"] {
        site.refused(line, "the quota of the volume has too little room");
    }
}
