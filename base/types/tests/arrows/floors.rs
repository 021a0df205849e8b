//! Checks that no module of a large crate uses one of a higher floor. docs/internals/ARCHITECTURE.md says what the floors do.
//!
//! Unit tests may use any module. A name that `lib.rs` imports is on the floor of the module that it comes from.

use crate::tidy::file;
use crate::tree::{self, File};
use crate::{none_of, root};

/// The modules of each floor, from the bottom up.
type Floors = &'static [&'static str];

const CRATES: [(&str, Floors); 4] = [
    (
        "client/src/",
        &[
            "backoff config error hints invalidation layout timer user",
            "buckets counters",
            "session",
            "volume worker",
            "connecting copies fs fuse paths stats warmup",
        ],
    ),
    (
        "base/meta/src/",
        &[
            "change cut digest fail field header inode key kv move_rows packed plant row skips slice_index txn undo unnamed",
            "access admit anchors clones crowded former_buckets holes jobs journals locks moves packs parts paths query quotas reach \
             region_rows removed_links reserved settings snapshot_parts snapshots sources subtree trash trash_search waiting xattrs zones",
            "apply",
            "dump earlier export recount retrace rewind",
        ],
    ),
    (
        "primary/src/",
        &[
            "config host plant",
            "machine",
            "consensus",
            "admin heartbeats node reconcile replicate serve telemetry zones",
            "fake grpc rest start",
        ],
    ),
    (
        "control/src/",
        &[
            "clones context credentials drafts error exit journals periodic progress text volume_error wait",
            "bucket_name buckets caller connect deployment supervisor",
            "observe silence zones",
            "anchors audit certificate check handover heal keys packing quotas replication snapshots token trash upgrade",
            "apply backup config doctor enrollment members plan regions setup volumes workers",
            "fake_nodes internal spawnable",
        ],
    ),
];

fn floor_of(floors: Floors, module: &str) -> Option<usize> {
    floors.iter().position(|floor| floor.split_whitespace().any(|name| name == module))
}

/// The floor of a module, or of a name that `lib` imports from one.
fn floor_of_name(floors: Floors, lib: &str, name: &str) -> Option<usize> {
    let mut imports = lib.split(';').filter_map(|item| item.rsplit_once("use ")?.1.split_once("::"));
    let has_name = |path: &str| path.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == name);
    floor_of(floors, name).or_else(|| floor_of(floors, imports.find(|(_, path)| has_name(path))?.0))
}

fn first_name(path: &str) -> &str {
    path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The first name of a path, or of each path in a group.
fn first_names(text: &str) -> Vec<&str> {
    let (mut depth, mut names) = (0, vec![]);
    for (at, letter) in text.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (depth, letter) {
            (0, _) if at == 0 => return vec![first_name(text)],
            (0, _) => break,
            (1, '{' | ',') => names.push(first_name(text[at + 1..].trim_start())),
            _ => {}
        }
    }
    names.into_iter().filter(|name| !name.is_empty()).collect()
}

fn violations(files: &[File], (source, floors): (&str, Floors)) -> Vec<String> {
    let lib = files.iter().find(|file| file.path == format!("{source}lib.rs")).expect("the crate was read");
    let mut found = vec![];
    for file in files {
        let Some(path) = file.path.strip_prefix(source).and_then(|path| path.strip_suffix(".rs")) else { continue };
        let names: Vec<&str> = path.split('/').filter(|name| *name != "mod").collect();
        if names == ["lib"] || names.contains(&"tests") {
            continue;
        }
        let Some(own) = floor_of(floors, names[0]) else {
            found
                .push(format!("{}:1: is on no floor: add `{}` to one in base/types/tests/arrows/floors.rs", file.path, names[0]));
            continue;
        };
        let product = file.text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = product.map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n");
        for top in ["crate::".to_owned(), "super::".repeat(names.len())] {
            for (at, _) in code.match_indices(&top) {
                let is_above = |name: &&str| floor_of_name(floors, &lib.text, name).unwrap_or(floors.len() - 1) > own;
                for name in first_names(&code[at + top.len()..]).into_iter().filter(is_above) {
                    let (line, mend) = (code[..=at].lines().count(), "move what both need down, and name it by its module");
                    found.push(format!("{}:{line}: uses `{name}`, which is not on its floor or below: {mend}", file.path));
                }
            }
        }
    }
    found
}

#[test]
fn no_module_uses_a_higher_floor() {
    let files = tree::files(&root());
    none_of(CRATES.into_iter().flat_map(|of| violations(&files, of)).collect());
}

#[test]
fn a_planted_use_of_a_higher_floor_is_found() {
    let lib = || file("client/src/lib.rs", "pub use error::FsError;\npub use volume::{A, Volume};");
    let found = |path: &str, text: &str| violations(&[lib(), file(&format!("client/src/{path}"), text)], CRATES[0]);
    let fine = "use crate::{error::{A, B}, FsError, session};\nuse super::fs; // crate::fs\nmod tests {\n    use crate::fs;\n}\n";
    assert_eq!(found("session/link.rs", fine), Vec::<String>::new());
    for wrong in
        ["use crate::volume::A;", "use crate::{error::{A, B}, fs};", "let a = super::super::fs::b();", "use crate::Volume;"]
    {
        let found = found("session/link.rs", &format!("\n{wrong}\n"));
        assert!(found.len() == 1 && found[0].starts_with("client/src/session/link.rs:2: uses `"), "{wrong}: {found:?}");
    }
    assert!(found("attic/mod.rs", "")[0].contains("is on no floor"));
}
