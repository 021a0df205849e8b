//! Checks that version 3 stays what the release 2bf94daa knows (law 26, decision 0097). Golden bytes find a changed encoding. They do not
//! find a variant or a kind of row that is added and said to be of version 3, at which a node of that release would stop.
//!
//! `version_3.txt` has the variants of each enum that the release's nodes store or exchange, and the tags of its rows. It never changes.

use crate::tree::{self, File};
use crate::{none_of, root};

const FROZEN: &str = include_str!("version_3.txt");
const OLD: [&str; 3] = ["1", "2", "3"];
/// The name under which the tags of rows are listed.
const TAGS: &str = "tags";
/// A reply has the version of its query.
const REPLIES: &str = "QueryReply";
const MEND: &str = "give it a version above 3 in a function `since`";

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).filter(|word| !word.is_empty())
}

/// The variants of the enum of this name in a file, or the tags in the file that gives rows their versions.
fn members<'a>(text: &'a str, name: &str) -> Option<Vec<&'a str>> {
    if name == TAGS {
        let tags = words(text).filter_map(|word| word.strip_suffix(':')).filter(|word| word.ends_with("_TAG"));
        return text.contains("fn since(key").then(|| tags.collect());
    }
    let (_, rest) = text.split_once(&format!("enum {name} {{\n"))?;
    let lines = rest.lines().take_while(|line| *line != "}").filter_map(|line| line.strip_prefix("    "));
    Some(lines.filter(|line| line.starts_with(char::is_uppercase)).filter_map(|line| words(line).next()).collect())
}

/// A variant or a tag that a function `since` names, and whether it gives it a version up to 3.
struct Arm<'a> {
    path: &'a str,
    owner: &'a str,
    member: &'a str,
    is_frozen: bool,
}

fn arms<'a>(files: &[&'a File]) -> Vec<Arm<'a>> {
    let constants =
        files.iter().flat_map(|file| file.text.lines()).filter_map(|line| line.strip_suffix(';')?.split_once(": u32 = "));
    let old = constants.filter(|(_, value)| OLD.contains(value)).filter_map(|(head, _)| head.rsplit(' ').next());
    let old: Vec<&str> = old.chain(OLD).collect();
    let is_frozen = |word: &str| old.contains(&word.rsplit("::").next().unwrap_or(word));
    let named = |word: &'a str| {
        let mut parts = word.rsplit("::");
        let (member, owner) = (parts.next()?, parts.next());
        let owner = if member.ends_with("_TAG") { TAGS } else { owner.filter(|owner| owner.starts_with(char::is_uppercase))? };
        Some((owner, member))
    };
    let mut found = vec![];
    for file in files {
        let functions = file.text.split("fn since(").skip(1).filter_map(|rest| rest.split_once('\n'));
        for (_, body) in functions.filter(|(head, _)| head.ends_with("-> u32 {")) {
            let mut pattern = vec![];
            for line in body.lines().take_while(|line| !["}", "    }"].contains(line)) {
                let (left, right) = line.split_once("=>").map_or((line, None), |(left, right)| (left, Some(right)));
                pattern.extend(words(left).filter_map(named));
                if let Some(right) = right {
                    let is_frozen = words(right).next().is_some_and(is_frozen);
                    found.extend(pattern.drain(..).map(|(owner, member)| Arm { path: &file.path, owner, member, is_frozen }));
                }
            }
        }
    }
    found
}

fn additions(files: &[File], frozen: &str) -> Vec<String> {
    let is_read = |file: &&File| {
        file.path.contains("/src/") && ["Deserialize", "fn since(", "_SINCE"].iter().any(|it| file.text.contains(it))
    };
    let files: Vec<&File> = files.iter().filter(is_read).collect();
    let frozen: Vec<(&str, Vec<&str>)> =
        frozen.lines().filter_map(|line| line.split_once(": ")).map(|(name, all)| (name, all.split(' ').collect())).collect();
    let (arms, mut found) = (arms(&files), vec![]);
    for (name, old) in &frozen {
        let has_old =
            |now: &Vec<&str>| if *name == TAGS { old.iter().all(|tag| now.contains(tag)) } else { now.starts_with(old) };
        let Some((file, now)) = files.iter().find_map(|file| Some((file, members(&file.text, name).filter(has_old)?))) else {
            found
                .push(format!("no enum {name} begins with the variants of version 3: append to it, and never reorder or remove"));
            continue;
        };
        let has_version = |member: &str| *name == REPLIES || arms.iter().any(|arm| arm.owner == *name && arm.member == member);
        let new = now.into_iter().filter(|member| !old.contains(member) && !has_version(member));
        found.extend(new.map(|member| format!("{}: adds {member} to {name} without a version: {MEND}", file.path)));
    }
    let is_old = |arm: &Arm<'_>| frozen.iter().any(|(name, old)| *name == arm.owner && old.contains(&arm.member));
    for Arm { path, owner, member, .. } in arms.iter().filter(|arm| arm.is_frozen && !is_old(arm)) {
        found.push(format!("{path}: adds {member} to {owner} in a frozen version: {MEND}"));
    }
    found
}

#[test]
fn law_26_version_3_gains_no_variant_and_no_kind_of_row() {
    none_of(additions(&tree::files(&root()), FROZEN));
}

#[test]
fn a_planted_addition_to_version_3_is_found() {
    let found = |variants: &str, arm: &str| {
        let variants: String = variants.split(' ').map(|variant| format!("    {variant},\n")).collect();
        let since = format!("fn since(op: Op) -> u32 {{\n    Op::A\n    | Op::B => 1,\n    {arm}\n}}\n");
        let text = format!("const OLD: u32 = 3;\nconst NEW: u32 = 4;\nenum Op {{\n{variants}}}\n{since}");
        additions(&[File { path: "a/src/op.rs".into(), text }], "Op: A B").concat()
    };
    for arm in ["Op::C => 4,", "Op::C => crate::NEW,", "Op::C(more) => more.since(),"] {
        assert_eq!(found("A B C", arm), "");
    }
    for arm in ["Op::C => 3,", "Op::C => crate::OLD,", "More::C => 3,\n    Op::C => 4,"] {
        assert!(found("A B C", arm).contains("in a frozen version"), "{arm}");
    }
    assert!(found("A B C", "").contains("adds C to Op without a version"));
    assert!(found("A C B", "Op::C => 4,").contains("never reorder"));
}

#[test]
fn a_planted_kind_of_row_without_a_version_is_found() {
    let text = "const B_TAG: u8 = 2;\nconst A_TAG: u8 = 1;\nfn since(key: &[u8]) -> u32 {\n    _ => 1,\n}\n".to_owned();
    let found = additions(&[File { path: "a/src/key.rs".into(), text }], "tags: A_TAG");
    assert_eq!(found, [format!("a/src/key.rs: adds B_TAG to tags without a version: {MEND}")]);
}
