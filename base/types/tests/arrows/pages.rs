//! Checks that the links and source paths on pages lead somewhere, and that the indexes of the manual and of the decisions are complete.

use crate::tidy::file;
use crate::tree::{self, File};
use crate::{none_of, root};
use std::collections::BTreeMap;
use std::path::Path;

const CONTENTS: &str = "docs/README.md";
const DECISIONS: &str = "docs/internals/decisions/";
const INDEX: &str = "docs/internals/decisions/README.md";

/// The path from the repository's root to which a link on a page leads.
fn resolve(page: &str, target: &str) -> String {
    let mut names: Vec<&str> = page.split('/').collect();
    if !target.is_empty() {
        names.pop();
    }
    for name in target.split('/').filter(|name| !["", "."].contains(name)) {
        if name != ".." || names.pop().is_none() {
            names.push(name);
        }
    }
    names.join("/")
}

/// The line, the file and the anchor of each link into the repository.
fn links_of(page: &File) -> impl Iterator<Item = (usize, String, &str)> {
    let targets = page.text.lines().zip(1..).flat_map(|(line, number)| line.split("](").skip(1).map(move |rest| (number, rest)));
    targets.filter_map(|(number, rest)| {
        let target = rest.split(')').next().filter(|target| !target.contains("://"))?;
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        Some((number, resolve(&page.path, path), anchor))
    })
}

/// Whether a heading of the page has this anchor, by the rule of GitHub.
fn has_anchor(page: &File, anchor: &str) -> bool {
    let prose = page.text.split("```").step_by(2).flat_map(str::lines);
    let mut headings = prose.filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    headings.any(|heading| {
        heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "") == anchor
    })
}

fn links(files: &[File], is_there: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut found = vec![];
    for page in files.iter().filter(|file| file.path.ends_with(".md")) {
        for (line, path, anchor) in links_of(page) {
            if !is_there(Path::new(&path)) {
                found.push(format!("{}:{line}: links to {path}, which is not there: mend the link", page.path));
            } else if !anchor.is_empty() && !files.iter().any(|file| file.path == path && has_anchor(file, anchor)) {
                found.push(format!("{}:{line}: links to #{anchor}, which is no heading of {path}: mend the link", page.path));
            }
        }
    }
    found
}

/// Checks that source files named in backticks exist.
fn sources(files: &[File], is_there: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut found = vec![];
    for file in files.iter().filter(|file| file.path.ends_with(".md")) {
        for (number, line) in file.text.lines().enumerate() {
            let quoted = line.split('`').skip(1).step_by(2);
            for path in quoted.filter(|text| text.contains('/') && text.ends_with(".rs") && !text.contains(' ')) {
                if !is_there(Path::new(path)) {
                    found.push(format!("{}:{}: names {path}, which is not there: name what is", file.path, number + 1));
                }
            }
        }
    }
    found
}

fn is_decision(file: &File) -> bool {
    file.path.starts_with(DECISIONS) && file.path != INDEX
}

fn unlisted(files: &[File]) -> Vec<String> {
    let pages = files.iter().filter(|file| file.path.starts_with("docs/") && file.path.ends_with(".md") && file.path != CONTENTS);
    let complaint = |page: &File| {
        let index = if is_decision(page) { INDEX } else { CONTENTS };
        let is_listed = files.iter().filter(|file| file.path == index).flat_map(links_of).any(|(_, path, _)| path == page.path);
        (!is_listed).then(|| format!("{}:1: is not listed in {index}: add its row", page.path))
    };
    pages.filter_map(complaint).collect()
}

/// Checks that a decision has a name `NNNN-title.md` with a unique number, by which pages and comments cite it.
fn decisions(files: &[File]) -> Vec<String> {
    let (mut found, mut numbers) = (vec![], BTreeMap::new());
    for file in files.iter().filter(|file| is_decision(file)) {
        let number = file.path[DECISIONS.len()..].split_once('-').map(|(number, _)| number);
        match number.filter(|number| number.len() == 4 && number.bytes().all(|byte| byte.is_ascii_digit())) {
            None => found.push(format!("{}:1: a decision is named NNNN-title.md: rename it", file.path)),
            Some(number) => {
                let other = numbers.insert(number, &file.path);
                found.extend(other.map(|other| format!("{}:1: has the number of {other}: take the next free one", file.path)));
            }
        }
    }
    found
}

#[test]
fn links_between_pages_lead_somewhere() {
    none_of(links(&tree::files(&root()), |path| root().join(path).exists()));
}

#[test]
fn sources_that_pages_name_are_there() {
    none_of(sources(&tree::files(&root()), |path| root().join(path).exists()));
}

#[test]
fn every_page_is_in_its_index() {
    none_of(unlisted(&tree::files(&root())));
}

#[test]
fn every_decision_has_a_number_of_its_own() {
    let files = tree::files(&root());
    assert!(files.iter().any(is_decision), "no decisions were found: was the tree read?");
    none_of(decisions(&files));
}

#[test]
fn a_planted_link_is_found() {
    let text = "# The `--top`\n[x](b.md) [y](https://example.net/) [z](#the---top)\n[gone](../gone.md#here) [no](b.md#comment)\n";
    let pages = [file("docs/a.md", text), file("docs/b.md", "```\n# comment\n```\n")];
    assert_eq!(
        links(&pages, |path| path.starts_with("docs")),
        [
            "docs/a.md:3: links to gone.md, which is not there: mend the link",
            "docs/a.md:3: links to #comment, which is no heading of docs/b.md: mend the link"
        ]
    );
}

#[test]
fn a_planted_source_is_found() {
    let page = file("docs/a.md", "see `b/c.rs`, `c.rs` and\n`b/gone.rs`, not b/d.rs\n");
    let found = sources(&[page], |path| path == Path::new("b/c.rs"));
    assert_eq!(found, ["docs/a.md:2: names b/gone.rs, which is not there: name what is"]);
}

#[test]
fn a_page_that_its_index_lacks_is_found() {
    let decision = format!("{DECISIONS}0001-a.md");
    let contents = file(CONTENTS, "[a](a/b.md) [d](internals/decisions/README.md) [1](internals/decisions/0001-a.md)");
    let found = unlisted(&[contents, file(INDEX, ""), file("docs/a/b.md", ""), file("docs/a/c.md", ""), file(&decision, "")]);
    let sentence = |(page, index)| format!("{page}:1: is not listed in {index}: add its row");
    assert_eq!(found, [("docs/a/c.md", CONTENTS), (&decision, INDEX)].map(sentence));
}

#[test]
fn a_planted_decision_is_found() {
    let good = |name: &str| file(&format!("{DECISIONS}{name}"), "# A title\n");
    assert_eq!(decisions(&[good("0001-a.md"), good("0002-b.md"), file(INDEX, "")]), Vec::<String>::new());
    assert!(decisions(&[good("0001-a.md"), good("0001-b.md")])[0].contains(&format!("has the number of {DECISIONS}0001-a.md")));
    assert!(decisions(&[good("first.md")])[0].contains("rename it"));
}
