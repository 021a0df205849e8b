//! The trash on real mounts, and the outputs of its commands.

use super::{ONE, Script};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, topology, wait_for};
use std::fs;
use std::os::unix::fs::MetadataExt;

#[test]
fn a_removed_tree_comes_back_after_a_switchover_and_trash_days_change_while_the_volume_runs() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::with_trash(ONE));
    let mount = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    fs::create_dir_all(mount.join("tree/below")).unwrap();
    fs::write(mount.join("tree/below/file"), "kept").unwrap();
    let open = fs::File::open(mount.join("tree/below/file")).unwrap();
    fs::remove_dir_all(mount.join("tree")).unwrap();
    assert_eq!(open.metadata().unwrap().nlink(), 0);
    drop(open);
    assert_eq!(fs::read_dir(mount.path()).unwrap().count(), 0, "a listing of the root leaves the trash out");

    let mut script = Script::new(&world);
    script.run("trash list", "demo");
    let list = |place: &str| world.operate(PRIMARY, &format!("trash list {place} --json")).done().json();
    let all = list("demo:/tree");
    assert_eq!((all["trash_days"].as_u64(), all["count"].as_u64()), (Some(1), Some(3)), "{all}");
    let file = list("demo:/tree/below/file")["entries"][0]["in_trash"].as_str().unwrap().to_owned();
    assert_eq!(fs::read_to_string(mount.join(&file[1..])).unwrap(), "kept");

    world.wait_recoverable();
    world.operate(PRIMARY, &format!("switchover --to {MIRROR}")).done();
    script.run("trash restore", "demo:/tree");
    wait_for("the tree to be back", SOON, || (fs::read(mount.join("tree/below/file")).ok()? == b"kept").then_some(()));

    fs::write(mount.join("new"), "new").unwrap();
    fs::rename(mount.join("new"), mount.join("tree/below/file")).unwrap();
    let refused = world.operate(PRIMARY, "trash restore demo:/tree");
    assert!(!refused.status.success() && refused.stderr.contains("the name is taken"), "{refused:?}");
    script.run("trash empty", "demo --yes");
    assert_eq!(list("demo")["count"].as_u64(), Some(0));

    world.operate(PRIMARY, "config --trash-days 0").done();
    fs::remove_dir_all(mount.join("tree")).unwrap();
    assert_eq!(list("demo")["count"].as_u64(), Some(0));
    world.edit_topology(|text| text.replace("[defaults]\n", "[defaults]\ntrash_days = 7\n"));
    world.operate(PRIMARY, "apply").done();
    assert_eq!(list("demo")["trash_days"].as_u64(), Some(7));
    script.outputs.check("json-trash.txt");
}
