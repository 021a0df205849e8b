//! Maps keys to the names of blobs. Listings are XML, which cannot hold control characters.
//!
//! A control character or a space becomes a space and a letter from `@` on. So names are in the order of their keys, and a prefix stays a
//! prefix. Keys without such characters stay as they are.

const ESCAPE: char = ' ';

pub(crate) fn of(key: &str) -> String {
    let mut name = String::with_capacity(key.len());
    for letter in key.chars() {
        match letter {
            ..=ESCAPE => name.extend([ESCAPE, char::from(b'@' + letter as u8)]),
            _ => name.push(letter),
        }
    }
    name
}

/// The inverse of [`of`].
pub(crate) fn key(name: &str) -> String {
    let (mut key, mut letters) = (String::with_capacity(name.len()), name.chars().peekable());
    while let Some(letter) = letters.next() {
        let escaped = letters.next_if(|next| letter == ESCAPE && ('@'..='`').contains(next));
        key.push(escaped.map_or(letter, |escaped| char::from(escaped as u8 - b'@')));
    }
    key
}
