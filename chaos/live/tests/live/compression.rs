//! Compression that is switched on while a volume runs.

use crate::console::scrape;
use farshore_live::Random;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, process, tree, wait_for};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub const LARGE_BLOCKS: WorldOptions = WorldOptions { nodes: 1, block_size: "4MiB" };
/// Every line of [`text`] has this.
pub const CANARY: &str = "canary-in-the-clear";

/// Bytes that shrink, and in which no two lines are equal.
pub fn text(bytes: usize) -> Vec<u8> {
    (0u32..).flat_map(|line| format!("{line} {CANARY}\n").into_bytes()).take(bytes).collect()
}

/// The sum of the series on a page of metrics that have all these words.
pub fn metric(address: &str, words: &[&str]) -> u64 {
    let page = scrape(address);
    let lines = page.lines().filter(|line| !line.starts_with('#') && words.iter().all(|word| line.contains(word)));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64).sum()
}

/// A mount that copies no blocks, with the address of its metrics.
pub fn watched_mount(world: &World, name: &str, region: &str, flags: &[&str]) -> (Mount, String) {
    let address = format!("127.0.0.1:{}", world.free_port());
    let flags = [&["--no-bgjob", "--metrics", &address], flags].concat();
    (world.mount(MountSpec { name, region: Some(region), flags: &flags, ..MountSpec::default() }), address)
}

/// Reads 4 KiB past the kernel's cache, and compares them.
pub fn read_at_random(path: &Path, content: &[u8], offset: usize) {
    use std::os::unix::fs::OpenOptionsExt;
    let mut page = [0; 4096];
    fs::File::options()
        .read(true)
        .custom_flags(libc::O_DIRECT)
        .open(path)
        .unwrap()
        .read_exact_at(&mut page, offset as u64)
        .unwrap();
    assert!(page == content[offset..offset + page.len()], "at {offset}");
}

/// Writes a file as one slice. Another process does it, because each child that a test starts would flush a file that this one has open.
pub fn write_whole(world: &World, path: &Path, content: &[u8]) {
    let source = world.scratch("whole").join("source");
    fs::write(&source, content).unwrap();
    assert!(process::run(std::process::Command::new("cp").arg(source).arg(path), SOON).status.success());
}

/// Writes a file, and returns the bytes by which the primary's bucket grows.
fn stored_for(world: &World, path: &Path, content: &[u8]) -> u64 {
    let before = world.blocks(PRIMARY);
    write_whole(world, path, content);
    let new = world.blocks(PRIMARY).into_iter().filter(|(name, _)| !before.contains_key(name));
    new.filter_map(|(_, file)| Some(file.metadata().ok()?.len())).sum()
}

#[test]
fn a_running_volume_begins_to_compress_and_all_its_blocks_are_copied_healed_and_read() {
    fuse::require_fuse();
    let world = World::start(LARGE_BLOCKS);
    let (writer, _) = watched_mount(&world, "writer", PRIMARY, &[]);
    let (content, noise) = (text(9 << 20), Random::new(1).bytes(1 << 20));
    let (plain, noise_plain) =
        (stored_for(&world, &writer.join("none"), &content), stored_for(&world, &writer.join("noise"), &noise));
    assert!(!world.operate(PRIMARY, "lag").text().contains("before compression"));
    for (before, method) in [("", "lz4"), ("compression = \"lz4\"\n", "zstd")] {
        world.edit_topology(|text| text.replace(before, "") + &format!("compression = \"{method}\"\n"));
        assert!(world.operate(PRIMARY, "plan").text().contains(&format!("set compression to {method}")));
        world.operate(PRIMARY, "apply").done();
        wait_for("the mount to compress", SOON, || {
            (stored_for(&world, &writer.join(method), &content) < plain / 3).then_some(())
        });
    }
    assert_eq!(stored_for(&world, &writer.join("more noise"), &noise), noise_plain, "what does not shrink is stored as it is");
    // One slice whose first block shrinks, and whose second does not. Then appends that are coalesced, and an overwrite.
    write_whole(&world, &writer.join("mixed"), &[&content[..4 << 20], &noise].concat());
    for _ in 0..20 {
        std::io::Write::write_all(
            &mut fs::File::options().create(true).append(true).open(writer.join("log")).unwrap(),
            &content[..900],
        )
        .unwrap();
    }
    fs::File::options().write(true).open(writer.join("lz4")).unwrap().write_all_at(&noise[..5000], 100_000).unwrap();
    for line in ["lag", "info demo:/zstd"] {
        assert!(world.operate(PRIMARY, line).text().contains("counted before compression"), "{line}");
    }

    // The mirror's bucket has nothing yet, so the link carries exactly what a reader there fetches.
    let (far, metrics) = watched_mount(&world, "far", MIRROR, &["--read-only", "--cache-size", "0"]);
    wait_for("the mirror to show the file", SOON, || far.join("log").metadata().ok().filter(|it| it.len() == 18_000));
    read_at_random(&far.join("zstd"), &content, 5 << 20);
    let fetched = metric(&metrics, &["farshore_link_bytes_total"]);
    assert!((1000..12_000).contains(&fetched), "a trailer and one compressed frame, not {fetched} bytes");

    world.worker(MIRROR);
    world.wait_recoverable();
    let (name, file) = world
        .blocks(MIRROR)
        .into_iter()
        .min_by_key(|(name, file)| (!name.ends_with("_4194304"), file.metadata().unwrap().len()))
        .unwrap();
    let healed = world.operate(PRIMARY, "heal demo").done().text();
    fs::remove_file(&file).unwrap();
    assert_ne!(world.operate(PRIMARY, "heal demo").text(), healed);
    wait_for("the block to be back", SOON, || world.blocks(MIRROR).remove(&name));
    world.operate(PRIMARY, "fsck demo").done();
    let expected = tree::read(writer.path()).unwrap();
    assert_eq!(fs::read(writer.join("log")).unwrap(), content[..900].repeat(20));
    drop(writer);
    world.kill_bucket(PRIMARY);
    assert_eq!(tree::differences(&expected, &tree::read(far.path()).unwrap()), Vec::<String>::new());
    assert!(fs::read(far.join("zstd")).unwrap() == content);
}
