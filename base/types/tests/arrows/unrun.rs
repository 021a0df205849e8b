//! Checks that nothing looks like a test and is never run, or passes without having run. `./verify` runs no examples in comments. So
//! the only ones allowed are files in a folder `examples` that the comment includes, and that a test runs.

use crate::tree::{self, File};
use crate::{none_of, root};

const TEST: [&str; 2] = ["#[test]", "#[tokio::test"];

/// Files of a test binary that its `main.rs` does not name.
fn forgotten(files: &[File]) -> Vec<String> {
    let mut found = vec![];
    for main in files.iter().filter(|file| file.path.contains("/tests/") && file.path.ends_with("/main.rs")) {
        let folder = main.path.trim_end_matches("main.rs");
        let names = files.iter().filter_map(|file| file.path.strip_prefix(folder)?.strip_suffix(".rs"));
        for name in names.filter(|name| *name != "main" && !name.contains('/')) {
            if !main.text.lines().any(|line| line == format!("mod {name};")) {
                found.push(format!("{folder}{name}.rs:1: is not compiled: write `mod {name};` in {}", main.path));
            }
        }
    }
    found
}

/// Tests of crates whose manifest says `test = false`.
fn switched_off(files: &[File]) -> Vec<String> {
    let mut found = vec![];
    for manifest in files.iter().filter(|file| file.path.ends_with("Cargo.toml") && file.text.contains("\ntest = false\n")) {
        let sources = format!("{}src/", manifest.path.trim_end_matches("Cargo.toml"));
        let tests =
            files.iter().filter(|file| file.path.starts_with(&sources) && TEST.iter().any(|test| file.text.contains(test)));
        found.extend(
            tests.map(|file| format!("{}:1: has tests that {} switches off: remove `test = false`", file.path, manifest.path)),
        );
    }
    found
}

/// Examples in comments that rustdoc would run.
fn examples(files: &[File]) -> Vec<String> {
    let mut found = vec![];
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        let mut is_open = false;
        for (number, line) in file.text.lines().enumerate() {
            let comment = line.trim_start();
            let Some(text) = comment.strip_prefix("///").or_else(|| comment.strip_prefix("//!")) else { continue };
            let Some(language) = text.trim().strip_prefix("```") else { continue };
            if !is_open && language != "text" {
                found.push(format!(
                    "{}:{}: is an example that nobody runs: make it a test, or mark it as text",
                    file.path,
                    number + 1
                ));
            }
            is_open = !is_open;
        }
    }
    found
}

/// Attributes that put an example into rustdoc other than by including a file of `examples`, and such files that no test runs.
fn included_examples(files: &[File]) -> Vec<String> {
    let mut found = vec![];
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        for (number, line) in file.text.lines().map(str::trim_start).enumerate() {
            let is_doc = line.starts_with("#[doc =") || line.starts_with("#![doc =");
            if is_doc && !line.contains("include_str!(\"../examples/") {
                found.push(format!(
                    "{}:{}: may have an example that nobody runs: include a file of `examples`",
                    file.path,
                    number + 1
                ));
            }
        }
        let Some(name) = file.path.split_once("/examples/").and_then(|(_, name)| name.strip_suffix(".rs")) else { continue };
        let (module, call) = (format!("/{}\"]\nmod {name};", file.path), format!("{name}::run("));
        if !files.iter().any(|test| test.path.contains("/tests/") && test.text.contains(&module) && test.text.contains(&call)) {
            found
                .push(format!("{}:1: is an example that nobody runs: make it a module of a test, and call its `run`", file.path));
        }
    }
    found
}

/// Tests that may end before their checks, and so pass on a machine that lacks something. A `return` in a closure ends only that.
fn early_returns(files: &[File]) -> Vec<String> {
    let mut found = vec![];
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        // The lines that have opened the present line's blocks, from the test's signature on, each with its indentation.
        let mut around: Vec<(usize, &str)> = vec![];
        let mut is_test_next = false;
        for (number, line) in file.text.lines().enumerate() {
            let code = line.trim_start();
            let indentation = line.len() - code.len();
            if TEST.iter().any(|test| code.starts_with(test)) {
                is_test_next = true;
            }
            // rustfmt puts the brace after a long head on a line of its own.
            if ["", "{"].contains(&code) || code.starts_with(['#', '/']) {
                continue;
            }
            around.retain(|(outer, _)| *outer < indentation);
            if !std::mem::take(&mut is_test_next) && around.is_empty() {
                continue;
            }
            around.push((indentation, code));
            let is_return = code.split('"').step_by(2).flat_map(|text| text.split([' ', ';', ','])).any(|word| word == "return");
            if is_return && !around[1..].iter().any(|(_, code)| opens_function(code)) {
                let mend = "panic with what is missing and how to get it";
                found.push(format!("{}:{}: lets a test pass before its end: {mend}", file.path, number + 1));
            }
        }
    }
    found
}

/// Whether a line begins a closure, an async block or a function.
fn opens_function(code: &str) -> bool {
    let marks = ["(|", "= |", ", |", ": |", "move |", "async ", "fn "];
    code.starts_with('|') && code.ends_with("| {") || marks.iter().any(|mark| code.contains(mark))
}

/// Ignored tests that neither `./verify` nor a test of their own file runs with `--ignored`, or that give no reason.
fn ignored(files: &[File]) -> Vec<String> {
    let verify = files.iter().filter(|file| file.path == "verify").map(|file| file.text.as_str()).collect::<String>();
    let mut found = vec![];
    for file in files {
        let Some(module) = file.path.strip_suffix(".rs").and_then(|path| path.trim_end_matches("/mod").rsplit('/').next()) else {
            continue;
        };
        let is_run = file.text.contains("\"--ignored\"") || verify.contains(&format!("--ignored {module}::"));
        for (number, line) in file.text.lines().map(str::trim_start).enumerate() {
            let is_ignored = line.starts_with("#[ignore") || line.starts_with("#[cfg_attr(") && line.contains(" ignore");
            if is_ignored && !(is_run && line.contains("ignore = ")) {
                let mend = format!("give a reason, and let `./verify --all` run `--ignored {module}::`");
                found.push(format!("{}:{}: ignores a test: {mend}", file.path, number + 1));
            }
        }
    }
    found
}

#[test]
fn every_test_is_run() {
    let files = tree::files(&root());
    none_of([forgotten(&files), switched_off(&files), examples(&files), early_returns(&files), ignored(&files)].concat());
    none_of(included_examples(&files));
}

fn file(path: &str, text: impl Into<String>) -> File {
    File { path: path.into(), text: text.into() }
}

#[test]
fn a_planted_file_that_no_binary_has_is_found() {
    let main = || file("a/tests/b/main.rs", "mod c;\nmod e;\n");
    let files = [main(), file("a/tests/b/c.rs", ""), file("a/tests/b/e/f.rs", ""), file("a/tests/b/d.rs", "")];
    assert_eq!(forgotten(&files), ["a/tests/b/d.rs:1: is not compiled: write `mod d;` in a/tests/b/main.rs"]);
}

#[test]
fn a_planted_test_that_is_switched_off_is_found() {
    let files = |manifest: &str| [file("a/Cargo.toml", manifest), file("a/src/b.rs", TEST[0]), file("a/src/lib.rs", "")];
    assert_eq!(switched_off(&files("[lib]\n")), Vec::<String>::new());
    let found = switched_off(&files("[lib]\ntest = false\n"));
    assert_eq!(found, ["a/src/b.rs:1: has tests that a/Cargo.toml switches off: remove `test = false`"]);
}

#[test]
fn a_planted_example_is_found() {
    let example =
        |language: &str| file("a.rs", format!("/// Adds.\n/// ```{language}\n/// assert!(true);\n/// ```\nfn add() {{}}\n"));
    assert_eq!(examples(&[example("text")]), Vec::<String>::new());
    assert_eq!(examples(&[example("")]), ["a.rs:2: is an example that nobody runs: make it a test, or mark it as text"]);
}

#[test]
fn a_planted_included_example_that_no_test_runs_is_found() {
    let found = |included: &str, test: &str| {
        let manual = file("a/src/lib.rs", format!("#![doc = include_str!(\"{included}\")]\n"));
        included_examples(&[manual, file("a/examples/b.rs", ""), file("c/tests/d.rs", test)]).len()
    };
    let module = "#[path = \"../../a/examples/b.rs\"]\nmod b;\n";
    assert_eq!(found("../examples/b.rs", &format!("{module}b::run();")), 0);
    assert_eq!(found("../README.md", &format!("{module}b::run();")), 1);
    assert_eq!(found("../examples/b.rs", module), 1);
    assert_eq!(found("../examples/b.rs", "b::run();"), 1);
}

#[test]
fn a_planted_early_return_is_found() {
    let found =
        |body: &str| early_returns(&[file("a.rs", format!("{}\nfn a() {{\n{body}\n}}\nfn b() {{\n    return;\n}}\n", TEST[0]))]);
    let expected = |line| [format!("a.rs:{line}: lets a test pass before its end: panic with what is missing and how to get it")];
    assert_eq!(found("    if !has_fuse() || !is_root() {\n        return;\n    }"), expected(4));
    assert_eq!(found("    let Some(moto) = moto() else { return };"), expected(3));
    assert_eq!(found("    wait(|| {\n        return;\n    });\n    return warn();"), expected(6));
    assert_eq!(found("    // They return it.\n    spawn(async move {\n        return;\n    });"), Vec::<String>::new());
}

#[test]
fn a_planted_test_that_is_only_ignored_is_found() {
    let found = |attribute: &str, verify: &str| ignored(&[file("a/b.rs", attribute), file("verify", verify)]).len();
    assert_eq!(found("#[ignore = \"long\"]", "live --ignored b::"), 0);
    assert_eq!(found("#[ignore = \"long\"]", "live --ignored c::"), 1);
    assert_eq!(found("#[ignore]", "live --ignored b::"), 1);
    assert_eq!(found("#[cfg_attr(unix, ignore)]", ""), 1);
}
