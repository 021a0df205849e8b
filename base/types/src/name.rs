//! Names and other foreign text for people. A name in a volume is any bytes but `/` and zero. Bytes that a terminal takes as
//! commands must never reach it, and neither must characters that change the order in which text is shown.

use std::fmt::Write;

/// The names in a path, from the top down. Slashes at its ends and repeated slashes add none.
pub fn names_of(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// Whether `path` is `top`, or lies below it. Slashes at the end of `top` do not count.
pub fn is_at_or_below(path: &[u8], top: &[u8]) -> bool {
    let length = top.iter().rposition(|byte| *byte != b'/').map_or(0, |last| last + 1);
    path.strip_prefix(&top[..length]).is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// The name or path as GNU `ls` shows it on a terminal: plain if a shell takes it as it is, else quoted so that a shell turns it
/// back into the same bytes.
pub fn quoted(name: &[u8]) -> String {
    let mut inside = Quoting::default();
    for chunk in name.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if is_hidden(letter) {
                letter.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| inside.escape(byte));
            } else {
                inside.push(letter);
            }
        }
        chunk.invalid().iter().for_each(|byte| inside.escape(*byte));
    }
    inside.finish(name)
}

/// The text in one line, with an escape such as `\033` for each byte of a character that a terminal would not show.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_hidden(letter) {
            letter.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| escape(&mut shown, byte));
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// The name as text for JSON and for pages, with an escape such as `\351` for each byte that is not UTF-8. It is exact only for
/// UTF-8.
pub fn text(name: &[u8]) -> String {
    let mut text = String::with_capacity(name.len());
    for chunk in name.utf8_chunks() {
        text.push_str(chunk.valid());
        chunk.invalid().iter().for_each(|byte| escape(&mut text, *byte));
    }
    text
}

/// Whether a terminal acts on the character instead of showing it.
pub fn is_hidden(letter: char) -> bool {
    let orders_text = matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    letter.is_control() || orders_text
}

fn escape(text: &mut String, byte: u8) {
    let letter = match byte {
        7 => 'a',
        8 => 'b',
        b'\t' => 't',
        b'\n' => 'n',
        11 => 'v',
        12 => 'f',
        b'\r' => 'r',
        _ => {
            write!(text, "\\{byte:03o}").expect("a string takes any text");
            return;
        }
    };
    text.extend(['\\', letter]);
}

/// A name between single quotes, as far as it was read.
#[derive(Default)]
struct Quoting {
    text: String,
    /// Whether the text is in an escape, `$'...'`.
    escaping: bool,
    /// Whether the name has escapes, single quotes, characters that a shell acts on, and characters that do not suit double
    /// quotes.
    escapes: bool,
    quotes: bool,
    special: bool,
    unsuited: bool,
}

impl Quoting {
    fn escape(&mut self, byte: u8) {
        if !self.escaping {
            self.text.push_str("'$'");
        }
        (self.escaping, self.escapes) = (true, true);
        escape(&mut self.text, byte);
    }

    fn push(&mut self, letter: char) {
        if self.escaping {
            self.text.push_str("''");
            self.escaping = false;
        }
        let first = self.text.is_empty();
        if letter == '\'' {
            self.quotes = true;
            self.text.push_str("'\\''");
            return;
        }
        self.special |= " !\"$&()*;<=>?[\\^`|".contains(letter) || (first && "#~".contains(letter));
        self.unsuited |= "!\"#$&()*;<=>?[\\^`{|}~".contains(letter);
        self.text.push(letter);
    }

    fn finish(self, name: &[u8]) -> String {
        let plain = std::str::from_utf8(name).ok().filter(|_| !self.escapes);
        match plain {
            Some(name) if !name.is_empty() && !self.quotes && !self.special => name.to_owned(),
            Some(name) if self.quotes && !self.unsuited => format!("\"{name}\""),
            _ => format!("'{}'", self.text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected strings are the output of `ls --quoting-style=shell-escape` of coreutils 9.1.
    #[test]
    fn names_are_quoted_as_ls_does() {
        let cases: [(&[u8], &str); 21] = [
            (b"plain", "plain"),
            (b"-x", "-x"),
            (b"a#", "a#"),
            (b"x~", "x~"),
            (b"a{b}", "a{b}"),
            (b"a%b,c@d", "a%b,c@d"),
            ("é".as_bytes(), "é"),
            (b"a b", "'a b'"),
            (b"#a", "'#a'"),
            (b"~x", "'~x'"),
            (b"a=b", "'a=b'"),
            (b"b\\s", "'b\\s'"),
            (b"it's", "\"it's\""),
            (b"it's a", "\"it's a\""),
            (b"it's $5", "'it'\\''s $5'"),
            (b"it's #", "'it'\\''s #'"),
            (b"esc\x1b[31m", "'esc'$'\\033''[31m'"),
            (b"n\nl", "'n'$'\\n''l'"),
            (b"\x02x", "''$'\\002''x'"),
            (b"\xe9t\xe9", "''$'\\351''t'$'\\351'"),
            (b"", "''"),
        ];
        for (name, shown) in cases {
            assert_eq!(quoted(name), shown);
        }
    }

    #[test]
    fn nothing_that_drives_a_terminal_is_left() {
        // ESC, the one-character form of "ESC [", and a character that turns the order of the letters round.
        let text = "a\u{1b}[2J\u{9b}2J\u{202e}b\nc";
        assert_eq!(printable(text), "a\\033[2J\\302\\2332J\\342\\200\\256b\\nc");
        assert!(!quoted(text.as_bytes()).chars().any(is_hidden));
        assert_eq!(super::text(b"caf\xe9\n"), "caf\\351\n");
    }
}
