//! Checks that docs/internals/LAWS.md has every law that is cited by its number.

use crate::tree::{self, File};
use crate::{none_of, root};

const PAGE: &str = "docs/internals/LAWS.md";

/// The line and the number of each law of the page: `## 13. Title`.
fn headings(files: &[File]) -> Vec<(usize, u32)> {
    let page = files.iter().find(|file| file.path == PAGE).map(|file| file.text.as_str()).unwrap_or_default();
    let number = |line: &str| line.strip_prefix("## ")?.split_once(". ")?.0.parse().ok();
    page.lines().enumerate().filter_map(|(at, line)| Some((at + 1, number(line)?))).collect()
}

/// The numbers that follow `word` in `line`. After the plural, a whole list with "and" or "to" is read.
fn cited(line: &str, word: &str) -> Vec<u32> {
    let line = line.to_lowercase();
    let mut found = vec![];
    for (at, _) in line.match_indices(word).filter(|(at, _)| !line[..*at].ends_with(char::is_alphanumeric)) {
        let rest = &line[at + word.len()..];
        let plural = rest.strip_prefix('s');
        let mut rest = plural.unwrap_or(rest).strip_prefix([' ', '_']);
        while let Some(text) = rest {
            let after = text.trim_start_matches(|c: char| c.is_ascii_digit());
            let Ok(number) = text[..text.len() - after.len()].parse() else { break };
            found.push(number);
            rest = plural.and_then(|_| [", ", " and ", " to "].iter().find_map(|between| after.strip_prefix(between)));
        }
    }
    found
}

fn violations(files: &[File]) -> Vec<String> {
    let laws = headings(files);
    let mut found = vec![];
    for ((line, number), expected) in laws.iter().zip(1..) {
        if *number != expected {
            found.push(format!("{PAGE}:{line}: law {number} stands where law {expected} belongs: number the laws without a gap"));
        }
    }
    for file in files {
        for (at, line) in file.text.lines().enumerate() {
            let mut add = |what: String| found.push(format!("{}:{}: {what}", file.path, at + 1));
            for number in cited(line, "law").into_iter().filter(|number| !laws.iter().any(|(_, law)| law == number)) {
                add(format!("cites law {number}, which {PAGE} does not have: cite one that it has"));
            }
            if !cited(line, "hazard").is_empty() {
                add("cites a hazard by its number, which no reader can look up: cite the law".to_owned());
            }
        }
    }
    found
}

#[test]
fn every_law_that_is_cited_can_be_read() {
    none_of(violations(&tree::files(&root())));
}

/// `format!` inserts the numbers, so that this file itself cites no missing law.
#[test]
fn a_planted_citation_is_found() {
    let page = |numbers: &[u32]| File {
        path: PAGE.into(),
        text: numbers.iter().map(|number| format!("## {number}. A title\n\nIts text.\n\n")).collect(),
    };
    let found = |page: File, text: String| violations(&[page, File { path: "a/src/b.rs".into(), text }]);
    let fine = format!("// Law {}, laws {} to {}.\nfn law_{}_holds() {{}}\nan outlaw {}, the law of {}\n", 1, 2, 3, 2, 9, 9);
    assert_eq!(found(page(&[1, 2, 3]), fine), Vec::<String>::new());

    let unknown = |number: u32| format!("a/src/b.rs:2: cites law {number}, which {PAGE} does not have: cite one that it has");
    assert_eq!(found(page(&[1, 2]), format!("\n// (law {})", 3)), [unknown(3)]);
    assert_eq!(found(page(&[1, 2]), format!("\nfn law_{}_holds() {{}}", 4)), [unknown(4)]);
    assert_eq!(found(page(&[1, 2]), format!("\n// laws {}, {} and {} to {}", 1, 5, 2, 6)), [unknown(5), unknown(6)]);

    for hazard in [format!("hazard {}.{}", 1, 5), format!("Hazards {}.{}", 1, 5), format!("fn hazard_{}_{}_is_found()", 1, 5)] {
        let found = found(page(&[1]), hazard);
        assert!(found.len() == 1 && found[0].starts_with("a/src/b.rs:1: cites a hazard by its number"), "{found:?}");
    }
    let gap = found(page(&[1, 3]), String::new());
    assert_eq!(gap, ["docs/internals/LAWS.md:5: law 3 stands where law 2 belongs: number the laws without a gap"]);
}
