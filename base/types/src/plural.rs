//! Counts in messages for people.

use std::fmt::Display;

/// A count with its noun, which is given in the singular: `1 block`, `2 blocks`, `3 log entries`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])) {
        _ if count == N::from(1) => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ies"),
        None if noun.ends_with('s') => format!("{count} {noun}es"),
        None => format!("{count} {noun}s"),
    }
}

/// Like [`counted`], followed by the form of a verb that agrees with the count: `1 block is`, `2 blocks are`.
pub fn counted_with<N: Display + PartialEq + From<u8>>(count: N, noun: &str, [singular, plural]: [&str; 2]) -> String {
    let verb = if count == N::from(1) { singular } else { plural };
    format!("{} {verb}", counted(count, noun))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_and_verbs_agree_with_the_count() {
        assert_eq!([0_u64, 1, 2].map(|count| counted(count, "block")), ["0 blocks", "1 block", "2 blocks"]);
        assert_eq!(
            ["log entry", "day", "process"].map(|noun| counted(2_usize, noun)),
            ["2 log entries", "2 days", "2 processes"]
        );
        assert_eq!([1_u32, 3].map(|count| counted_with(count, "file", ["is", "are"])), ["1 file is", "3 files are"]);
    }
}
