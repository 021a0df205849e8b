//! A restore brings back a state that existed.

use super::{SINGLE, mount, shell};
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, process, topology, tree, wait_for};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// Leaves removed journals, lock files and replaced files in the trash, and hard links within the tree and out of it.
const PROJECT: &str = "
    mkdir -p p/src; cd p
    sqlite3 db 'create table t(x); insert into t values(1); insert into t values(2)'
    echo old > src/dropped; echo code > src/main; git init -q .; git add src
    git -c user.name=a -c user.email=a@example.org commit -qm first
    rm src/dropped; mkdir gone; touch gone/file; rm -r gone
    ln src/main linked; echo outer > ../outer; ln ../outer inner; echo last > ../last; ln ../last kept";
const UNCACHED: &[&str] = &["--attr-cache=0", "--entry-cache=0", "--dir-entry-cache=0"];
const LIST: &str = "find p -printf '%p %y %m\\n' -type f -printf '%p %i %n\\n' -exec cksum {} + | sort";

#[test]
fn law_40_a_removed_tree_comes_back_as_it_was_just_before_its_removal_with_every_hard_link() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let reader = mount(&world, "reader", &[]);
    for (name, flags, removal) in [
        ("plain", &[][..], "rm -r p"),
        ("back", &["--writeback"], "rm -r p"),
        ("found", &[], "find p -delete"),
        ("python", &[], "python3 -c 'import shutil; shutil.rmtree(\"p\")'"),
    ] {
        let writer = mount(&world, name, flags);
        fs::create_dir(writer.join(name)).unwrap();
        shell(&writer.join(name), &format!("({PROJECT}); rm last"));
        let before = shell(&writer.join(name), LIST);
        shell(&writer.join(name), removal);
        let done = world.operate(PRIMARY, &format!("trash restore demo:/{name}/p --json")).done();
        writer.unmount();
        assert!(done.json()["earlier"].as_u64() >= Some(3) && !done.stderr.contains("not known"), "{name}: {done:?}");
        assert_eq!(shell(&reader.join(name), LIST), before, "{name}");
        assert_eq!(
            shell(&reader.join(name), "sqlite3 p/db 'select count(*) from t'; git --no-optional-locks -C p status -s src"),
            "2\n D src/dropped\n"
        );
        let again = world.operate(PRIMARY, &format!("trash restore demo:/{name}/p --json")).done().json();
        assert_eq!(again["restored"], 0, "{name}: {again}");
    }
    world.operate(PRIMARY, "trash restore demo:/plain/p/src/dropped").done();
    world.operate(PRIMARY, "trash restore demo:/back/p --all").done();
    for path in ["plain/p/src/dropped", "back/p/src/dropped", "back/p/gone/file"] {
        world.operate(PRIMARY, &format!("cat demo:/{path}")).done();
    }
    world.operate(PRIMARY, "fsck demo").done();
}

#[test]
fn law_40_a_deep_tree_comes_back_as_it_was_from_the_trash_and_from_a_snapshot() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let (mount, run) = (mount(&world, "all", UNCACHED), |line: &str| drop(world.operate(PRIMARY, line).done()));
    shell(mount.path(), &format!("deep=p{}; mkdir -p $deep; cd $deep; touch $(seq 70)", "/d".repeat(70)));
    let list = || shell(mount.path(), "find p | sort");
    let before = list();
    run("snapshot create demo good");
    for restore in ["trash restore demo:/p", "snapshot restore demo good --path /p"] {
        run("rm -r demo:/p");
        run(restore);
        assert_eq!(list(), before, "{restore}");
    }
}

#[test]
fn law_40_objects_that_were_deleted_by_their_keys_come_back_with_their_directories() {
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let (gateway, curl) = super::gateway(&world);
    let (top, keys) = (gateway.said.trim_end_matches('/'), ["p/one/a", "p/two/a", "p/two/b"]);
    for request in ["-X PUT -d text", "-X DELETE"] {
        shell(&world.scratch(""), &keys.map(|key| format!("{curl} {request} {top}/demo/{key}")).join("\n"));
    }
    let said = world.operate(PRIMARY, "trash restore demo:/p").done().stderr;
    assert!(said.contains("it is not known when the removal of /p began"), "{said}");
    assert_eq!(keys.map(|key| world.operate(PRIMARY, &format!("cat demo:/{key}")).text()), ["text"; 3]);
}

#[test]
fn a_link_comes_back_although_its_file_went_to_the_trash_under_another_name() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let mount = mount(&world, "all", &[]);
    shell(mount.path(), "mkdir p; echo text > outer; ln outer p/one; ln outer p/two; rm -r p; rm outer");
    assert_eq!(world.operate(PRIMARY, "trash restore demo:/p --json").done().json()["restored"], 3);
    wait_for("the mount to see it", SOON, || mount.join("p").exists().then_some(()));
    assert_eq!(shell(mount.path(), "cat p/one; stat -c %h p/two; ls"), "text\n2\np\n");
}

#[test]
fn lsattr_reads_the_flags_of_what_is_in_the_trash() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let mount = mount(&world, "all", &[]);
    shell(mount.path(), "mkdir tree; echo text > tree/file; rm -r tree");
    assert_eq!(shell(mount.path(), "lsattr -d .trash/*/*/* | wc -l"), "2\n");
}

#[test]
fn law_40_a_directory_that_is_restored_in_place_keeps_its_token_and_its_quota() {
    const GOOD: &str =
        "mkdir -p team/deep; echo good > team/file; echo deep > team/deep/file; echo top > top; echo log > log; chmod 750 team";
    const WRECK: &str = "rm -r team/deep top; echo wrecked > team/file; echo stray > team/stray; chmod 777 team";
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, good, wrecked) =
        (world.mount(MountSpec { name: "all", ..MountSpec::default() }), world.scratch("good"), world.scratch("wrecked"));
    fs::create_dir(mount.join("p")).unwrap();
    [&mount.join("p"), &good, &wrecked].into_iter().for_each(|directory| drop(shell(directory, GOOD)));
    shell(&mount.join("p"), "chattr +a log");
    world.operate(PRIMARY, "quota set demo --path /p/team --inodes 4").done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /p/team --out team.token").done();
    let team = world.mount(MountSpec { name: "team", flags: &["--token", "team.token"], ..MountSpec::default() });
    world.operate(PRIMARY, "snapshot create demo good").done();
    [&mount.join("p"), &wrecked].into_iter().for_each(|directory| drop(shell(directory, WRECK)));

    let done = world.operate(PRIMARY, "snapshot restore demo good --path /p --replace --json").done().json();
    let shows = |expected: &Path, found: &Path| {
        let is_equal = || Some(tree::differences(&tree::read(expected).ok()?, &tree::read(found).ok()?).is_empty());
        wait_for(&format!("{} to show {}", found.display(), expected.display()), SOON, || is_equal().filter(|is| *is));
    };
    shows(&good.join("team"), team.path());
    shows(&good, &mount.join("p"));
    shows(&wrecked, &mount.join(&done["replaced"].as_str().unwrap()[1..]));
    assert_eq!(mount.join("p/team").metadata().unwrap().mode() & 0o777, 0o750);
    shell(mount.path(), "lsattr p.replaced-*/log | grep -- -a-; mv p.replaced-* aside");
    shell(team.path(), "touch one two 2>&1 | grep 'Disk quota exceeded'");
    let quotas = world.operate(PRIMARY, "quota list demo --json").done().json();
    assert!(quotas["quotas"].as_array().unwrap().iter().any(|quota| quota["path"] == "/p/team"), "{quotas}");
    world.operate(PRIMARY, "quota check demo").done();

    shell(&mount.join("p"), "mv team old");
    let said = world.operate(PRIMARY, "snapshot restore demo good --path /p --replace").done().stderr;
    assert!(said.lines().any(|line| line.contains("the quota of /p.replaced-") && line.contains("/old stays")), "{said}");
}

#[test]
fn law_40_a_killed_restore_in_place_exposes_nothing_and_its_repetition_loses_nothing() {
    const DESCRIBE: &str = "find . -printf '%p %m %U\\n' | sort; lsattr -d . team; lsattr . team | sort";
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, run) = (mount(&world, "all", UNCACHED), |line: &str| drop(world.operate(PRIMARY, line).done()));
    // The kills come while the former files leave, just after the exchange, and while the restored ones arrive.
    for name in ["early", "between", "late"] {
        let (parent, top) = (mount.join(name), mount.join(name).join("p"));
        shell(mount.path(), &format!("mkdir -p {name}/p/team; cd {name}/p/team; touch $(seq -f good-%g 100)"));
        let good = shell(&top, DESCRIBE);
        run(&format!("quota set demo --path /{name}/p/team --inodes 999"));
        run(&format!("snapshot create demo {name} --path /{name}"));
        shell(&top.join("team"), "rm *; touch $(seq -f former-%g 300); chmod 700 .; chown 7 .; chattr +i . * ..");
        let former = shell(&top, DESCRIBE);

        let restore = format!("snapshot restore demo {name} --path /{name}/p --replace");
        let mut command = world.command(&Vec::from_iter(restore.split(' ')));
        let mut running = process::Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let work = parent.join(format!(".restoring-{}", top.metadata().unwrap().ino()));
        let is_time = || match name {
            "early" => !top.join("team/former-1").exists(),
            "between" if work.join("team/good-1").exists() => true,
            _ => top.join("team/good-1").exists(),
        };
        while !is_time() {
            let has_failed = running.0.try_wait().unwrap().is_some_and(|status| !status.success());
            assert!(!has_failed, "{restore} has failed");
        }
        drop(running);
        assert_eq!(shell(&parent, "find . -name 'former-*' -printf '%h\\n' | sort -u | xargs stat -c %a | sort -u"), "700\n");

        run(&restore);
        assert_eq!(shell(&top, DESCRIBE), good, "{name}");
        let aside = shell(&parent, "find . -name 'former-*' | cut -d/ -f2 | sort -u");
        assert!(aside.starts_with("p.replaced-") && aside.lines().count() == 1, "{name}: {aside}");
        assert_eq!(shell(&parent.join(aside.trim()), DESCRIBE), former, "{name}");
        assert_eq!(shell(&parent, "find . -name '.restoring*'"), "");
        let flagged = shell(&parent, "lsattr -d * */team | grep -e -i- | cut -d' ' -f2");
        assert_eq!(flagged, format!("{0}\n{0}/team\n", aside.trim()), "{name}");
    }
    run("quota check demo");
}

#[test]
fn law_36_no_mount_combines_the_access_of_a_directory_with_the_entries_that_it_has_under_another_one() {
    /// After this time, the cluster reports no changes to a mount that has not asked again.
    const FORGOTTEN_AFTER: Duration = Duration::from_secs(21);
    const STAYING: [&str; 6] = ["closes", "above/in", "listed", "owned", "opens", "shared"];
    fuse::require_fuse();
    let world = World::start_from(|| crate::zones::with_zones(&topology::without_mirror(SINGLE), 2));
    let (writer, run) = (mount(&world, "writer", UNCACHED), |line: &str| drop(world.operate(PRIMARY, line).done()));
    let flags = &["--allow-other", "--attr-cache=1h", "--entry-cache=1h", "--dir-entry-cache=1h"];
    let mut cached = mount(&world, "cached", flags);
    let point = cached.path().to_owned();
    let all = STAYING.join(" ");
    shell(
        writer.path(),
        &format!(
            "mkdir -m 755 p plain; cd p; mkdir -p {all}; for it in {all}; do echo secret > $it/f; done; rm opens/f
            chmod 700 closes above listed owned; chmod 755 above/in opens; chgrp 2000 shared; chmod 750 shared; chmod 644 */f */in/f"
        ),
    );
    run("zone pin demo:/plain/apart --to 1");
    run("snapshot create demo good --path /p");
    STAYING.iter().for_each(|path| run(&format!("quota set demo:/p/{path} --inodes 9")));
    shell(&writer.join("p"), "rm */f */in/f; chmod 755 *; chown 1001 owned; chmod 700 opens; echo secret > opens/f");
    let as_user = |script: &str| {
        shell(&point, &format!("LC_ALL=C setpriv --reuid 1001 --regid 1001 --groups 2000 sh -c '{script} 2>&1' || :"))
    };
    shell(cached.path(), "cat p/opens/f");
    assert_eq!(as_user("find plain p -name opens -prune -o -type d -print | wc -l"), "9\n");
    cached.take_over(&world, farshore_live::MountSpec { name: "cached", flags, ..Default::default() });
    std::thread::sleep(FORGOTTEN_AFTER);

    shell(writer.path(), "chmod 700 plain; echo secret > plain/f; echo secret > plain/apart/f");
    run("snapshot restore demo good --path /p --replace");
    assert_eq!(shell(cached.path(), "stat --cached=never -c %a p/opens"), "755\n");
    for (script, end) in [
        ("cat p/opens/f", "No such file or directory"),
        ("cat plain/apart/f", "Permission denied"),
        ("cat plain/f", "Permission denied"),
        ("cat p/closes/f", "Permission denied"),
        ("cat p/above/in/f", "Permission denied"),
        ("ls p/listed", "Permission denied"),
        ("chmod 777 p/owned", "Operation not permitted"),
        ("cat p/shared/f", "secret"),
    ] {
        let said = as_user(script);
        assert!(said.lines().count() == 1 && said.trim_end().ends_with(end), "{script}: {said}");
    }
}

#[test]
fn law_36_a_user_who_keeps_all_rights_gets_no_error_while_another_mount_changes_modes() {
    const CHANGES: &str = "while [ ! -e done ]; do chmod 750 p p/q; chmod 771 p p/q; setfacl -m u:$((7 + RANDOM % 2)):x p; done";
    const WORK: &str = "for n in $(seq 40); do mkdir p/q/$n; echo x >p/q/$n/f; mv p/q/$n/f p/q/g; cat p/q/g; rmdir p/q/$n; done";
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (changing, working) = (mount(&world, "changing", &[]), mount(&world, "working", &["--allow-other"]));
    shell(changing.path(), "mkdir -p p/q; chown -R 1001 p");
    std::thread::scope(|scope| {
        scope.spawn(|| shell(changing.path(), &format!("timeout 120 bash -c '{CHANGES}'")));
        let work = format!("setpriv --reuid 1001 --regid 1001 --clear-groups sh -c '{WORK}' 2>&1 | uniq -c; touch done");
        assert_eq!(shell(working.path(), &work).trim(), "40 x");
    });
}

#[test]
fn law_40_the_restore_of_a_removed_directory_names_the_token_and_the_quota_that_it_has_lost() {
    let world = World::start_from(|| topology::with_trash(SINGLE));
    fs::write(world.scratch("p/team").join("file"), "text").unwrap();
    for line in [
        "cp -r p demo:/",
        "quota set demo --path /p/team --inodes 400",
        "token create demo --read-write --subdir /p/team --out team.token",
        "snapshot create demo good",
    ] {
        world.operate(PRIMARY, line).done();
    }
    let restore = || world.operate(PRIMARY, "snapshot restore demo good --path /p --replace").done().stderr;
    assert!(!restore().contains("stays with"));
    world.operate(PRIMARY, "rm -r demo:/p").done();
    let said = restore();
    assert!(said.contains("the quota of /p/team stays") && said.matches("of /p/team stays").count() == 2, "{said}");
}

#[test]
fn law_36_a_restore_in_place_gives_no_token_the_files_of_another_directory() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, long) = (mount(&world, "all", &[]), "n".repeat(250));
    let run = |line: &str| world.operate(PRIMARY, line).done();
    shell(mount.path(), &format!("mkdir {long}; cd {long}; for it in ada bob new; do mkdir $it; touch $it/of-$it; done"));
    for name in ["bob", "new"] {
        run(&format!("token create demo --read-write --subdir /{long}/{name} --out {name}.token"));
    }
    shell(&mount.join(&long), "mv new renamed");
    run("snapshot create demo good");
    shell(&mount.join(&long), "mv ada aside; mv bob ada; rm renamed/of-new");
    let said = run(&format!("snapshot restore demo good --path /{long} --replace")).stderr;
    assert!(said.contains("/bob stays with the directory that was removed or moved"), "{said}");
    assert_eq!(["bob", "new"].map(|name| run(&format!("ls demo:/ --token {name}.token")).text()), ["of-bob\n", "of-new\n"]);
    assert_eq!(run(&format!("ls demo:/{long}/ada")).text(), "of-ada\n");
}
