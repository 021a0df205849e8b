//! Checks that no module of the client uses one of a higher floor. docs/internals/ARCHITECTURE.md says what the floors do.
//!
//! Unit tests may use any module. A name that `lib.rs` exports hides its floor, so only the top floor may use such a path.

use crate::tidy::file;
use crate::tree::{self, File};
use crate::{none_of, root};

const CLIENT: &str = "client/src/";
/// From the bottom up.
const FLOORS: [&[&str]; 5] = [
    &["backoff", "config", "error", "invalidation", "layout", "timer", "user"],
    &["buckets", "counters"],
    &["session"],
    &["volume", "worker"],
    &["connecting", "copies", "fs", "fuse", "paths", "stats", "warmup"],
];

fn floor_of(module: &str) -> Option<usize> {
    FLOORS.iter().position(|floor| floor.contains(&module))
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

fn violations(files: &[File]) -> Vec<String> {
    let mut found = vec![];
    for file in files {
        let Some(path) = file.path.strip_prefix(CLIENT).and_then(|path| path.strip_suffix(".rs")) else { continue };
        let names: Vec<&str> = path.split('/').filter(|name| *name != "mod").collect();
        if names == ["lib"] || names.contains(&"tests") {
            continue;
        }
        let Some(own) = floor_of(names[0]) else {
            found
                .push(format!("{}:1: is on no floor: add `{}` to one in base/types/tests/arrows/floors.rs", file.path, names[0]));
            continue;
        };
        let product = file.text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = product.map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n");
        for top in ["crate::".to_owned(), "super::".repeat(names.len())] {
            for (at, _) in code.match_indices(&top) {
                let is_above = |name: &&str| floor_of(name).unwrap_or(FLOORS.len() - 1) > own;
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
fn no_module_of_the_client_uses_a_higher_floor() {
    let files = tree::files(&root());
    assert!(files.iter().any(|file| file.path == format!("{CLIENT}volume/mod.rs")), "was the client read?");
    none_of(violations(&files));
}

#[test]
fn a_planted_use_of_a_higher_floor_is_found() {
    let found = |path: &str, text: &str| violations(&[file(&format!("{CLIENT}{path}"), text)]);
    let fine = "use crate::{error::{A, B}, session};\nuse super::fs; // crate::fs\nmod tests {\n    use crate::fs;\n}\n";
    assert_eq!(found("session/link.rs", fine), Vec::<String>::new());
    for wrong in
        ["use crate::volume::A;", "use crate::{error::{A, B}, fs};", "let a = super::super::fs::b();", "use crate::Volume;"]
    {
        let found = found("session/link.rs", &format!("\n{wrong}\n"));
        assert!(found.len() == 1 && found[0].starts_with("client/src/session/link.rs:2: uses `"), "{wrong}: {found:?}");
    }
    assert!(found("attic/mod.rs", "")[0].contains("is on no floor"));
}
