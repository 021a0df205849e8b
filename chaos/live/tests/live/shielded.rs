//! Permissions and tokens for a subdirectory hold in the trash, in snapshots and for clones.

use crate::xattrs::run;
use farshore_live::world::PRIMARY;
use farshore_live::{Caller, Mount, MountSpec, World, WorldOptions, fuse, topology};
use farshore_types::{CloneAction, Cloner, ErrorKind, Ino, Op};
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use farshore_wire::v1::hello::Kind;
use std::fs;
use std::os::unix::fs::MetadataExt;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Only their directory shields the files of user 1001.
const FILES: &str = r#"chmod 755 .; mkdir team; mkdir -m 700 ann; chown 1001:1001 ann
    echo ours > team/file; echo root > secret; echo root > removed; rm removed
    as 1001 1001 sh -c 'echo note > ann/note; echo diary > ann/diary; chmod 644 ann/note ann/diary'"#;

const TWO_USERS: &str = r#"as 1001 1001 rm ann/note
    note=$(echo .trash/*/1001/*-note); bin=$(dirname $note)
    as 1001 1001 cat $note
    refused 'Permission denied' as 1002 1002 cat $note
    refused 'Permission denied' as 1002 1002 ls $bin
    refused 'Permission denied' as 1002 1002 unlink $note
    refused 'Permission denied' as 1001 1001 cat .trash/*/0/*-removed
    refused 'not permitted' mkdir $bin/new
    as 1001 1001 mv $note ann/back; as 1001 1001 cat ann/back
    refused 'Permission denied' as 1002 1002 cat .snapshots/one/ann/diary
    as 1001 1001 cat .snapshots/one/ann/diary"#;

#[test]
fn neither_another_user_nor_a_token_for_a_subdirectory_gets_more_by_the_trash_a_snapshot_or_a_clone() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(SINGLE));
    let all = world.mount(MountSpec { name: "all", flags: &["-o", "allow_other"], ..MountSpec::default() });
    run(all.path(), FILES);
    world.operate(PRIMARY, "snapshot create demo one").done();
    assert_eq!(run(all.path(), TWO_USERS), ["note", "note", "diary"]);

    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out team.token").done();
    let with_token = |line: &str| world.operate(PRIMARY, &format!("{line} --token team.token"));
    with_token("clone demo:/file demo:/copy").done();
    with_token("rm demo:/file").done();
    for line in [
        "ls demo:/.trash",
        "ls demo:/../.trash",
        "ls demo:/../.snapshots",
        "clone demo:/../secret demo:/taken",
        "trash list demo",
        "trash restore demo:/team/file",
        "snapshot list demo",
        "snapshot delete demo one",
        "snapshot restore demo one --path /secret --to /team/taken",
    ] {
        assert!(!with_token(line).status.success(), "{line}");
    }
    numbers_lead_no_further(&world, &all);

    world.operate(PRIMARY, "trash restore demo:/team/file").done();
    assert_eq!(with_token("ls demo:/").done().text(), "copy\nfile\n");
    assert_eq!(with_token("cat demo:/copy").done().text(), "ours\n");

    // No listing of the root has the trash, and this mount answers from its listing.
    let keeping = world.mount(MountSpec { name: "keeping", flags: &["--writeback"], ..MountSpec::default() });
    let said = run(keeping.path(), "echo kept > late; rm late; cat .trash/*/0/*-late; echo .trash/*/0/*-late");
    assert_eq!(said[0], "kept");
    assert_eq!(world.operate(PRIMARY, &format!("cat demo:/{}", said[1])).done().text(), "kept\n");
}

/// A client with the token names inodes outside its directory by their numbers.
fn numbers_lead_no_further(world: &World, all: &Mount) {
    let ino = |path: &str| Ino(fs::metadata(all.join(path)).unwrap().ino());
    let removed = run(all.path(), "echo .trash/*/0/*-removed").remove(0);
    let token = TokenFile::read(&world.scratch("").join("team.token")).unwrap();
    let (identity, address) = (Identity::fixed(token.material()).unwrap(), world.address("use-a").unwrap());
    let mut caller = Caller::open_as(world, &identity, &address, Kind::Writer, [7; 16]).unwrap();
    let team = ino("team");
    let outside = ["secret", ".trash", removed.as_str(), ".snapshots", ".snapshots/one/team/file"].map(ino);
    assert!(caller.finds(team));
    assert_eq!(outside.map(|ino| caller.finds(ino)), [false; 5]);

    let cloner = Cloner { uid: 0, gid: 0, groups: Vec::new(), umask: 0, preserve: true };
    let clone = |source: Ino, parent: Ino| Op::CloneTree(CloneAction::Begin { source, parent, cloner: cloner.clone() });
    let mut clones = outside.map(|source| clone(source, team)).to_vec();
    clones.push(clone(team, Ino::ROOT));
    let errors: Vec<Option<ErrorKind>> = caller.ask(0, 1, &clones).into_iter().map(Result::err).collect();
    assert_eq!(errors, [Some(ErrorKind::Stale); 6]);
}
