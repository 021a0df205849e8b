//! `farshore clone` and `copy_file_range` write no block, and their copies outlive the source in both regions.

use super::{ONE, Script};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, Random, World, fuse};
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// The bytes of all slices, as `df` shows them.
fn used_bytes(caller: &mut farshore_live::Caller) -> u64 {
    let farshore_types::QueryReply::StatFs { used_bytes, .. } = caller.query(&farshore_types::Query::StatFs) else {
        panic!("no usage")
    };
    used_bytes
}

#[test]
fn clones_and_copied_ranges_add_no_slice_and_outlive_their_source() {
    fuse::require_fuse();
    let world = World::start(ONE);
    let mount = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    let content = Random::new(1).bytes(200_000);
    fs::create_dir_all(mount.join("source/below")).unwrap();
    fs::write(mount.join("source/below/file"), &content).unwrap();
    fs::hard_link(mount.join("source/below/file"), mount.join("source/link")).unwrap();
    let mut caller = farshore_live::Caller::open(&world, PRIMARY, [1; 16]);
    let used = used_bytes(&mut caller);

    let mut script = Script::new(&world);
    script.run("clone", "demo:/source demo:/copy");
    script.run("clone", &format!("-p {0}/copy {0}/second", mount.path().display()));
    let again = world.operate(PRIMARY, "clone demo:/source demo:/copy");
    assert!(!again.status.success() && again.stderr.contains("the destination exists"), "{again:?}");
    let (source, part) = (fs::File::open(mount.join("source/link")).unwrap(), fs::File::create(mount.join("part")).unwrap());
    let (mut from, mut to) = (1000_i64, 0_i64);
    // SAFETY: both descriptors are open, and the offsets outlive the call.
    let copied = unsafe { libc::copy_file_range(source.as_raw_fd(), &raw mut from, part.as_raw_fd(), &raw mut to, 1 << 20, 0) };
    drop((source, part));
    assert_eq!((copied, used_bytes(&mut caller)), (199_000, used));

    let patched = fs::OpenOptions::new().write(true).open(mount.join("source/link")).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&patched, &[7; 100], 5000).unwrap();
    drop(patched);
    let used = used_bytes(&mut caller);
    // The standard library copies with `copy_file_range`, like `cp`.
    fs::copy(mount.join("source/link"), mount.join("patched")).unwrap();
    assert_eq!(used_bytes(&mut caller), used);

    fs::write(mount.join("source/link"), "other").unwrap();
    assert!(fs::read(mount.join("patched")).unwrap() == [&content[..5000], &[7; 100], &content[5100..]].concat());
    assert!(fs::read(mount.join("part")).unwrap() == content[1000..]);
    assert!(fs::read(mount.join("second/link")).unwrap() == content);
    assert_eq!(mount.join("copy/link").metadata().unwrap().nlink(), 2);
    world.wait_recoverable();
    assert!(
        world.operate(MIRROR, &format!("cat demo:/second/below/file --region {MIRROR} --consistency region")).done().stdout
            == content
    );
    script.outputs.check("json-clones.txt");
}
