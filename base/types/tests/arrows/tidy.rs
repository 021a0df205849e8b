//! Checks the text of files. Every message has the file, the line and the correction.
//!
//! clippy refuses `unwrap` outside tests, `todo!` and `unimplemented!`; this module checks what clippy cannot.

use crate::tree::{self, File};
use crate::{none_of, root};

/// Most lines of a Rust file.
const LINES_MAX: usize = 500;
/// Files that may be longer, each with the reason.
const LONGER: [(&str, &str); 0] = [];
/// Files that others wrote, or that a tool writes.
const NOT_OURS: [&str; 3] = ["LICENSE", "Cargo.lock", "control/console/assets/vendor/uPlot.iife.min.js"];
const RESULTS: &str = "bench/results/";
/// The suffixes that the scripts in `bench` put after DATE-COMMIT in the names of their results.
const RUNS: [&str; 3] = ["", "-data", "-lines"];

/// Forbidden text, the correction, and the paths that the rule is for.
type Forbidden = (String, &'static str, fn(&str) -> bool);

/// Each string is joined from two parts, so that this file does not contain it.
fn forbidden() -> Vec<Forbidden> {
    let rust = |path: &str| path.ends_with(".rs");
    let any = |_: &str| true;
    vec![
        (["todo", "!("].concat(), "write it, or answer \"not available yet\"", rust),
        (["FARSHORE_REQ", "UIRE"].concat(), "let a test that cannot run fail on every machine", any),
        ("\t".to_owned(), "indent with spaces", any),
        (["/wor", "k/"].concat(), "name no path of one machine; use a path from the repository's top folder", any),
        (["/tm", "p/t-"].concat(), "name no path of one machine; use a temporary directory", any),
        (["/home", "/"].concat(), "name no path of one machine; use a path from the repository's top folder", any),
    ]
}

/// Whether `line` contains `needle`. A path counts only where it begins, not inside a longer path.
fn holds(line: &str, needle: &str) -> bool {
    let inside = |c: char| c.is_alphanumeric() || "._-/:".contains(c);
    let begins = |at: usize| !needle.starts_with('/') || !line[..at].ends_with(inside);
    line.match_indices(needle).any(|(at, _)| begins(at))
}

fn words(files: &[File]) -> Vec<String> {
    let forbidden = forbidden();
    let mut found = vec![];
    for file in files.iter().filter(|file| !NOT_OURS.contains(&file.path.as_str())) {
        for (number, line) in file.text.lines().enumerate() {
            for (needle, mend, applies) in &forbidden {
                if applies(&file.path) && holds(line, needle) {
                    found.push(format!("{}:{}: holds {needle:?}: {mend}", file.path, number + 1));
                }
            }
        }
    }
    found
}

fn lengths(files: &[File]) -> Vec<String> {
    let too_long = |file: &&File| {
        file.path.ends_with(".rs")
            && file.text.lines().count() > LINES_MAX
            && !LONGER.iter().any(|(listed, _)| *listed == file.path)
    };
    let sentence = |file: &File| {
        let lines = file.text.lines().count();
        format!(
            "{}:{LINES_MAX}: has {lines} lines: split it by concept, or list it with its reason in base/types/tests/arrows/tidy.rs",
            file.path
        )
    };
    files.iter().filter(too_long).map(sentence).collect()
}

/// Splits the name of a run's result into DATE-COMMIT and the rest, without the extension.
fn run_of(name: &str) -> Option<(&str, &str)> {
    let stem = name.rsplit_once('.')?.0;
    let (date, rest) = stem.split_at_checked(10)?;
    let commit = rest.strip_prefix('-')?.split('-').next()?;
    let is_run = is_date(date) && commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_run.then(|| stem.split_at(date.len() + 1 + commit.len()))
}

/// Checks that a page names each result of a measurement, with or without its extension. Only the last run of each script may stand
/// without that.
fn results(files: &[File]) -> Vec<String> {
    let cites = |file: &&File| file.path.starts_with("docs/") || ["README.md", "bench/README.md"].contains(&file.path.as_str());
    let pages: Vec<&File> = files.iter().filter(cites).collect();
    let names: Vec<&str> = files.iter().filter_map(|file| file.path.strip_prefix(RESULTS)).collect();
    // The name of one result may be the beginning of another's.
    let ends = |rest: &str| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '-');
    let is_cited = |name: &str| {
        let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
        pages.iter().any(|page| page.text.match_indices(stem).any(|(at, _)| ends(&page.text[at + stem.len()..])))
    };
    let is_last = |name: &str| {
        run_of(name).is_some_and(|(run, part)| {
            let is_later = |other: &&str| run_of(other).is_some_and(|(its, its_part)| its_part == part && its[..10] > run[..10]);
            RUNS.contains(&part) && !names.iter().any(is_later)
        })
    };
    let uncited = names.iter().filter(|name| !is_cited(name) && !is_last(name));
    uncited.map(|name| format!("{RESULTS}{name}:1: no page names this result: cite it in docs, or remove it")).collect()
}

fn is_date(text: &str) -> bool {
    let parts: Vec<&str> = text.split('-').collect();
    let digits = |part: &str, length: usize| part.len() == length && part.bytes().all(|b| b.is_ascii_digit());
    matches!(parts.as_slice(), [year, month, day] if digits(year, 4) && digits(month, 2) && digits(day, 2))
}

/// Checks that every metric has a help text. Without it nobody but its author knows what it means.
fn metrics(files: &[File]) -> Vec<String> {
    let (mut recorded, mut described) = (vec![], std::collections::BTreeSet::new());
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        for (at, _) in file.text.match_indices("!(") {
            let word = file.text[..at].rsplit(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            let argument = file.text[at + 2..].trim_start().strip_prefix("\"farshore_");
            let Some(name) = argument.and_then(|rest| rest.split('"').next()) else { continue };
            match word {
                "counter" | "gauge" | "histogram" => recorded.push((file, at, name)),
                "describe_counter" | "describe_gauge" | "describe_histogram" => drop(described.insert(name)),
                _ => {}
            }
        }
    }
    recorded.retain(|(_, _, name)| !described.contains(name));
    let line = |file: &File, at: usize| file.text[..at].lines().count();
    let sentence = |(file, at, name): (&File, usize, &str)| {
        format!("{}:{}: records farshore_{name} without a help text: describe it where the others are", file.path, line(file, at))
    };
    recorded.into_iter().map(sentence).collect()
}

#[test]
fn every_metric_has_a_help_text() {
    none_of(metrics(&tree::files(&root())));
}

#[test]
fn a_metric_without_a_help_text_is_found() {
    let described = "describe_counter!(\n    \"farshore_a_total\", \"What it counts.\");\n";
    let recorded = "counter!(\"farshore_a_total\").increment(1);\n";
    assert_eq!(metrics(&[file("a.rs", described), file("b.rs", recorded)]), Vec::<String>::new());
    let found = metrics(&[file("b.rs", format!("\n{recorded}"))]);
    assert_eq!(found, ["b.rs:2: records farshore_a_total without a help text: describe it where the others are"]);
}

#[test]
fn no_file_holds_what_it_must_not() {
    none_of(words(&tree::files(&root())));
}

#[test]
fn no_file_of_rust_is_too_long() {
    none_of(lengths(&tree::files(&root())));
}

#[test]
fn every_result_is_cited() {
    none_of(results(&tree::files(&root())));
}

pub fn file(path: &str, text: impl Into<String>) -> File {
    File { path: path.into(), text: text.into() }
}

#[test]
fn a_planted_word_is_found_with_file_line_and_mend() {
    for (needle, mend, _) in forbidden() {
        let found = words(&[file("a/src/b.rs", format!("fine\nlet x = {needle}\n"))]);
        assert_eq!(found, [format!("a/src/b.rs:2: holds {needle:?}: {mend}")]);
    }
    let inside = format!("see https://example.net{} and network{}", forbidden()[3].0, forbidden()[3].0);
    assert_eq!(words(&[file("a.md", inside), file("Cargo.lock", "\t")]), Vec::<String>::new());
}

#[test]
fn a_planted_length_is_found() {
    assert!(lengths(&[file("a.rs", "x\n".repeat(LINES_MAX)), file("a.md", "x\n".repeat(LINES_MAX + 1))]).is_empty());
    let found = lengths(&[file("a.rs", "x\n".repeat(LINES_MAX + 1))]);
    assert!(found.len() == 1 && found[0].starts_with("a.rs:500: has 501 lines: split it"), "{found:?}");
}

#[test]
fn a_result_that_no_page_names_is_found() {
    let page = file("docs/a.md", "[x](../bench/results/2026-11-28-83d2d30-reads.md), `2026-11-20-69679e1`");
    let result = |name: &str| file(&format!("{RESULTS}{name}"), "");
    let cited = ["2026-11-28-83d2d30-reads.md", "2026-11-28-83d2d30-reads.json", "2026-11-20-69679e1.md"];
    let last = ["2026-11-28-83d2d30.md", "2026-11-28-83d2d30.json", "2026-11-27-0123abc-data.md"];
    let old = ["2026-11-26-83d2d30.md", "2026-11-26-0123abc-data.md", "2026-11-28-83d2d30-reads-2.md", "2026-12-17-slow.md"];
    let files: Vec<File> = cited.into_iter().chain(last).chain(old).map(result).chain([page]).collect();
    let sentence = |name| format!("{RESULTS}{name}:1: no page names this result: cite it in docs, or remove it");
    assert_eq!(results(&files), old.map(sentence));
}
