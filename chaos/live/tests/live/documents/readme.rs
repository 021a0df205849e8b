//! Executes the first example of `README.md` word for word, on the shipped topology with other ports and one node in each region.

use super::{WorldEnvironment, page};
use farshore_live::play::Environment;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{blocks, fuse, process, tree};

#[test]
fn the_first_example_of_the_readme_writes_in_both_regions() {
    fuse::require_fuse();
    let readme = page("README.md");
    let (_, rest) = readme.split_once("<!-- first example -->\n```\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let environment = WorldEnvironment::new(1);
    let (world, here) = (&environment.world, environment.world.scratch("reader"));
    // The example begins without a deployment.
    world.operate(PRIMARY, "down --purge").done();
    tree::write(&here.join("SOMEWHERE"), 10, 10_000, 1);

    let ended = process::run(environment.shell(&format!("set -ex\n{script}")).current_dir(&here), 3 * SOON);
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success() && said.contains("\nhello\n"), "{said}{}", ended.stderr);
    assert!(world.pids().is_empty() && !fuse::mounts().iter().any(|mount| mount.point.starts_with(&here)), "{said}");
    let greeting = "hello\n";
    assert!(world.blocks(MIRROR).keys().any(|name| blocks::size_of(name) == Some(greeting.len() as u64)), "{said}");

    world.up();
    let cat = |path: &str| world.operate(PRIMARY, &format!("cat demo:/tree/{path}")).done().stdout;
    assert_eq!(cat("greeting"), greeting.as_bytes());
    assert!(cat("d0/f0") == std::fs::read(here.join("SOMEWHERE/d0/f0")).unwrap());
}
