//! Files are renamed between directories of which neither visits the other's zone (law 44).

use super::features::{Site, column};
use super::listed;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, Shell, wait_for};
use std::fs;
use std::path::Path;

/// Gives a local directory more names than a visitor has.
pub fn write_large_directory(directory: &Path) {
    (0..4100).for_each(|number| fs::write(directory.join(number.to_string()), "").unwrap());
}

fn make_large_directories(site: &Site) {
    write_large_directory(&site.world.scratch("big"));
    site.run("sync big/ demo:/z2/big/");
    site.run("zone pin demo:/z1/in --to 1");
    site.run("clone demo:/z2/big demo:/z1/in/big");
    site.run("zone move demo:/z1/in --to 1");
    site.run("clone demo:/z2/big demo:/z1/in/other");
}

#[test]
fn law_44_a_file_is_carried_between_the_root_and_large_directories() {
    let mut site = Site::start("");
    make_large_directories(&site);
    let placed = listed(&site.world, "/placed");
    let rename = |from: &str, to: &str| format!("python3 -c 'import os; os.rename(\"{from}\", \"{to}\")'");
    let ino = site.sh("echo new > f; echo old > z2/big/f; exec 3< z2/big/f 4>> f; stat -c %i f");
    // The mount's own commits in the root wait for the transfer, and must not be in the way of the rename.
    site.sh("(while [ ! -e stop ]; do echo >> log; done) & true");
    site.sh(&rename("f", "z2/big/f"));
    site.sh(&rename("z2/big/f", "z1/in/big/g"));
    let seen =
        site.sh("touch stop; wait; echo more >&4; exec 4>&-; cat z1/in/big/g - <&3; stat -c %i z1/in/big/g; echo f* z2/big/f*");
    assert_eq!(seen, format!("new\nmore\nold\n{ino}\nf* z2/big/f*"));
    assert_eq!(column(&site.json("trash list demo:/z2/big")["entries"], "path"), ["/z2/big/f"]);
    let audited = String::from_iter(site.run("audit demo").lines().filter(|line| line.contains("rename")));
    assert!(audited.contains("/z2/big/f") && audited.contains("/z1/in/big/g") && !audited.contains('@'), "{audited}");

    site.run("quota set demo:/z2/big --inodes 4100");
    assert!(site.sh(&(rename("z1/in/big/g", "z2/big/g") + " 2>&1 | tail -1")).contains("quota exceeded"));
    site.run("quota set demo:/z2/big --inodes 4101");
    site.sh(&rename("z1/in/big/g", "z2/big/g"));
    assert!(site.sh("touch z2/big/h 2>&1 || true").contains("quota exceeded"));
    site.run("quota delete demo:/z2/big");

    site.run("token create demo --read-write --subdir /z1/in --out in.token");
    let token = site.world.scratch("").join("in.token");
    let flags = &["--writeback", "--token", token.to_str().unwrap()];
    let confined = site.world.mount(MountSpec { name: "confined", region: Some(PRIMARY), flags, within: Some(15 * SOON) });
    let kept = format!("echo kept > big/k; {}; cat other/k", rename("big/k", "other/k"));
    assert_eq!(crate::locks::run(&mut Shell::start(confined.path()), &kept), "kept");

    assert_eq!(listed(&site.world, "/placed"), placed, "no directory has visited");
    let reader =
        site.world.mount(MountSpec { name: "reader", region: Some(MIRROR), flags: &["--read-only"], within: Some(15 * SOON) });
    wait_for("the mirror to show the file", SOON, || fs::read(reader.join("z1/in/other/k")).ok().filter(|it| it == b"kept\n"));
    site.run("fsck demo");
}
