//! `farshore dump`, in both formats.

use super::{SMALL, check_keys, mount, refused, run_page};
use farshore_live::load::Load;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, sample, topology, wait_for};
use farshore_types::Uuid;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use serde_json::Value;
use std::fs;

#[test]
fn a_dump_that_is_loaded_gives_the_same_tree_trash_and_quotas() {
    let world = World::start_from(|| topology::with_trash(SMALL) + "compression = \"zstd\"\n");
    let (near, run) = (mount(&world, "near", PRIMARY), |line: &str| world.operate(PRIMARY, line));
    sample::write_tree(&near.join("tree"));
    for line in
        ["clone demo:/tree/overwritten demo:/tree/clone", "quota set demo --path /tree --inodes 500", "snapshot create demo one"]
    {
        run(line).done();
    }
    let listed = sample::list(&near.join("tree"));
    let load = Load::durable(&world.scratch("mount-near/busy"));
    load.wait_for_more(5, SOON);
    run_page(&world, "dump");
    load.finish();
    check_keys("dump", &run("dump demo again.gz --json").done().json());
    refused(&world, "dump demo demo.json --format juicefs", "/tree/blocks: compressed");
    assert!(!world.scratch("").join("demo.json").exists());
    run("fsck copy").done();
    assert!(run("quota list copy").done().text().contains("/tree"));

    // The copy has blocks of its own.
    drop(near);
    run("format spare --primary eu-west").done();
    run("destroy demo --confirm demo --force").done();
    refused(&world, "load demo again.gz --primary us-east", "is missing or damaged");
    run("dump copy copy.dump").done();
    run("load demo copy.dump --primary eu-west").done();
    let back = mount(&world, "back", "eu-west");
    assert_eq!(sample::differences(&listed, &sample::list(&back.join("tree")), &["atime="]), Vec::<String>::new());
    run("trash restore demo:/tree/removed").done();
    assert_eq!(run("cat demo:/tree/removed").done().stdout.len(), 70_000);
}

#[test]
fn a_dump_for_juicefs_names_the_objects_that_have_each_file() {
    let world = World::start(SMALL);
    let content = farshore_live::Random::new(1).bytes(100_000);
    fs::write(world.scratch("").join("a b"), &content).unwrap();
    world.cli(&["cp", "a b", "demo:/"]).done();
    run_page(&world, "dump for JuiceFS");
    let dump: Value = serde_json::from_slice(&fs::read(world.scratch("").join("demo.json")).unwrap()).unwrap();
    let (setting, slice) = (&dump["Setting"], &dump["FSTree"]["entries"]["a%20b"]["chunks"][0]["slices"][0]);
    assert!(setting["Name"] == "demo" && setting["BlockSize"] == 64 && slice["len"] == 100_000, "{dump}");
    let id = slice["id"].as_u64().unwrap();
    for (index, block) in content.chunks(64 << 10).enumerate() {
        let name = format!("demo/chunks/{}/{}/{id}_{index}_{}=", id / 1_000_000, id / 1000, block.len());
        assert!(fs::read(world.bucket_dir(PRIMARY).join(name)).unwrap().starts_with(block));
    }
    refused(&world, "dump demo far.json --format juicefs --region nowhere", "nowhere");
}

#[test]
fn a_dump_that_is_broken_off_goes_on_with_its_own_instant() {
    let (world, run) = (World::start(SMALL), Uuid([5; 16]));
    crate::backups::write(&world, "before");
    let first = wait_for("the first bytes", SOON, || match world.call(PRIMARY, AdminCall::Dump { run, offset: 0 }) {
        Ok(AdminAnswer::Dump { bytes: Some(bytes), .. }) => bytes.0.get(..20).map(<[u8]>::to_vec),
        _ => None,
    });
    crate::backups::write(&world, "after");
    // The leader has forgotten the dump when the second command asks for it.
    for inodes in [2, 3] {
        fs::write(world.scratch("").join("demo.dump.partial"), [&run.0[..], &first].concat()).unwrap();
        assert_eq!(world.operate(PRIMARY, "dump demo demo.dump --json").done().json()["inodes"], inodes);
    }
}
