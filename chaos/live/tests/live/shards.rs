//! Regions whose blocks are spread over several buckets, or over hashed names.

use crate::backups::{backup_to, is_listed, wait_busy};
use crate::keeping::{Beside, now};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, WorldOptions, blocks, fuse, topology, tree, wait_for};
use std::fs;
use std::path::{Path, PathBuf};

/// The files of the blocks in each shard of a directory bucket.
fn spread(root: &Path, name: &str, shards: usize) -> Vec<Vec<PathBuf>> {
    let files = |shard: usize| {
        let root = root.join(format!("{name}-{shard}"));
        let all = tree::read(&root).unwrap().into_keys().map(|path| root.join(path));
        all.filter(|path| blocks::size_of(path.file_name().unwrap().to_str().unwrap().trim_end_matches('=')).is_some()).collect()
    };
    (0..shards).map(files).collect()
}

#[test]
fn regions_of_different_layouts_copy_heal_back_up_and_move_their_blocks() {
    fuse::require_fuse();
    let root = tempfile::tempdir().unwrap();
    let sharded = |name: &str, shards: usize| {
        format!("bucket = {{ url = \"file://{}/{name}-%d\", shards = {shards} }}", root.path().display())
    };
    let world = World::start_from(|| {
        let made = topology::made(WorldOptions { nodes: 1, block_size: "64KiB" });
        let line = |line: &str| match line {
            _ if line.contains("embedded://eu-west") => sharded("old", 3) + "\n",
            _ if line.contains("embedded://us-east") => line.replace(" }", ", hash_prefix = true }\n"),
            _ => format!("{line}\n"),
        };
        made.lines().map(line).collect::<String>() + &backup_to(MIRROR)
    });
    let writer = world.mount(MountSpec { name: "writer", ..MountSpec::default() });
    wait_busy(&world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    tree::write(writer.path(), 40, 200_000, 1);
    fs::write(writer.join("marker"), "marker").unwrap();
    let (at, at_us) = now();
    wait_busy(&world, "the moment to be listed", || is_listed(&world, at_us));
    world.wait_recoverable();
    let (near, far) = (world.blocks(PRIMARY), spread(root.path(), "old", 3));
    let prefix =
        |path: &PathBuf| path.iter().find(|part| part.len() == 2 && part.as_encoded_bytes()[0] == b'_').unwrap().to_owned();
    assert!(near.values().map(prefix).collect::<std::collections::BTreeSet<_>>().len() > 10);
    assert!(far.concat().len() == near.len() && far.iter().all(|shard| shard.len() > near.len() / 6), "{far:?}");
    world.operate(PRIMARY, "doctor").done();

    let lost = [
        &far[1][0],
        &far[2][0],
        near.values()
            .find(|it| {
                ![&far[1][0], &far[2][0]]
                    .iter()
                    .any(|far| it.to_str().unwrap().contains(far.file_name().unwrap().to_str().unwrap()))
            })
            .unwrap(),
    ];
    lost.iter().for_each(|file| fs::remove_file(file).unwrap());
    world.operate(PRIMARY, "heal demo");
    wait_for("the blocks to be back", SOON, || lost.iter().all(|file| file.exists()).then_some(()));
    world.operate(PRIMARY, "heal demo").done();

    let (shard, aside) = (root.path().join("old-2"), root.path().join("aside"));
    let backed_up =
        || ["old-0", "old-1"].map(|it| tree::read(&root.path().join(it).join("demo/backup/0000000000")).unwrap_or_default());
    let before = backed_up();
    fs::rename(&shard, &aside).unwrap();
    let names_the_shard = |notice: &str| notice.contains("the backup to") && notice.contains("old-2");
    wait_for("status to say that the backup misses a shard", SOON, || {
        world.status()["notices"].as_array()?.iter().any(|notice| names_the_shard(&notice.to_string())).then_some(())
    });
    let kept = before.iter().zip(backed_up()).all(|(before, after)| before.keys().all(|name| after.contains_key(name)));
    assert!(kept && before.iter().any(|it| !it.is_empty()), "the other shards have lost objects of the backup");
    let examined = world.operate(PRIMARY, "doctor");
    assert!(!examined.status.success() && examined.text().contains("old-2"), "{}", examined.text());
    let _ = fs::remove_dir_all(&shard);
    fs::rename(&aside, &shard).unwrap();

    world.edit_topology(|text| text.replace(&sharded("old", 3), &sharded("old", 4)));
    assert!(!world.operate(PRIMARY, "apply").status.success(), "the layout of a bucket in use stays");
    world.edit_topology(|text| text.replace(&sharded("old", 4), &sharded("new", 2).replace(" }", ", hash_prefix = true }")));
    world.operate(PRIMARY, "apply").done();
    world.wait_recoverable();
    assert_eq!(spread(root.path(), "new", 2).concat().len(), near.len());
    let expected = tree::read(writer.path()).unwrap();
    drop(writer);
    world.kill_bucket(PRIMARY);
    (0..3).for_each(|shard| fs::remove_dir_all(root.path().join(format!("old-{shard}"))).unwrap());
    let reader = world.mount(MountSpec { name: "reader", region: Some(MIRROR), flags: &["--read-only"], ..MountSpec::default() });
    assert_eq!(tree::differences(&expected, &tree::read(reader.path()).unwrap()), Vec::<String>::new());
    let copy = Beside(&world, world.scratch("").join("copy"));
    world.operate(MIRROR, &format!("restore demo --at {at} --as copy")).done();
    assert_eq!(copy.run("cat copy:/marker").stdout, b"marker");
}
