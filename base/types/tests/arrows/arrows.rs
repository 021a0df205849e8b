//! Checks that each crate depends only on the crates that its row of the table allows.
//!
//! docs/internals/ARCHITECTURE.md has the same table. A new crate needs a row in both.

use crate::graph::{self, WorkspaceCrate};
use crate::{none_of, root};
use std::collections::{BTreeMap, BTreeSet};

/// A crate, and the crates that its product build may use.
const TABLE: &[(&str, &[&str])] = &[
    ("farshore-types", &[]),
    ("farshore-macros", &[]),
    ("farshore-disk", &[]),
    ("farshore-meta", &["farshore-types"]),
    ("farshore-changelog", &["farshore-types"]),
    ("farshore-codec", &["farshore-disk", "farshore-types"]),
    ("farshore-objects", &["farshore-disk", "farshore-types"]),
    ("farshore-bucket", &["farshore-objects", "farshore-types"]),
    ("farshore-azure", &["farshore-objects", "farshore-types"]),
    ("farshore-google", &["farshore-objects", "farshore-types"]),
    ("farshore-opendal", &["farshore-objects", "farshore-types"]),
    ("farshore-sdks", &["farshore-azure", "farshore-google", "farshore-opendal"]),
    ("farshore-wire", &["farshore-disk", "farshore-types"]),
    ("farshore-syncer", &["farshore-meta", "farshore-wire", "farshore-types"]),
    (
        "farshore-primary",
        &["farshore-syncer", "farshore-meta", "farshore-changelog", "farshore-wire", "farshore-disk", "farshore-types"],
    ),
    ("farshore-primary-tokio", &["farshore-primary"]),
    (
        "farshore-mirror",
        &["farshore-primary", "farshore-syncer", "farshore-meta", "farshore-changelog", "farshore-wire", "farshore-types"],
    ),
    (
        "farshore-node",
        &[
            "farshore-control",
            "farshore-codec",
            "farshore-backup",
            "farshore-disk",
            "farshore-objects",
            "farshore-mirror",
            "farshore-primary-tokio",
            "farshore-primary",
            "farshore-syncer",
            "farshore-meta",
            "farshore-changelog",
            "farshore-wire",
            "farshore-types",
        ],
    ),
    ("farshore-client", &["farshore-codec", "farshore-wire", "farshore-objects", "farshore-disk", "farshore-types"]),
    ("farshore-server", &["farshore-client", "farshore-wire", "farshore-disk", "farshore-types"]),
    ("farshore-gateway", &["farshore-server", "farshore-client", "farshore-types"]),
    ("farshore-webdav", &["farshore-server", "farshore-client", "farshore-types"]),
    (
        "farshore-csi",
        &["farshore-control", "farshore-client", "farshore-objects", "farshore-wire", "farshore-disk", "farshore-types"],
    ),
    ("farshore-capi", &["farshore-client", "farshore-sdks", "farshore-types"]),
    ("farshore-python", &["farshore-client", "farshore-sdks", "farshore-types"]),
    ("farshore-backup", &["farshore-changelog", "farshore-objects", "farshore-types"]),
    (
        "farshore-control",
        &[
            "farshore-backup",
            "farshore-meta",
            "farshore-changelog",
            "farshore-client",
            "farshore-codec",
            "farshore-objects",
            "farshore-wire",
            "farshore-disk",
            "farshore-types",
        ],
    ),
    (
        "farshore-treesync",
        &["farshore-control", "farshore-server", "farshore-client", "farshore-objects", "farshore-disk", "farshore-types"],
    ),
    ("farshore-console", &["farshore-control", "farshore-wire", "farshore-disk", "farshore-types"]),
    (
        "farshore-migrate",
        &[
            "farshore-control",
            "farshore-meta",
            "farshore-codec",
            "farshore-objects",
            "farshore-wire",
            "farshore-disk",
            "farshore-types",
        ],
    ),
    ("farshore-history", &["farshore-types"]),
    (
        "farshore-legacy",
        &["farshore-primary", "farshore-syncer", "farshore-meta", "farshore-changelog", "farshore-disk", "farshore-types"],
    ),
    ("farshore", ALL),
    (
        "farshore-sim",
        &[
            "farshore-sim-node",
            "farshore-client",
            "farshore-mirror",
            "farshore-primary",
            "farshore-syncer",
            "farshore-meta",
            "farshore-changelog",
            "farshore-wire",
            "farshore-history",
            "farshore-types",
        ],
    ),
    ("farshore-sim-node", &["farshore-primary"]),
    // Starts the binary, talks to it over the wire, and reads the histories that it writes. It links none of its internals.
    ("farshore-live", &["farshore-history", "farshore-wire", "farshore-types"]),
    ("farshore-clouds", &[]),
    ("farshore-mutate", &[]),
    (
        "farshore-features",
        &["farshore-client", "farshore-codec", "farshore-objects", "farshore-primary", "farshore-clouds", "farshore-sim-node"],
    ),
    ("farshore-ceiling", &[]),
    // Is a client like any other.
    ("farshore-bench", &["farshore-primary", "farshore-control", "farshore-client", "farshore-wire", "farshore-types"]),
    // Runs a node without its network.
    (
        "farshore-engine",
        &[
            "farshore-node",
            "farshore-mirror",
            "farshore-primary",
            "farshore-syncer",
            "farshore-meta",
            "farshore-changelog",
            "farshore-wire",
            "farshore-types",
        ],
    ),
];

/// Every crate may use the macros, which link nothing.
const FOR_ALL: &str = "farshore-macros";

const ALL: &[&str] = &[
    "farshore-types",
    "farshore-disk",
    "farshore-meta",
    "farshore-changelog",
    "farshore-codec",
    "farshore-server",
    "farshore-gateway",
    "farshore-webdav",
    "farshore-csi",
    "farshore-objects",
    "farshore-bucket",
    "farshore-sdks",
    "farshore-wire",
    "farshore-syncer",
    "farshore-primary",
    "farshore-mirror",
    "farshore-node",
    "farshore-client",
    "farshore-backup",
    "farshore-control",
    "farshore-console",
    "farshore-treesync",
    "farshore-migrate",
    "farshore-history",
    "farshore-legacy",
];

/// Crates that decide about data. They never move it.
const DECIDING: [&str; 7] = [
    "farshore-types",
    "farshore-meta",
    "farshore-changelog",
    "farshore-wire",
    "farshore-syncer",
    "farshore-primary",
    "farshore-mirror",
];

/// Crates that move data: those for buckets, and the cloud providers' clients.
const DATA: [&str; 7] =
    ["farshore-objects", "farshore-bucket", "aws-sdk-s3", "google-cloud-storage", "azure_storage_blob", "opendal", "s3s"];

/// The SDKs that a program can be built without. Only their own crates, the program and the shared libraries may reach them.
const OPTIONAL: [&str; 3] = ["google-cloud-storage", "azure_storage_blob", "opendal"];

fn violations(rooms: &[WorkspaceCrate], locked: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let mut found = vec![];
    for room in rooms {
        let Some((_, allowed)) = TABLE.iter().find(|(name, _)| *name == room.name) else {
            found.push(format!(
                "{}: `{}` has no row in the table of arrows; add one to base/types/tests/arrows/arrows.rs and to docs/internals/ARCHITECTURE.md",
                room.manifest, room.name
            ));
            continue;
        };
        for used in room.uses.iter().filter(|used| rooms.iter().any(|room| room.name == **used)) {
            if !allowed.contains(&used.as_str()) && used != FOR_ALL {
                found.push(format!(
                    "{}: `{}` may not use `{used}`; move what both need into a crate for both, or reverse the dependency",
                    room.manifest, room.name
                ));
            }
        }
        if DECIDING.contains(&room.name.as_str())
            && let Some(path) = graph::path_to(&room.name, &DATA, rooms, locked)
        {
            found.push(format!(
                "{}: the control plane reaches data by {}; drop the first dependency of that chain that is ours",
                room.manifest,
                path.join(" -> ")
            ));
        }
    }
    found
}

fn here() -> (Vec<WorkspaceCrate>, BTreeMap<String, BTreeSet<String>>) {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock is part of the repository");
    (graph::rooms(&graph::metadata_here(&root())), graph::locked(&lock))
}

#[test]
fn every_room_uses_only_the_rooms_of_its_row() {
    let (rooms, locked) = here();
    none_of(violations(&rooms, &locked));
}

#[test]
fn only_the_program_and_the_shared_libraries_reach_the_optional_sdks() {
    let (rooms, locked) = here();
    let reaching =
        rooms.iter().map(|room| room.name.as_str()).filter(|name| graph::path_to(name, &OPTIONAL, &rooms, &locked).is_some());
    assert_eq!(
        reaching.collect::<BTreeSet<_>>(),
        [
            "farshore",
            "farshore-azure",
            "farshore-capi",
            "farshore-google",
            "farshore-opendal",
            "farshore-python",
            "farshore-sdks"
        ]
        .into()
    );
}

/// The tests compile the whole workspace at once, which turns on every feature that any crate asks for. If the program had other
/// features in the hands of its users, no test would show that it compiles there, and `cargo run` would compile dependencies again.
/// Our own features for tests are the exception, so `./verify` has a step that checks the program without them.
#[test]
fn the_tests_compile_the_program_with_the_features_that_its_users_get() {
    // Build scripts and macros get their dependencies with features of their own, which could hide a difference in the program's.
    for (of_users, of_tests) in [("normal,build", "all"), ("normal,no-proc-macro", "normal,dev,no-proc-macro")] {
        let users = graph::features(&graph::tree_here(&root(), &["-p", "farshore", "-e", of_users]));
        let tests = graph::features(&graph::tree_here(&root(), &["--workspace", "-e", of_tests]));
        assert!(users.keys().any(|package| package.starts_with("farshore-opendal ")), "{users:?}");
        none_of(graph::more_features(&users, &tests));
    }
}

#[test]
fn a_feature_that_only_tests_turn_on_is_found() {
    let users = graph::features("a v1|x,y\nb v2 (/path)|\n");
    assert_eq!(graph::more_features(&users, &graph::features("a v1|y\nb v2 (/path)|\na v1|x\nc v1|z\n")), Vec::<String>::new());
    assert_eq!(
        graph::more_features(&users, &graph::features("a v1|x,y\nb v2 (/path)|plant\n")),
        ["only tests turn on `plant` of b v2: let every crate ask for it, or none"]
    );
}

/// Otherwise `cargo test -p` would compile most dependencies again for each crate.
#[test]
fn the_tests_of_every_crate_have_the_features_of_the_whole_workspace() {
    let tree = |of: &[&str]| graph::tree_here(&root(), of);
    let shared = tree(&["-p", "farshore", "-p", "farshore-features", "-e", "normal,build"]);
    none_of(graph::unshared(&shared, &tree(&["--workspace", "-e", "normal,build,dev"])));
    let complaint = |room: &WorkspaceCrate| {
        let manifest = std::fs::read_to_string(root().join(&room.manifest)).expect("a crate has a manifest");
        let (is_right, mend) = if manifest.contains("\nproc-macro = true\n") {
            (
                !manifest.contains("[dev-dependencies]"),
                "these change the features of build scripts; move its tests to another crate",
            )
        } else {
            (manifest.contains("\nfarshore-workspace-hack.workspace = true\n"), "add farshore-workspace-hack")
        };
        (!is_right && room.name != "farshore-features").then(|| format!("{}: [dev-dependencies]: {mend}", room.manifest))
    };
    none_of(here().0.iter().filter_map(complaint).collect());
}

#[test]
fn a_feature_that_only_one_crate_turns_on_is_found() {
    let shared = "a v1|x\nb v2|\n";
    assert_eq!(graph::unshared(shared, "a v1|x (*)\nfarshore-c v1 (/path)|y\n"), Vec::<String>::new());
    let mend = "ask for it in chaos/workspace-hack/features/Cargo.toml";
    assert_eq!(
        graph::unshared(shared, "a v1|x,y\nd v1|\n"),
        ["a v1|x,y", "d v1|"].map(|it| format!("only some tests have {it}: {mend}"))
    );
}

/// The package `farshore` alone, with every feature of its own, is what `packaging/deb` builds.
#[test]
fn the_program_has_no_test_support_and_no_planted_faults() {
    let of = |edges| graph::features(&graph::tree_here(&root(), &["-p", "farshore", "--all-features", "-e", edges]));
    none_of(graph::test_features(&of("normal,build")));
    // Its tests do have both, which shows that the check sees these features in cargo's output.
    let of_tests = graph::test_features(&of("normal,build,dev")).join("\n");
    for expected in ["`test-support` of farshore-wire ", "`planted-faults` of farshore-syncer "] {
        assert!(of_tests.contains(expected), "{of_tests}");
    }
}

#[test]
fn a_feature_for_tests_is_found_in_the_program_and_allowed_in_its_tests() {
    let users = graph::features("farshore-a v1 (/path)|s3\nother v2|\n");
    let more = graph::features("farshore-a v1 (/path)|planted-faults,s3\nother v2|test-support\n");
    assert_eq!(graph::test_features(&users), Vec::<String>::new());
    assert_eq!(
        graph::test_features(&more),
        ["the program has `planted-faults` of farshore-a v1: ask for it only in [dev-dependencies]"]
    );
    assert_eq!(
        graph::more_features(&users, &more),
        ["only tests turn on `test-support` of other v2: let every crate ask for it, or none"]
    );
}

/// A build of the whole workspace gives the program the simulator's features. Even then, faults are planted only with debug assertions.
#[test]
fn no_release_has_debug_assertions() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("the workspace has a manifest");
    let manifest: toml::Table = manifest.parse().expect("a manifest is TOML");
    let profiles = manifest["profile"].as_table().expect("the manifest has profiles");
    let released = ["release", "dist", "measure"].map(|name| toml::to_string(&profiles[name]).expect("a profile can be written"));
    assert!(released.iter().all(|profile| !profile.contains("debug-assertions")), "{released:?}");
}

#[test]
fn every_row_has_its_room() {
    let (rooms, _) = here();
    let missing = TABLE.iter().filter(|(name, _)| !rooms.iter().any(|room| room.name == *name));
    none_of(missing.map(|(name, _)| format!("the table has a row for `{name}`, which is no crate: remove the row")).collect());
}

/// The violations in the real graph after `room` has been made to use `uses`.
fn planted(room: &str, uses: &str) -> Vec<String> {
    let (mut rooms, locked) = here();
    let room = rooms.iter_mut().find(|there| there.name == room).expect("the room is there");
    assert!(room.uses.insert(uses.to_owned()), "the planted arrow is there already");
    violations(&rooms, &locked)
}

#[test]
fn an_arrow_that_runs_upwards_is_found() {
    let found = planted("farshore-types", "farshore-meta");
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].starts_with("base/types/Cargo.toml: `farshore-types` may not use `farshore-meta`;"), "{found:?}");
    assert_eq!(planted("farshore-live", "farshore-meta").len(), 1);
    assert_eq!(planted("farshore-client", "farshore-meta").len(), 1);
}

#[test]
fn a_control_room_that_moves_data_is_found_however_far_away() {
    let found = planted("farshore-syncer", "farshore-objects");
    assert!(found.concat().contains("`farshore-syncer` may not use `farshore-objects`"), "{found:?}");
    for room in ["syncer", "primary", "mirror"] {
        let chain = format!("{room}/Cargo.toml: the control plane reaches data by");
        assert!(found.iter().any(|line| line.starts_with(&chain)), "{room}: {found:?}");
    }
    assert!(planted("farshore-mirror", "aws-sdk-s3")[0].contains("farshore-mirror -> aws-sdk-s3;"));
}

#[test]
fn the_way_through_the_registry_is_followed() {
    let rooms = vec![WorkspaceCrate {
        name: "farshore-meta".into(),
        manifest: "base/meta/Cargo.toml".into(),
        uses: ["nice".into()].into(),
    }];
    let lock = "[[package]]\nname = \"nice\"\nversion = \"1\"\ndependencies = [\"deep 2.0\"]\n\
                [[package]]\nname = \"deep\"\nversion = \"2.0\"\ndependencies = [\"aws-sdk-s3\"]\n";
    let found = violations(&rooms, &graph::locked(lock));
    assert_eq!(found.len(), 1);
    assert!(found[0].contains("farshore-meta -> nice -> deep -> aws-sdk-s3"), "{found:?}");
}

#[test]
fn a_crate_without_a_row_is_found() {
    let rooms = vec![WorkspaceCrate { name: "farshore-attic".into(), manifest: "attic/Cargo.toml".into(), uses: [].into() }];
    let found = violations(&rooms, &BTreeMap::new());
    assert!(found.len() == 1 && found[0].starts_with("attic/Cargo.toml: `farshore-attic` has no row"), "{found:?}");
}

#[test]
fn dependencies_of_tests_are_no_arrows() {
    let metadata = r#"{ "workspace_root": "/r", "packages": [{ "name": "a", "manifest_path": "/r/a/Cargo.toml", "dependencies": [
        { "name": "b", "kind": null }, { "name": "c", "kind": "dev" }, { "name": "d", "kind": "build" }] }] }"#;
    let uses = ["b".to_owned(), "d".to_owned()].into();
    assert_eq!(graph::rooms(metadata), [WorkspaceCrate { name: "a".into(), manifest: "a/Cargo.toml".into(), uses }]);
}
