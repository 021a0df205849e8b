//! The patterns of `--include` and `--exclude`, which are those of rsync and JuiceFS.
//!
//! A match keeps the set of positions in the pattern that the path so far can have reached. So its time is at most the product of both lengths.

use std::iter::Peekable;
use std::ops::RangeInclusive;
use std::str::{Chars, FromStr};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Letter(char),
    /// One character that is no slash, inside or outside of these ranges.
    Class {
        ranges: Vec<RangeInclusive<char>>,
        is_negated: bool,
    },
    /// Any characters but slashes.
    Star,
    /// Any characters.
    Stars,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    tokens: Vec<Token>,
    /// Whether it must match from the top. Otherwise it may begin after any slash.
    is_anchored: bool,
    /// Whether it is compared with a directory's path that ends in a slash.
    pub(crate) names_directory: bool,
}

impl FromStr for Pattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Pattern, &'static str> {
        if text.is_empty() {
            return Err("a pattern cannot be empty; write for example '*.tmp'");
        }
        // Two stars at the beginning may also stand for no directory.
        let rest = text.strip_prefix('/').or(text.strip_prefix("**/").filter(|rest| !rest.is_empty())).unwrap_or(text);
        let (mut letters, mut tokens) = (rest.chars().peekable(), Vec::new());
        while let Some(letter) = letters.next() {
            let token = match letter {
                '*' if tokens.pop_if(|last| matches!(last, Token::Star | Token::Stars)).is_some() => Token::Stars,
                '*' => Token::Star,
                '?' => Token::Class { ranges: vec![], is_negated: true },
                '[' => class(&mut letters).ok_or("write a class as [abc], [a-z] or [^a-z], and a bracket itself as \\[")?,
                '\\' => Token::Letter(letters.next().ok_or("it ends in a backslash; write a backslash itself as \\\\")?),
                letter => Token::Letter(letter),
            };
            tokens.push(token);
        }
        Ok(Pattern { tokens, is_anchored: text.starts_with('/'), names_directory: text.ends_with('/') || text.ends_with("/***") })
    }
}

/// Reads a class after its opening bracket. Refuses names such as `[:alpha:]`, which would be taken for single letters.
fn class(letters: &mut Peekable<Chars<'_>>) -> Option<Token> {
    let member = |letters: &mut Peekable<Chars<'_>>| match letters.next()? {
        '\\' => letters.next(),
        '[' if letters.peek() == Some(&':') => None,
        ']' | '-' => None,
        letter => Some(letter),
    };
    let (is_negated, mut ranges) = (letters.next_if_eq(&'^').is_some(), Vec::new());
    while ranges.is_empty() || letters.next_if_eq(&']').is_none() {
        let first = member(letters)?;
        ranges.push(first..=if letters.next_if_eq(&'-').is_some() { member(letters)? } else { first });
    }
    Some(Token::Class { ranges, is_negated })
}

impl Pattern {
    pub(crate) fn matches(&self, path: &str) -> bool {
        let (mut reached, mut next) = (vec![false; self.tokens.len() + 1], vec![false; self.tokens.len() + 1]);
        reached[0] = true;
        for letter in path.chars() {
            self.pass_stars(&mut reached);
            next.fill(false);
            for (at, token) in self.tokens.iter().enumerate().filter(|(at, _)| reached[*at]) {
                match token {
                    Token::Letter(wanted) => next[at + 1] |= letter == *wanted,
                    Token::Class { ranges, is_negated } => {
                        next[at + 1] |= letter != '/' && ranges.iter().any(|range| range.contains(&letter)) != *is_negated;
                    }
                    Token::Star => next[at] |= letter != '/',
                    Token::Stars => next[at] = true,
                }
            }
            next[0] |= letter == '/' && !self.is_anchored;
            std::mem::swap(&mut reached, &mut next);
        }
        self.pass_stars(&mut reached);
        reached[self.tokens.len()]
    }

    /// Stars also match nothing.
    fn pass_stars(&self, reached: &mut [bool]) {
        for (at, token) in self.tokens.iter().enumerate() {
            reached[at + 1] |= reached[at] && matches!(token, Token::Star | Token::Stars);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_as_in_rsync() {
        for (pattern, matching, others) in [
            ("foo", "foo x/foo", "foo1 2foo foo/x"),
            ("/foo", "foo", "x/foo"),
            ("*.o", ".o a.o x/a.o", "a.o/x a.ob"),
            ("a?/b*", "a1/b x/aé/b2", "a/b a//b a1/b/c"),
            ("/a/*/b", "a/x/b", "a/b a/x/y/b"),
            ("/a/**/b", "a/x/b a/x/y/b", "a/b"),
            ("**/b", "b x/y/b", "ab"),
            ("a/***", "a/ a/x/y", "a ab/x"),
            ("[^a-cx]\\*", "d*", "b* x* dd"),
        ] {
            let parsed: Pattern = pattern.parse().unwrap();
            matching.split(' ').for_each(|path| assert!(parsed.matches(path), "{pattern} {path}"));
            others.split(' ').for_each(|path| assert!(!parsed.matches(path), "{pattern} {path}"));
        }
        assert!(!("**a".repeat(40) + "b").parse::<Pattern>().unwrap().matches(&"a".repeat(1000)));
    }

    #[test]
    fn a_malformed_pattern_is_refused() {
        for wrong in ["", "[", "[]", "[a-]", "[a", "[[:alpha:]]", "a\\"] {
            assert!(wrong.parse::<Pattern>().is_err(), "{wrong}");
        }
    }
}
