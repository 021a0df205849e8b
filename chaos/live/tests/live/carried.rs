//! Attributes, holes, unnamed files, whiteouts and locks are made under the token of a subdirectory, and are then followed through the audit
//! log, copies, a mirror, a restore and a failover.

use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{Beside, now};
use crate::locks::{self, fails};
use crate::space::{data_of, give_name, rename_with_whiteout, unnamed};
use crate::xattrs::{run, wait_until_shown};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Mount, MountSpec, Shell, World, WorldOptions, fuse};
use serde_json::Value;
use std::fs::{self, File};
use std::path::Path;

const KIB: u64 = 1 << 10;
const TREE: &str = r"mkdir tree; cd tree; mkdir dir; echo one > dir/plain; cp /bin/true program; ln -s program link; mkfifo fifo
    setfattr -n user.empty dir; setfattr -n user.note -v 0x00ff0a program; setfattr -h -n trusted.t -v link link
    setfacl -m u:1001:rwx,g:1002:r dir program fifo; setfacl -d -m u:1001:rw dir; echo two > dir/inherits
    setcap cap_net_raw+ep program; echo moved > old
    head -c 256K /dev/zero | tr '\0' x > sparse; fallocate -p -o 64K -l 128K sparse; truncate -s 2M sparse";
/// The labels of SELinux are left out, because they differ between file systems.
const DUMP: &str = r"find . -mindepth 1 | sort | while read -r f; do
    stat -c '%n %A %t:%T' $f; test ! -f $f || cksum $f
    getfattr -h -d -m '^user|^trusted|^system|^security.capability' -e hex $f; done";
const BIRTH: &str = "stat -c %.9W tree/program";

/// The kinds, modes, contents and attributes of a tree, and the places of the data in its sparse file.
fn describe(tree: &Path) -> (Vec<String>, Vec<(u64, u64)>) {
    (run(tree, DUMP), data_of(&File::open(tree.join("sparse")).unwrap()))
}

fn mount(world: &World, name: &str, region: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, region: Some(region), flags, within: None })
}

/// For each line of JSON, its texts under these keys.
fn texts(lines: &str, keys: &[&str]) -> Vec<String> {
    let text = |line: Value| keys.iter().filter_map(|key| line[key].as_str()).collect::<Vec<_>>().join(" ").trim().to_owned();
    lines.lines().map(|line| text(serde_json::from_str(line).unwrap())).collect()
}

fn locked_paths(world: &World) -> Vec<String> {
    let mut paths: Vec<_> = locks::listed(world).iter().map(|lock| lock["path"].as_str().unwrap().to_owned()).collect();
    paths.sort();
    paths
}

fn make_tree(team: &Mount) {
    run(team.path(), TREE);
    give_name(&unnamed(&team.join("tree/dir"), b"unnamed").unwrap(), &team.join("tree/named"));
    rename_with_whiteout(&team.join("tree/old"), &team.join("tree/new")).unwrap();
    let (lines, data) = describe(&team.join("tree"));
    assert_eq!(lines.iter().filter(|line| line.contains('=')).count(), 10, "{lines:#?}");
    assert!(lines.contains(&"./old c--------- 0:0".to_owned()), "{lines:#?}");
    assert_eq!(data, [(0, 64 * KIB), (192 * KIB, 256 * KIB)]);
}

/// The last block of the file has a length that no other has.
fn a_copy_shares_its_blocks(world: &World, team: &Mount) {
    fs::write(team.join("original"), vec![7; (1 << 22) + 12_345]).unwrap();
    fs::copy(team.join("original"), team.join("shared")).unwrap();
    run(team.path(), "sync shared; cmp original shared");
    assert_eq!(world.blocks(PRIMARY).keys().filter(|name| name.ends_with("_12345")).count(), 1);
    run(team.path(), "rm original shared");
}

fn copies_are_the_same(world: &World, team: &Mount) {
    run(team.path(), "cp -a tree by-cp; rsync -aAXS tree/ by-rsync");
    let down = world.scratch("local").join("down");
    world.operate(PRIMARY, "cp -r demo:/tree local/down --privileged --token team.token").done();
    world.operate(PRIMARY, "cp -r local/down demo:/up --token team.token").done();
    let expected = describe(&team.join("tree"));
    for copy in [team.join("by-cp"), team.join("by-rsync"), down, team.join("up")] {
        assert_eq!(describe(&copy), expected, "{}", copy.display());
    }
    run(team.path(), "rm -r by-cp by-rsync up");
}

fn the_audit_log_names_the_changes(world: &World) {
    let audit = world.operate(PRIMARY, "audit --json --path /team/tree").done().text();
    let found = texts(&audit, &["action", "path", "to", "detail"]);
    for event in [
        "setxattr /team/tree/program user.note",
        "setxattr /team/tree/dir system.posix_acl_default",
        "removexattr /team/tree/new user.gone",
        "setflags /team/tree/dir =i",
        "write /team/tree/sparse a hole of 131072 bytes at 65536",
        "create /team/tree/dir a file without a name, uid 0",
        "rename /team/tree/old /team/tree/new leaves a whiteout",
    ] {
        assert!(found.iter().any(|found| found == event), "{event}: {found:#?}");
    }
    assert!(!audit.contains("secret"), "values are not recorded");
}

/// A restore has neither the locks nor the unnamed files of its moment.
fn a_restore_is_the_same(world: &World, team: &Mount) {
    let (at, at_us) = now();
    wait_busy(world, "the moment to be listed", || is_listed(world, at_us));
    let restored = Beside(world, world.scratch("").join("restored"));
    world.operate(PRIMARY, &format!("restore demo --at {at} --as restored")).done();
    let (point, _watchdog) = restored.mount("restored");
    assert_eq!(describe(&point.join("team/tree")), describe(&team.join("tree")));
    let script =
        "flock -n kept true; cd team; refused 'not permitted' rm second; refused 'not permitted' rm tree/dir/plain; echo *";
    assert_eq!(run(&point, script), ["early log second tree"]);
}

/// Makes changes after one whose block is not copied, so that a failover to the data loses them. Returns the last ACL of `tree/dir`.
fn make_changes_to_lose(world: &World, team: &Mount, draft: File) -> Vec<String> {
    world.operate(PRIMARY, "replication pause demo").done();
    run(team.path(), "echo lost >> log; cd tree; fallocate -p -l 32K sparse");
    give_name(&draft, &team.join("draft"));
    rename_with_whiteout(&team.join("tree/new"), &team.join("tree/newer")).unwrap();
    run(&team.join("tree"), "chattr -i dir; setfattr -x user.empty dir; setfacl -m u:9:r dir; getfacl -n dir")
}

fn the_manifest_and_the_export_have_the_losses(local: &Path) {
    let manifest = fs::read_to_string(local.join("manifest")).unwrap();
    let mut lost = texts(&manifest, &["operation", "path", "to"]);
    lost.retain(|line| !line.is_empty());
    let expected = [
        "write /team/log",
        "write /team/tree/sparse",
        "link /team/draft",
        "whiteout /team/tree/new /team/tree/newer",
        "setflags /team/tree/dir =",
        "removexattr /team/tree/dir user.empty",
        "setxattr /team/tree/dir system.posix_acl_access",
    ];
    assert_eq!(lost, expected);
    assert!([r#"{"offset":6,"length":5}"#, r#"{"offset":0,"length":32768}"#].iter().all(|range| manifest.contains(range)));
    let files = local.join("export/epoch-1/team");
    assert_eq!(fs::read(files.join("draft")).unwrap(), b"draft");
    let sparse = File::open(files.join("tree/sparse")).unwrap();
    let data = vec![(32 * KIB, 64 * KIB), (192 * KIB, 256 * KIB)];
    assert_eq!((sparse.metadata().unwrap().len(), data_of(&sparse)), (2048 * KIB, data));
}

/// `keeper` has seen nothing that was lost. `stale` has, and took one lock before the point of the failover and one after it.
fn only_a_mount_that_is_not_stale_keeps_its_locks(again: &Mount, keeper: &mut Shell, stale: &mut Shell) {
    let mut other = Shell::start(again.path());
    locks::run(keeper, "mkdir followed");
    assert!(fails(&mut other, "flock -n kept true"));
    locks::run(&mut other, "flock -n team/log true; flock team/early true");
    for change in ["mkdir refused", "env printf late >&3", "flock -n 4"] {
        assert!(fails(stale, change), "{change}");
    }
    locks::run(stale, "exec 3>&- 4<&-; until mkdir accepted; do sleep 0.1; done; flock -n early true");
    locks::run(keeper, "echo guarded >&3; flock -u 3");
    assert_eq!(locks::run(&mut other, "flock -n kept cat kept team/early"), "guarded");
}

#[test]
fn what_a_token_has_made_is_in_the_audit_log_copies_mirrors_restores_and_the_losses_of_a_failover() {
    fuse::require_fuse();
    let sections = backup_to(MIRROR) + "[volume.demo.audit]\nkeep = \"1d\"\n[clients]\nsession_lease = \"10s\"\n";
    let world = World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, &sections);
    world.worker(PRIMARY);
    let flip = mount(&world, "flip", MIRROR, &["--flip", "--no-bgjob"]);
    // A mount that had made this directory would be told of the lost changes in it, and so become stale.
    world.operate(PRIMARY, &format!("cp -r {} demo:/team", world.scratch("empty").display())).done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /team --out team.token").done();
    let team = mount(&world, "team", PRIMARY, &["--token", "team.token"]);
    make_tree(&team);
    a_copy_shares_its_blocks(&world, &team);
    copies_are_the_same(&world, &team);
    run(team.path(), "setfattr -n user.gone -v secret tree/new; setfattr -x user.gone tree/new");
    run(team.path(), "echo first > log; ln tree/program second; chattr +i tree/dir second");
    the_audit_log_names_the_changes(&world);

    let (mut keeper, mut stale) = (Shell::start(flip.path()), Shell::start(team.path()));
    locks::run(&mut stale, "exec 3> early; flock 3");
    locks::run(&mut keeper, "exec 3> kept; flock 3");
    let draft = unnamed(team.path(), b"draft").unwrap();
    draft.sync_all().unwrap();
    world.wait_recoverable();
    let (expected, far) = (describe(&team.join("tree")), mount(&world, "far", MIRROR, &["--read-only"]));
    assert_eq!(describe(&far.join("team/tree")), expected);
    let born = run(team.path(), BIRTH);
    assert_eq!(run(&far.join("team"), &format!("{BIRTH}; lsattr second | tr -d -")), [born[0].as_str(), "i second"]);
    a_restore_is_the_same(&world, &team);

    world.wait_recoverable();
    let last = make_changes_to_lose(&world, &team, draft);
    locks::run(&mut stale, "exec 4< log; flock 4");
    assert_eq!(locked_paths(&world), ["/kept", "/team/early", "/team/log"]);
    wait_until_shown(&far.join("team/tree"), "getfacl -n dir", &last);
    world.kill_region(PRIMARY);
    // A mirror's locks need no other region, and yield to the exclusive ones that the primary has granted.
    run(far.path(), "flock -s -n team/tree/dir/plain true; refused '' flock -s -n kept true");
    far.unmount();
    let local = world.scratch("local");
    let outputs = "--export local/export --manifest local/manifest";
    world.operate(MIRROR, &format!("failover demo --to {MIRROR} --at data --confirm-dead {PRIMARY} {outputs}")).done();
    the_manifest_and_the_export_have_the_losses(&local);

    let again = mount(&world, "again", MIRROR, &[]);
    assert_eq!((describe(&again.join("team/tree")), run(&again.join("team"), BIRTH)), (expected, born));
    only_a_mount_that_is_not_stale_keeps_its_locks(&again, &mut keeper, &mut stale);
    let restore = format!("setfattr -h --restore={}/export/epoch-1.xattrs", local.display());
    let script = format!("refused 'not permitted' {restore}; chattr -i team/tree/dir; {restore}; cd team/tree; getfacl -n dir");
    assert_eq!(run(again.path(), &script), last);
}
