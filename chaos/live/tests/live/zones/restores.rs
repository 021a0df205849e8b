//! Restores from snapshots that meet pins, other moves, and directories that cannot move.

use super::features::{Site, column};
use super::{SMALL, listed, start_from};
use crate::writeback::{KEEPING, shell};
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, fuse, process, topology, wait_for};
use farshore_types::topology::bucket_process;
use farshore_types::zone::MAX_MOVES;
use serde_json::json;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

/// Extended attributes make the working directory too heavy for a transfer sooner than names do.
const MAKE_HEAVY: &str = "python3 -c \"import os; \
    [os.setxattr(open(str(file), 'a').name, f'user.{name}', bytes(65000)) for file in range(33) for name in range(4)]\"";

#[test]
fn a_replaced_tree_keeps_the_pin_of_a_directory_whose_name_is_no_text() {
    let world = start_from(2, || topology::without_mirror(SMALL));
    process::succeed(world.command(&["zone", "pin", "--to", "0"]).arg(OsStr::from_bytes(b"demo:/z1/\xff")), SOON);
    let pinned = listed(&world, "/pinned/0")[0].take();
    for line in ["snapshot create demo before", "snapshot restore demo before --path /z1 --replace"] {
        world.operate(PRIMARY, line).done();
    }
    let now = listed(&world, "/pinned");
    assert!(now[0].as_array().unwrap().contains(&pinned), "{pinned} {now}");
}

#[test]
fn a_tree_with_a_quota_is_replaced_in_the_zone_of_a_directory_that_cannot_move() {
    let mut site = Site::start("");
    site.run("quota set demo:/z1/d --inodes 999");
    site.run("snapshot create demo before");
    let (restore, pinned) = ("snapshot restore demo before --path /z1/d --replace", listed(&site.world, "/pinned"));
    site.sh(&format!("ln z1/d/deep/back/f tied; (cd z1/d/deep; {MAKE_HEAVY})"));
    let refused = site.world.operate(PRIMARY, restore);
    let parts = ["/z1/d/deep/back cannot leave zone 0", "/z1/d/deep cannot leave zone 2"];
    assert!(!refused.status.success() && parts.iter().all(|part| refused.stderr.contains(part)), "{}", refused.stderr);
    assert_eq!(site.sh("rm -r tied z1/d.replaced-*; ls z1/d/deep | wc -l"), "35");
    assert_eq!(listed(&site.world, "/pinned"), pinned);

    site.run(restore);
    assert_eq!(site.sh("rm -r z1/d.replaced-*; echo z1/d/deep/*"), "z1/d/deep/back z1/d/deep/f");
    assert_eq!(listed(&site.world, "/pinned"), pinned);
    site.run("fsck demo");
}

#[test]
fn a_restore_keeps_the_placement_of_a_tree_and_of_its_visitors_and_names_a_pin_that_a_link_has_dragged_along() {
    let mut site = Site::start("");
    let placement = |site: &Site| ["/placed", "/pinned", "/spreading"].map(|key| listed(&site.world, key));
    site.sh("mkdir -p z1/q/home z2/linked");
    ["zone pin demo:/z1/q/home --spread", "quota set demo:/z1/q --inodes 999"].iter().for_each(|line| drop(site.run(line)));
    site.sh("for d in d0 d1 d2; do mkdir -p z1/q/home/$d/sub; done");
    site.run("snapshot create demo before");
    let restore = |path: &str| format!("snapshot restore demo before --path {path} --replace");

    // The tree has no pin of its own, and the heavy directory draws all of it into another zone.
    site.run("zone move demo:/z1/q/home/d0 --to 2");
    site.run("zone pin demo:/z1/q/home/d0 --release");
    let before = placement(&site);
    site.sh(&format!("(cd z1/q/home/d0; {MAKE_HEAVY})"));
    site.run(&restore("/z1/q"));
    site.sh("rm -r z1/q.replaced-*");
    assert_eq!(placement(&site), before);

    // The root visits no zone, so `deep` visits it. Its many files make the visit last longer.
    site.sh("touch $(seq -f z1/d/deep/%g 200)");
    wait_for("a visit to be seen, with the pin at home", SOON, || {
        site.sh("touch guest; mv guest z1/d/deep/");
        let [placed, pinned, _] = placement(&site);
        (placed != before[0] && pinned == before[1]).then_some(())
    });
    site.run(&restore("/z1/d"));
    site.sh("rm -r z1/d.replaced-*");
    assert_eq!(placement(&site), before);

    site.run("zone pin demo:/z2/linked --to 2");
    site.sh("touch z2/linked/f; ln z2/linked/f z1/q/home/d0/f");
    let said = site.world.operate(PRIMARY, &restore("/z1/q")).done().stderr;
    assert!(said.contains("`farshore zone move demo:/z2/linked --to 2` takes it back"), "{said}");
    site.run("fsck demo");
}

#[test]
fn a_file_that_is_restored_into_another_zone_leaves_nothing_in_the_trash() {
    let mut site = Site::start("");
    site.run("snapshot create demo before");
    site.run("quota set demo:/z2 --inodes 2");
    // The link keeps `z2` from visiting the zone of the file.
    site.sh("touch tied; ln tied z2/tied");
    let restore = |to: &str| format!("snapshot restore demo before --path /z1/f --to {to}");
    site.run(&restore("/z2/f"));
    site.refused(&restore("/z2/g"), "(/z2) has too little room");
    site.run("snapshot restore demo before --path /z1/d/deep/back/f --to /z1/g");
    assert_eq!(site.sh("cat z2/* z1/g; ls -A"), "old\nold\ntied\nz1\nz2");
    assert_eq!(site.json("trash list demo")["entries"], json!([]));
    site.run("fsck demo");
}

#[test]
fn a_restore_that_a_quota_refuses_changes_nothing_and_says_to_remove_its_copy() {
    let mut site = Site::start("");
    site.sh("mkdir z2/q; touch z2/q/a z2/q/b z2/q/c");
    site.run("snapshot create demo before");
    site.sh("rm z2/q/b z2/q/c; touch z2/q/x");
    let restore = "snapshot restore demo before --path /z2/q --replace";
    // The directory is above its limit, and then at it.
    for limit in [1, 2] {
        site.run(&format!("quota set demo:/z2/q --inodes {limit}"));
        let refused = site.world.operate(PRIMARY, restore);
        assert_eq!(site.sh("(cd z2; echo q/*; ls q.replaced-*; rm -r q.replaced-*)"), "q/a q/x\na\nb\nc");
        let parts = ["do not fit the quota of /z2/q", "remove the restored copy /z2/q.replaced-", "allow 12 KiB and 3 inodes"];
        assert!(!refused.status.success() && parts.iter().all(|part| refused.stderr.contains(part)), "{}", refused.stderr);
    }
    site.run("quota set demo:/z2/q --inodes 9");
    site.sh("touch z2/q/y z2/q/z");
    site.run("quota set demo:/z2/q --inodes 3");
    site.run(restore);
    assert_eq!(site.sh("ls z2/q"), "a\nb\nc");
}

#[test]
fn a_restore_names_all_quotas_that_are_too_small_and_exchanges_owners_whose_quotas_are_full() {
    let mut site = Site::start("");
    site.sh("mkdir -p z2/q/in; touch z2/q/in/a z2/q/in/b; chown 71:81 z2/q; chown 73 z2/q/in");
    site.run("snapshot create demo before");
    site.sh("chown 72:82 z2/q; chown 74 z2/q/in; touch owned; chown 74 owned");
    // The copy fills the quotas of the restored owners, and the present ones have no room for a directory that is set aside.
    for target in ["--path /z2/q", "--path /z2/q/in", "--uid 71", "--uid 72", "--uid 74", "--gid 81", "--gid 82"] {
        site.run(&format!("quota set demo {target} --inodes 1"));
    }
    let restore = "snapshot restore demo before --path /z2/q --replace";
    site.refused(restore, "quota of /z2/q allow 12 KiB and 3 inodes, let the quota of /z2/q/in allow 8 KiB and 2 inodes");
    site.sh("rm -r z2/q.replaced-*");
    for line in ["trash empty demo --yes", "quota set demo:/z2/q --inodes 3", "quota set demo:/z2/q/in --inodes 2", restore] {
        site.run(line);
    }
    assert_eq!(site.sh("echo $(stat -c %u:%g z2/q z2/q/in z2/q.replaced-* z2/q.replaced-*/in)"), "71:81 73:0 0:0 0:0");
}

#[test]
fn a_directory_that_is_set_aside_without_its_group_is_closed_and_one_that_root_has_no_room_for_changes_nothing() {
    let mut site = Site::start("");
    site.sh("mkdir -p z2/q/in; touch z2/q/old; chown -R 71:81 z2/q; chmod 750 z2/q");
    site.run("snapshot create demo before");
    site.sh("mv z2/q/old z2/q/new; chown -R 72:82 z2/q; chmod 770 z2/q");
    for target in ["--path /z2/q/in", "--gid 82"] {
        site.run(&format!("quota set demo {target} --inodes 1"));
    }
    let restore = "snapshot restore demo before --path /z2/q --replace";
    // Root gets room for both copies, and for one of the two new directories.
    site.run("quota set demo --uid 0 --inodes 999");
    let used = site.json("quota get demo --uid 0")["used_inodes"].as_u64().unwrap();
    site.run(&format!("quota set demo --uid 0 --inodes {}", used + 3));
    site.refused(restore, "new directories must take its entries, and the quota of user 0");
    site.run("quota delete demo --uid 0");
    let left = site.sh("rm -r z2/q.replaced-*; echo $(stat -c %u:%g:%a z2/q z2/q/in; ls z2/q; find z2 -name '.restoring*')");
    assert_eq!(left, "72:82:770 72:82:755 in new");

    site.run(restore);
    assert_eq!(site.sh("echo $(stat -c %u:%g:%a z2/q z2/q.replaced-*)"), "71:81:750 72:0:700");
    assert_eq!(site.sh("echo $(stat -c %u:%g:%a z2/q/in z2/q.replaced-*/in)"), "71:81:755 72:0:700");
    assert_eq!(site.sh("echo $(ls z2/q; ls z2/q.replaced-*; find z2 -name '.restoring*')"), "in old in new");
    site.run("quota check demo");
}

#[test]
fn a_restore_keeps_a_file_that_has_taken_the_name_of_a_restored_one() {
    let mut site = Site::start("");
    let timely = (0..10).find_map(|attempt| {
        let path = format!("z2/{attempt}");
        site.sh(&format!("mkdir -p {path}/limited; echo old > {path}/private"));
        site.run(&format!("snapshot create demo before-{attempt}"));
        site.run(&format!("quota set demo:/{path}/limited --inodes 9"));
        let (world, file) = (&site.world, site.mount.join(&path).join("private"));
        let restore = format!("snapshot restore demo before-{attempt} --path /{path} --replace");
        std::thread::scope(|scope| {
            let restoring = scope.spawn(|| world.operate(PRIMARY, &restore).done());
            // On a busy machine, the restored file can come first.
            while !restoring.is_finished() {
                if fs::File::create_new(&file).is_ok() {
                    return Some(path);
                }
            }
            None
        })
    });
    let path = timely.expect("the name was never free");
    assert_eq!(site.sh(&format!("echo $(cat {path}/private; stat -c %s {path}/private.conflict-*)")), "old 0");
}

#[test]
fn one_rename_replaces_a_file_in_a_full_quota_but_not_an_immutable_file() {
    let mut site = Site::start("");
    site.run("snapshot create demo before");
    site.sh("echo new > z1/d/deep/back/f; chattr +i z1/d/deep/back/f");
    // The copy takes the last inode.
    site.run("quota set demo:/z1/d/deep/back --inodes 2");
    let restore = "snapshot restore demo before --path /z1/d/deep/back/f --replace";
    let refused = site.world.operate(PRIMARY, restore);
    let parts = ["/back/f is not replaced", "immutable", "remove the restored copy /z1/d/deep/back/f.replaced-"];
    assert!(!refused.status.success() && parts.iter().all(|part| refused.stderr.contains(part)), "{}", refused.stderr);
    assert_eq!(site.sh("(cd z1/d/deep/back; cat f f.replaced-*; rm f.replaced-*; chattr -i f)"), "new\nold");
    site.run(restore);
    assert_eq!(site.sh("(cd z1/d/deep/back; cat f f.replaced-*)"), "old\nnew");
}

#[test]
fn a_snapshot_that_just_fits_is_restored_into_a_directory_that_is_above_its_quota() {
    let mut site = Site::start("");
    site.sh("(mkdir -p z2/q/many; cd z2/q; echo old > a; touch many/1; head -c 20K /dev/zero > large)");
    site.run("snapshot create demo before");
    // Neither `large` nor `many` fits before the other has left.
    site.sh("(cd z2/q; echo new > a; rm -r many large; mkdir large; touch large/1 extra; head -c 20K /dev/zero > many)");
    site.run("quota set demo:/z2/q --inodes 4 --capacity 32KiB");
    site.run("snapshot restore demo before --path /z2/q --replace");
    let mut list = |tree: &str| site.sh(&format!("(cd {tree}; echo $(find . -mindepth 1 | sort) $(cat a))"));
    assert_eq!(list("z2/q"), "./a ./large ./many ./many/1 old");
    assert_eq!(list("z2/q.replaced-*"), "./a ./extra ./large ./large/1 ./many new");
    site.run("quota check demo");
}

#[test]
fn a_file_is_replaced_although_the_name_for_the_old_one_is_taken() {
    let mut site = Site::start("");
    site.run("snapshot create demo before");
    site.sh(
        "echo new > z1/f; for second in $(seq 0 120); do : > z1/f.replaced-$(date -ud \"$second seconds\" +%Y%m%dT%H%M%SZ); done",
    );
    site.run("snapshot restore demo before --path /z1/f --replace");
    assert_eq!(site.sh("cat z1/f z1/f.replaced-*Z-2"), "old\nnew");
}

#[test]
fn behind_a_blocked_move_a_cancelled_one_fails_its_restore_and_a_refused_one_leaves_no_pin() {
    fuse::require_fuse();
    let world = start_from(2, || topology::without_mirror(SMALL) + "[clients]\nsession_lease = \"20m\"\n");
    let (run, bucket) = (|line: &str| world.operate(PRIMARY, line), bucket_process(PRIMARY));
    let writer = world.mount(MountSpec { name: "writer", flags: KEEPING, within: Some(15 * SOON), ..MountSpec::default() });
    shell(&writer, "mkdir blocked late z1/q z1/q/a; touch z1/q/a/1 z1/q/b; sync .");
    run("snapshot create demo before").done();
    shell(&writer, "rm -r z1/q/a z1/q/b; touch z1/q/a; sync .");
    for line in ["quota set demo:/z1/q --inodes 9", "ls demo:/z1/q", "ls demo:/late"] {
        run(line).done();
    }
    world.pause(&bucket);
    shell(&writer, "echo kept >blocked/file");
    writer.pause();
    world.resume(&bucket);
    run("zone move demo:/blocked --to 1 --no-wait").done();

    let moves = || run("zone list demo --json").done().json()["moves"].take();
    let restore_while = |meanwhile: &dyn Fn()| {
        std::thread::scope(|scope| {
            let restoring = scope.spawn(|| run("snapshot restore demo before --path /z1/q --replace"));
            wait_for("the restore to wait for its move", SOON, || column(&moves(), "path").contains(&"/z1/q").then_some(()));
            meanwhile();
            restoring.join().unwrap().stderr
        })
    };
    let said = restore_while(&|| drop(run("zone move demo:/z1/q --cancel").done()));
    assert!(said.contains("/z1/q is not replaced, because the move of /z1/q was cancelled"), "{said}");

    (1..MAX_MOVES).for_each(|number| drop(run(&format!("zone move demo:/z1 --to {} --no-wait", number % 2)).done()));
    let pinned = listed(&world, "/pinned");
    let said = run("zone move demo:/late --to 1").stderr;
    assert!(said.contains("256 moves are waiting"), "{said}");
    assert_eq!(listed(&world, "/pinned"), pinned);
    run("zone move demo:/z1 --cancel").done();

    // The restore has read the former limit. So it begins, and must take all its steps back.
    let said = restore_while(&|| {
        // The limit holds at once, but its command waits for the writer's journal.
        std::thread::scope(|scope| {
            scope.spawn(|| run("quota set demo:/z1/q --inodes 1").done());
            let limit = || run("quota list demo --json").done().json()["quotas"][0]["max_inodes"].take();
            wait_for("the lower limit", SOON, || (limit() == 1).then_some(()));
            writer.resume();
        });
    });
    let parts = ["/z1/q is not replaced", "(/z1/q) has too little room", "have just written into /z1/q", "raise the quota"];
    assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    assert_eq!(shell(&writer, "find z1/q -type f; find z1 -name '.restoring*'"), "z1/q/a\n");
    wait_for("the blocked move to end", SOON, || (moves() == json!([])).then_some(()));
    assert_eq!(run("cat demo:/blocked/file").done().text(), "kept\n");
}
