//! Bytes in the strings of a JSON dump: `%XX`, in upper case, stands for one byte.

/// Escapes all that JSON would have to, the percent sign, and what is not UTF-8.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                ..=' ' | '%' | '"' | '\\' => text += &format!("%{:02X}", letter as u32),
                _ => text.push(letter),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("%{byte:02X}")));
    }
    text
}

/// A percent sign without two such digits is itself, as in the dumps of early versions.
pub(super) fn unescape(text: String) -> Vec<u8> {
    if !text.contains('%') {
        return text.into_bytes();
    }
    let digit = |byte: u8| b"0123456789ABCDEF".iter().position(|digit| *digit == byte).map(|value| value as u8);
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    while let Some((&first, after)) = rest.split_first() {
        let escaped = after.split_first_chunk().filter(|_| first == b'%');
        let (byte, after) =
            escaped.and_then(|(&[high, low], after)| Some((digit(high)? << 4 | digit(low)?, after))).unwrap_or((first, after));
        bytes.push(byte);
        rest = after;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_come_back_and_a_lone_percent_sign_stays() {
        let bytes = [&(0..=255).collect::<Vec<u8>>()[..], "é\u{fffd}%41".as_bytes()].concat();
        assert_eq!(unescape(escape(&bytes)), bytes);
        assert_eq!(escape(b"a b\"\\%\xff\xc3\xa9"), "a%20b%22%5C%25%FFé");
        assert_eq!(unescape("100% %4a %4 %41%".to_owned()), b"100% %4a %4 A%");
    }
}
