//! Tokens follow their directories, also among many names and through zones.

use crate::zones::{pin, start_from};
use farshore_live::world::PRIMARY;
use farshore_live::{Caller, MountSpec, World, WorldOptions, topology};
use farshore_types::{Ino, NewNode, Op};
use std::fs;
use std::os::unix::fs::MetadataExt;

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

fn make_token(world: &World, name: &str, path: &str) {
    let out = world.scratch("tokens").join(name);
    world.operate(PRIMARY, &format!("token create demo --read-only --subdir {path} --out {}", out.display())).done();
}

/// The directory that `token list` shows for the token of this name.
fn listed(world: &World, name: &str) -> String {
    let list = world.operate(PRIMARY, "token list demo --json").done().json();
    let token = list["tokens"].as_array().unwrap().iter().find(|token| token["name"] == name).unwrap();
    token["subdir"].as_str().unwrap().to_owned()
}

#[test]
fn a_token_is_listed_with_the_present_path_of_its_directory() {
    let world = start_from(2, || topology::made(SINGLE));
    let mount = world.mount(MountSpec { name: "m", ..MountSpec::default() });
    fs::create_dir_all(mount.join("team/a")).unwrap();
    pin(&world, "/team/far", 1);
    fs::create_dir(mount.join("team/far/b")).unwrap();
    let tokens = [("a", "/team/a"), ("far", "/team/far"), ("b", "/team/far/b"), ("all", "/")];
    tokens.iter().for_each(|(name, path)| make_token(&world, name, path));
    for (from, to) in [("team/a", "team/payroll"), ("team/far", "team/near"), ("team/near/b", "team/near/c")] {
        fs::rename(mount.join(from), mount.join(to)).unwrap();
        fs::create_dir(mount.join(from)).unwrap();
    }
    assert_eq!(tokens.map(|(name, _)| listed(&world, name)), ["/team/payroll", "/team/near", "/team/near/c", "/"]);
    for (name, path) in [("a", "team/payroll"), ("b", "team/near/c")] {
        fs::remove_dir(mount.join(path)).unwrap();
        assert_eq!(listed(&world, name), "(removed)");
    }
}

#[test]
fn law_36_a_restore_gives_no_token_the_files_of_another_directory_among_many_names() {
    const NAMES: u64 = 66_000;
    const BATCH: u64 = 1000;
    let world = World::start(SINGLE);
    let mount = world.mount(MountSpec { name: "m", ..MountSpec::default() });
    for name in ["ada", "zoe"] {
        fs::create_dir_all(mount.join(format!("homes/{name}"))).unwrap();
        fs::write(mount.join(format!("homes/{name}/of-{name}")), "").unwrap();
    }
    let (parent, mut caller) = (Ino(fs::metadata(mount.join("homes")).unwrap().ino()), Caller::open(&world, PRIMARY, [7; 16]));
    make_token(&world, "ada", "/homes/ada");
    world.operate(PRIMARY, "snapshot create demo:/homes/zoe good").done();
    fs::rename(mount.join("homes/zoe"), mount.join("homes/left")).unwrap();
    fs::rename(mount.join("homes/ada"), mount.join("homes/zoe")).unwrap();
    drop(mount);
    let make = |number| Op::Make { parent, name: format!("f{number}").into(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
    for done in (0..NAMES).step_by(BATCH as usize) {
        assert!(caller.ask(done, done + 1, &Vec::from_iter((done..done + BATCH).map(make))).iter().all(Result::is_ok));
    }
    world.operate(PRIMARY, "snapshot restore demo good --path /homes/zoe --replace").done();
    let names = |words: &str| world.operate(PRIMARY, &format!("ls {words}")).done().text();
    let of_ada = names(&format!("demo:/ --token {}", world.scratch("tokens").join("ada").display()));
    assert!(of_ada.contains("of-ada") && !of_ada.contains("of-zoe"), "{of_ada}");
    assert!(names("demo:/homes/zoe").contains("of-zoe"));
}
