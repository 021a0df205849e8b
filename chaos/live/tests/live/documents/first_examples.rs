//! Runs the first example of each page of the manual word for word, and finds the pages whose first example nothing runs.

use super::{PRIMARY, SECTIONS, pages_in};
use farshore_live::world::SOON;
use farshore_live::{MountSpec, World, fuse, pages, process, topology};
use farshore_types::topology::Topology;
use std::fs;

const MARK: &str = "first example";

/// The example runs in an empty directory, in which the volume of the shipped topology is mounted at `near`.
fn run(page: &str) {
    fuse::require_fuse();
    let world = World::start_shipped(1);
    let (mount, here) = (world.mount(MountSpec { name: "near", ..MountSpec::default() }), world.scratch("reader"));
    std::os::unix::fs::symlink(mount.path(), here.join("near")).unwrap();
    for file in ["projects/ada/notes.txt", "models/weights"].map(|path| mount.join(path)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "content\n").unwrap();
    }
    let script = format!("set -x\n{}", pages::blocks(page, MARK));
    let ended = process::run(world.script(PRIMARY, &script).current_dir(&here), 5 * SOON);
    assert!(ended.status.success(), "{page}: {}{}", String::from_utf8_lossy(&ended.stdout), ended.stderr);
}

macro_rules! run {
    ($($test:ident $page:literal)*) => {
        const RUN: &[&str] = &[$($page),*];
        $(
            #[test]
            fn $test() {
                run($page);
            }
        )*
    };
}

run! {
    of_coming_from_juicefs "start/JUICEFS.md"
    of_security "concepts/SECURITY.md"
    of_cache_groups "guides/CACHE_GROUPS.md"
    of_clones "guides/CLONES.md"
    of_encryption "guides/ENCRYPTION.md"
    of_mounts "guides/MOUNTS.md"
    of_quotas "guides/QUOTAS.md"
    of_snapshots "guides/SNAPSHOTS.md"
    of_the_trash "guides/TRASH.md"
    of_write_back "guides/WRITEBACK.md"
    of_deployments "operating/DEPLOYMENT.md"
    of_fsck "operating/FSCK.md"
    of_handovers "operating/HANDOVERS.md"
    of_monitoring "operating/MONITORING.md"
    of_upgrading "operating/UPGRADING.md"
    of_volumes "operating/VOLUMES.md"
    of_performance "reference/PERFORMANCE.md"
    of_values "reference/VALUES.md"
}

/// Pages that begin with a part of a topology: the line of the shipped one that it replaces, and what comes before it.
const TOPOLOGIES: [(&str, &str, &str); 5] = [
    ("guides/COMPRESSION.md", "[volume.demo]\n", ""),
    ("guides/PACKS.md", "[volume.demo]\n", ""),
    ("guides/ZONES.md", "[volume.demo]\n", ""),
    ("operating/BACKUPS.md", "[volume.demo]\n", ""),
    ("operating/STANDBY.md", "[region.us-east]\n", "[region.us-east]\n"),
];
const WHOLE_TOPOLOGY: &str = "reference/TOPOLOGY.md";

/// Pages whose first example another test runs, with the file of that test.
const ELSEWHERE: [(&str, &str); 10] = [
    ("start/MIGRATION.md", "chaos/live/tests/live/juicefs/mod.rs"),
    ("concepts/SEMANTICS.md", "chaos/live/tests/live/documents.rs"),
    ("guides/DATABASES.md", "chaos/live/tests/live/postgres.rs"),
    ("guides/IMPORT.md", "chaos/live/tests/live/import.rs"),
    ("guides/SYNC.md", "chaos/live/tests/live/sync.rs"),
    ("access/GATEWAY.md", "chaos/live/tests/live/protocols/gateway.rs"),
    ("access/KUBERNETES.md", "chaos/live/tests/live/kubernetes/cases.py"),
    ("access/PYTHON.md", "chaos/live/tests/live/python.rs"),
    ("access/WEBDAV.md", "chaos/live/tests/live/protocols/webdav.rs"),
    ("operating/BUCKETS.md", "base/types/src/topology/tests.rs"),
];

const EXCUSED: [(&str, &str); 8] = [
    (
        "start/FIRST_STEPS.md",
        "it is the one command that `demo.rs` runs; `clouds.rs` and `hosts.rs` run the page's later examples",
    ),
    ("concepts/OVERVIEW.md", "it is a diagram"),
    ("internals/ARCHITECTURE.md", "it is a diagram"),
    ("internals/TESTING.md", "it runs these tests"),
    ("reference/COMMANDS.md", "it is a synopsis, which the parser has written"),
    ("access/HADOOP.md", "it builds an optimised library; `hadoop.rs` runs the page's later example with the tests' build"),
    ("access/RUST.md", "it fetches the repository into another project"),
    ("operating/HOSTS.md", "it needs a deployment on several hosts, on which `hosts.rs` mounts in the same way"),
];

/// The first fenced block of a page, and the text before it.
fn first_block(page: &str) -> Option<(String, String)> {
    let text = pages::text(page);
    let (before, rest) = text.split_once("```")?;
    Some((before.to_owned(), rest.split_once('\n')?.1.split_once("```")?.0.to_owned()))
}

#[test]
fn those_that_are_topologies_are_accepted() {
    let (shipped, block) = (topology::shipped(3), |page| first_block(page).unwrap().1);
    let parts = TOPOLOGIES.map(|(page, line, before)| (page, shipped.replace(line, &format!("{before}{}", block(page)))));
    for (page, text) in parts.into_iter().chain([(WHOLE_TOPOLOGY, block(WHOLE_TOPOLOGY))]) {
        assert_ne!(text, shipped, "{page}");
        Topology::parse(&text, page).unwrap();
    }
}

#[test]
fn each_one_is_run_or_excused() {
    let mut listed = Vec::from_iter(RUN.iter().copied().chain([WHOLE_TOPOLOGY]).chain(TOPOLOGIES.map(|(page, ..)| page)));
    listed.extend(ELSEWHERE.iter().chain(&EXCUSED).map(|(page, _)| *page));
    listed.sort();
    let of = |section| pages_in(&format!("docs/{section}")).into_iter().map(move |name| format!("{section}/{name}.md"));
    let mut found = Vec::from_iter(SECTIONS.into_iter().flat_map(of).filter(|page| first_block(page).is_some()));
    found.sort();
    assert_eq!(found, listed, "each page with a fenced block belongs into one list of this file");
    for page in RUN {
        assert!(first_block(page).unwrap().0.ends_with(&format!("<!-- {MARK} -->\n")), "the first block of {page} has no mark");
    }
    for (page, test) in ELSEWHERE {
        assert!(super::page(test).contains(page), "{test} does not read {page}");
    }
}
