//! Suggests a known name for a misspelt one.

/// Most edits between a name and its suggestion: a third of the name's length, but at least two.
fn reach(name: &str) -> usize {
    (name.chars().count() / 3).max(2)
}

/// The known name with the fewest edits; `None` if even that one needs too many.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    known
        .into_iter()
        .map(|candidate| (strsim::levenshtein(name, candidate), candidate))
        .min()
        .filter(|(distance, _)| *distance <= reach(name))
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_find_their_key_and_strangers_find_none() {
        let known = ["listen", "metrics", "name", "advertise"];
        assert_eq!(nearest("lisen", known), Some("listen"));
        assert_eq!(nearest("metric", known), Some("metrics"));
        assert_eq!(nearest("advertize", known), Some("advertise"));
        assert_eq!(nearest("kubernetes", known), None);
    }
}
