//! Percent-encoding of bytes, for file names and for keys in listings.
//!
//! `%XX` with upper-case digits stands for one byte. The caller chooses which bytes to escape. Decoding accepts digits of either
//! case and refuses malformed escapes.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode_byte, utf8_percent_encode};

/// The ASCII characters that a listing escapes.
const ESCAPED_IN_LISTINGS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/').remove(b'~');

/// Appends `byte` to `out` as `%XX`.
pub(crate) fn push_escape(out: &mut Vec<u8>, byte: u8) {
    out.extend(percent_encode_byte(byte).bytes());
}

/// Replaces every `%XX` by its byte; `None` when an escape is cut short or has other digits.
pub fn decode(text: &[u8]) -> Option<Vec<u8>> {
    // The library would leave a malformed escape as it is.
    let begins_with_digits = |rest: &[u8]| rest.get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    text.split(|byte| *byte == b'%').skip(1).all(begins_with_digits).then(|| percent_decode(text).collect())
}

/// Encodes a key for a listing with `encoding-type=url`: escapes every byte but ASCII letters, digits and `-_./~`.
pub fn encode_listed(key: &str) -> String {
    utf8_percent_encode(key, ESCAPED_IN_LISTINGS).to_string()
}

/// The inverse of [`encode_listed`]. Also decodes `+` as a space, because Amazon S3 writes it.
pub fn decode_listed(text: &str) -> Option<String> {
    String::from_utf8(decode(text.replace('+', " ").as_bytes())?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_keys_come_back() {
        for key in ["plain/a_b-c.d", "space and +plus", "100%", "\u{1}\u{7f}", "caf\u{e9}/\u{6d77}", ""] {
            assert_eq!(decode_listed(&encode_listed(key)).as_deref(), Some(key));
        }
        assert_eq!(encode_listed("a-_./~ +\u{e9}"), "a-_./~%20%2B%C3%A9");
        assert_eq!(decode_listed("a+b").as_deref(), Some("a b"));
    }

    #[test]
    fn a_broken_escape_is_refused() {
        for wrong in ["%", "%4", "a%zz", "%4g", "%%41"] {
            assert_eq!(decode(wrong.as_bytes()), None, "{wrong} was taken");
        }
        assert_eq!(decode_listed("%FF"), None, "not UTF-8");
    }
}
