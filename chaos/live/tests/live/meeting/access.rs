//! No door and no copy widens access (law 36). `protocols` has the cases of single requests.

use super::{SINGLE, gateway, mount, shell};
use farshore_live::world::PRIMARY;
use farshore_live::{World, fuse};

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

    shell(&world.scratch("public"), "echo newer > file; chmod 644 file");
    for copy in &copies {
        world.operate(PRIMARY, &format!("sync public {}", copy.display())).done();
        assert_eq!((shell(copy, "cat file"), shell(copy, SHOW)), ("newer\n".to_owned(), access.clone()));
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
