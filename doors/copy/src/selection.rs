//! Which entries a sync concerns. It neither copies nor deletes the others.

use crate::{Entry, Kind, Pattern};
use std::ops::RangeInclusive;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    Include(Pattern),
    Exclude(Pattern),
}

#[derive(Clone, Debug)]
pub struct Selection {
    /// The first that matches decides.
    pub rules: Vec<Rule>,
    /// Whether the rules see only whole keys. Otherwise each directory above a key must pass them too.
    pub matches_full_path: bool,
    /// The first key (inclusive).
    pub start: Vec<u8>,
    /// The last key (inclusive).
    pub end: Option<Vec<u8>>,
    /// The sizes of files.
    pub sizes: RangeInclusive<u64>,
    /// When files were modified, in seconds since 1970.
    pub times: RangeInclusive<i64>,
}

impl Default for Selection {
    fn default() -> Selection {
        let (sizes, times) = (0..=u64::MAX, i64::MIN..=i64::MAX);
        Selection { rules: vec![], matches_full_path: false, start: vec![], end: None, sizes, times }
    }
}

impl Selection {
    pub(crate) fn is_past_end(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_some_and(|end| key > end)
    }

    /// Leaves `start` and `end` to the listings.
    pub(crate) fn selects(&self, entry: &Entry) -> bool {
        let fits = entry.kind != Kind::File || (self.sizes.contains(&entry.size) && self.times.contains(&entry.modified.secs));
        fits && self.passes_rules(&entry.key)
    }

    /// Whether anything in the directory with this key can be selected.
    pub(crate) fn reaches_into(&self, key: &[u8]) -> bool {
        (key >= &self.start[..] || self.start.starts_with(key)) && (self.matches_full_path || self.passes_rules(key))
    }

    /// Whether the rules leave a file out, or a directory with all that is in it.
    pub(crate) fn excludes(&self, key: &[u8]) -> bool {
        !(self.passes_rules(key) || (self.matches_full_path && key.ends_with(b"/")))
    }

    fn passes_rules(&self, key: &[u8]) -> bool {
        if self.rules.is_empty() {
            return true;
        }
        let key = String::from_utf8_lossy(key);
        if self.matches_full_path {
            return self.passes(|pattern| pattern.matches(&key));
        }
        let passes_directory = |slash: usize| self.passes(|it| it.matches(&key[..slash + usize::from(it.names_directory)]));
        key.match_indices('/').all(|(slash, _)| passes_directory(slash))
            && (key.ends_with('/') || self.passes(|it| it.matches(&key)))
    }

    fn passes(&self, matches: impl Fn(&Pattern) -> bool) -> bool {
        let first = self.rules.iter().find(|(Rule::Include(pattern) | Rule::Exclude(pattern))| matches(pattern));
        !matches!(first, Some(Rule::Exclude(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(rules: &str, matches_full_path: bool) -> String {
        let rule = |text: &str| if text.starts_with('+') { Rule::Include } else { Rule::Exclude }(text[1..].parse().unwrap());
        let selection = Selection { rules: rules.split(' ').map(rule).collect(), matches_full_path, ..Selection::default() };
        let keys = ["a.c", "a.o", "lib", "src/b.c", "src/lib/c.o"];
        keys.into_iter().filter(|key| selection.passes_rules(key.as_bytes())).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_first_rule_decides_at_each_level_or_for_the_whole_key() {
        for (rules, by_level, by_key) in [
            ("+*.c -*", "a.c", "a.c src/b.c"),
            ("-* +*.c", "", ""),
            ("+*/ +*.c -*", "a.c src/b.c", "a.c src/b.c"),
            ("-lib/", "a.c a.o lib src/b.c", "a.c a.o lib src/b.c src/lib/c.o"),
            ("-lib", "a.c a.o src/b.c", "a.c a.o src/b.c src/lib/c.o"),
            ("+/src/*** -*", "src/b.c src/lib/c.o", "src/b.c src/lib/c.o"),
        ] {
            assert_eq!([selected(rules, false), selected(rules, true)], [by_level, by_key], "{rules}");
        }
    }
}
