//! A quota and a token on `/z1`, whose tree lies in three zones (law 43).

use super::features::Site;
use super::{pin, zone_of};
use crate::locks::{fails, run as sh};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, Shell, wait_for};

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
