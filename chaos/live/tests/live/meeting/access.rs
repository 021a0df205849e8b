//! No door and no copy widens access (law 36). `protocols` has the cases of single requests.

use super::{SINGLE, gateway, mount, shell};
use crate::import::Source;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, fuse, process, wait_for};
use std::fs;

const FRESH: &[&str] = &["--attr-cache", "0", "--entry-cache", "0", "--dir-entry-cache", "0"];

#[test]
fn law_36_a_directory_with_an_owner_a_quota_or_a_token_outlasts_its_last_object() {
    const DIRECTORIES: [&str; 6] = ["acl", "closed", "given", "limited", "plain", "token"];
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let ((gateway, curl), mount) = (gateway(&world), mount(&world, "all", FRESH));
    let for_each = |request: &str| {
        let line = |name| format!("{curl} {request} {}/demo/{name}/object", gateway.said.trim_end_matches('/'));
        shell(&world.scratch(""), &DIRECTORIES.map(line).join("\n"))
    };
    for_each("-X PUT -d text");
    shell(mount.path(), "setfacl -m u:1001:--- acl; chmod 700 closed; chown 1000 given");
    world.operate(PRIMARY, "quota set demo --path /limited --inodes 400").done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /token --out team.token").done();
    for_each("-X DELETE");
    assert_eq!(world.operate(PRIMARY, "ls demo:/").done().text().replace('/', ""), "acl\nclosed\ngiven\nlimited\ntoken\n");
}

#[test]
fn law_36_sync_and_cp_keep_acls_and_owners() {
    const SHOW: &str = "getfacl -n . file";
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, source) = (mount(&world, "all", FRESH), world.scratch("source"));
    shell(&source, "echo old > file; chown 1000:1000 . file; chmod 700 .; chmod 600 file; setfacl -m u:1001:rwX . file");
    let access = shell(&source, SHOW);
    world.operate(PRIMARY, "sync source demo:/tree --perms").done();
    world.operate(PRIMARY, "sync demo:/tree back --perms").done();
    let copies = [mount.join("tree"), world.scratch("back")];
    assert_eq!(copies.each_ref().map(|copy| shell(copy, SHOW)), [access.as_str(); 2]);

    shell(&world.scratch("public"), "echo newer > file; chmod 664 file; chgrp 1000 file");
    for copy in &copies {
        world.operate(PRIMARY, &format!("sync public {}", copy.display())).done();
        assert_eq!((shell(copy, "cat file"), shell(copy, SHOW)), ("newer\n".to_owned(), access.clone()));
    }
    shell(&world.scratch("public"), "echo private > file; chmod 600 file");
    for (to, copy) in ["demo:/tree", "back"].iter().zip(&copies) {
        world.operate(PRIMARY, &format!("sync public {to}")).done();
        assert_eq!(shell(copy, "cat file; stat -c '%a %u' file"), "private\n600 1000\n");
    }

    shell(&source, "setfacl -b .; chmod 750 .");
    world.operate(PRIMARY, "sync source demo:/tree --perms --exclude file").done();
    world.operate(PRIMARY, "sync demo:/tree back --perms --exclude file").done();
    assert!(copies.iter().all(|copy| shell(copy, "getfacl -n .") == shell(&source, "getfacl -n .")));

    let program = farshore_live::binary::farshore().display();
    let topology = format!("--topology topology.toml --dir {}", world.dir().display());
    shell(&world.scratch(""), &format!("echo piped | {program} cp - demo:/tree/file {topology}"));
    assert_eq!(shell(mount.path(), "stat -c '%a %u %g' tree/file"), "600 1000 1000\n");
    shell(&source, "echo last > file; setfacl -b file; chmod 640 file; chown 0:0 file");
    for line in ["cp source/file demo:/tree/file", "cp demo:/tree/file back/file"] {
        world.operate(PRIMARY, line).done();
    }
    assert_eq!(
        copies.each_ref().map(|copy| shell(copy, "stat -c '%a %u %g' file")),
        ["640 1000 0\n"; 2],
        "the old group had no access"
    );
}

#[test]
fn law_36_a_new_copy_allows_no_more_than_its_source_and_the_umask() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, bucket) = (mount(&world, "all", FRESH), Source::embedded(&world).listed(&world));
    bucket.put("deep/file", "text");
    let script = r#"
        modes() { (cd $1; find . | sort | xargs stat -c %a | xargs); }
        umask 022; mkdir -p open/deep closed/own; touch open/deep/file closed/acl closed/group closed/own/file
        chmod 700 closed closed/own; chmod 600 closed/own/file; chmod 640 closed/group; chgrp 1001 closed/group; setfacl -m u:1001:- closed/acl
        farshore sync closed demo:/a/in; farshore sync demo:/a/in a/out; farshore sync closed a/direct; farshore sync open demo:/b
        modes $MOUNT/a; modes a/out; modes a/direct; modes $MOUNT/b
        umask 077
        farshore sync open demo:/c/in; farshore sync demo:/b c; farshore cp - demo:/c/piped; farshore import $BUCKET demo:/d
        modes $MOUNT/c; modes c; modes $MOUNT/d
        farshore cp -r open demo:/e; modes $MOUNT/e; farshore cp -r demo:/b e; modes e; farshore cp -rp demo:/b f; modes f
        farshore cp -r demo:/b/deep f; modes f
    "#;
    let said = process::succeed(world.script(PRIMARY, script).env("MOUNT", mount.path()).env("BUCKET", &bucket.url), 5 * SOON);
    let (closed, masked) = ("700 600 600 700 600", ["700 700 700 600 600", "700 700 600", "700 700 400"]);
    let copied = ["700 700 600", "700 700 600", "755 755 644", "755 700 600"];
    assert_eq!(
        Vec::from_iter(said.lines()),
        [&[&format!("755 {closed}"), closed, closed, "755 755 644"][..], &masked, &copied].concat()
    );
}

#[test]
fn law_36_a_copy_out_of_a_volume_gives_no_privilege_unless_it_is_asked_to() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = mount(&world, "all", FRESH);
    let script = r#"
        show() { echo $(ls $1) $(stat -c %a $1 $1/program) $(getfattr -m '^user|^trusted|capability' $1/program | grep -v '^#'); }
        umask 022; mkdir -m 2755 tree; cd tree; mknod null c 1 3; echo text >program; chmod 6755 program
        setcap cap_net_raw+ep program; setfattr -n trusted.a program; setfattr -n user.b program; cd ..
        farshore cp -r tree demo:/; farshore sync tree demo:/ids --perms
        farshore cp -r demo:/tree plain || echo refused; show plain
        farshore cp -r $MOUNT/tree demo:/twin || echo refused; show $MOUNT/twin
        farshore cp -r demo:/tree asked --privileged; show asked
        farshore sync demo:/ids one --perms; show one; farshore sync $MOUNT/ids two --perms; show two
        farshore sync demo:/ids one --perms --privileged; show one
    "#;
    let said = process::succeed(world.script(PRIMARY, script).env("MOUNT", mount.path()), 5 * SOON);
    let (plain, synced) = ("refused\nprogram 755 755 user.b\n".repeat(2), "program 2755 755\n".repeat(2));
    assert_eq!(said, format!("{plain}null program 755 755 security.capability trusted.a user.b\n{synced}program 2755 6755\n"));
}

#[test]
fn law_36_sync_gives_an_existing_directory_or_file_the_acl_that_shuts_a_user_out() {
    let world = World::start(SINGLE);
    let top = world.scratch("trees");
    shell(&top, "mkdir -p from/deep to/deep; echo text > from/deep/file; setfacl -m u:1001:--- from from/deep");
    world.operate(PRIMARY, "sync trees/from trees/to --perms").done();
    assert_eq!(shell(&top.join("to"), "getfacl -n . deep"), shell(&top.join("from"), "getfacl -n . deep"));
    shell(&top, "setfacl -m u:1001:--- from/deep/file");
    world.operate(PRIMARY, "sync trees/from trees/to --perms").done();
    assert_eq!(shell(&top.join("to"), "getfacl -n deep/file"), shell(&top.join("from"), "getfacl -n deep/file"));
}

#[test]
fn law_36_cp_opens_nothing_to_the_group_before_the_acl_is_there() {
    const SHOW: &str = "getfacl -n . file open";
    fuse::require_fuse();
    let world = World::start_with_bucket_proxies(SINGLE);
    let (mount, source) = (mount(&world, "all", FRESH), world.scratch("source"));
    shell(
        &source,
        "mkdir open; echo text | tee file > open/file; chmod 700 . open; chmod 600 file; setfacl -m u:1001:rwX . file",
    );
    shell(mount.path(), "mkdir -p old/open");
    // Each copy then stands still with its first files unfinished.
    world.bucket_answers_to(PRIMARY, &["PUT"], Some(503));
    for (from, to, name) in [("source", "demo:/new", "new"), ("source/open", "demo:/old", "old/open")] {
        let mut copy = world.command(&["cp", "-r", from, to]).spawn().unwrap();
        wait_for("the first file", SOON, || fs::read_dir(mount.join(name)).ok()?.flatten().find(|it| it.path().is_file()));
        let modes = shell(&mount.join(name), "find . -maxdepth 1 -printf '%m\\n' | sort -u");
        copy.kill().and_then(|()| copy.wait()).unwrap();
        assert_eq!(modes, if name == "new" { "600\n700\n" } else { "644\n700\n" });
    }
    world.bucket_answers(PRIMARY, None);
    for line in ["cp -r source demo:/whole", "cp -r demo:/whole back"] {
        world.operate(PRIMARY, line).done();
    }
    assert!([mount.join("whole"), world.scratch("back")].iter().all(|copy| shell(copy, SHOW) == shell(&source, SHOW)));
}

#[test]
fn law_36_cp_leaves_no_acl_that_its_source_lacks() {
    const SHOW: &str = "getfacl -n --access . deep deep/file";
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, source, local) = (mount(&world, "all", FRESH), world.scratch("source"), world.scratch("local"));
    shell(&source, "mkdir -m 750 deep; echo text > deep/file; chmod 640 deep/file; setfacl -m u:4000:r deep deep/file");
    [mount.path(), &local].into_iter().for_each(|top| drop(shell(top, "mkdir shared; setfacl -d -m u:2000:rwx shared")));
    for change in ["true", "setfacl -b deep deep/file"] {
        shell(&source, change);
        world.operate(PRIMARY, "cp -r source demo:/shared").done();
        world.operate(PRIMARY, "cp -r demo:/shared/source local/shared").done();
        assert_eq!(
            [mount.path(), &local].map(|top| shell(&top.join("shared/source"), SHOW)),
            [0; 2].map(|_| shell(&source, SHOW))
        );
    }
    world.operate(PRIMARY, "cp - demo:/shared/piped").done();
    assert!(shell(mount.path(), "getfacl -n shared/piped").contains("user:2000"), "the standard input has no ACL to keep");
}
