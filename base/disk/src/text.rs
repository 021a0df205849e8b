//! The one reader of files that people write: topologies, credentials, tokens, keys, certificates and lists.
//!
//! Editors and shells save such a file in UTF-8 or UTF-16, with or without a byte order mark, and with either kind of line end. A flag may
//! also name a pipe or a device without an end, so every read has a bound (law 27).

use encoding_rs::{UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

/// Most bytes of a file of settings.
pub const SETTINGS_BYTES_MAX: u64 = 1 << 20;

/// Reads a file of settings.
pub fn read(path: &Path) -> io::Result<String> {
    let bytes = bytes(File::open(path)?, SETTINGS_BYTES_MAX)?;
    String::from_utf8(bytes).map_err(|_| io::Error::other("the file is not text; save it as UTF-8"))
}

/// Reads at most `max` bytes of text, and returns them with the line ends of Unix. Bytes that are not UTF-8 stay as they are.
pub fn bytes(from: impl Read, max: u64) -> io::Result<Vec<u8>> {
    let (mut bounded, mut bytes) = (from.take(max + 1), Vec::new());
    let read = as_utf8(&mut bounded).and_then(|mut text| text.read_to_end(&mut bytes));
    if bounded.limit() == 0 {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("the file has more than {max} bytes")));
    }
    read?;
    // Where only some lines end with a carriage return, it may be the last byte of a file's name.
    if bytes.split_inclusive(|byte| *byte == b'\n').all(|line| line.ends_with(b"\r\n") || !line.ends_with(b"\n")) {
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        return Ok(lines
            .flat_map(|line| line.strip_suffix(b"\r\n").map_or([line, b""], |line| [line, b"\n"]))
            .flatten()
            .copied()
            .collect());
    }
    Ok(bytes)
}

/// The stream in UTF-8, without a byte order mark. It is for texts that are too long for memory. A stream that is no text passes unchanged,
/// unless it begins like UTF-16. Whatever is no character in UTF-16 becomes U+FFFD.
pub fn as_utf8(mut from: impl Read) -> io::Result<impl Read> {
    let mut first = Vec::new();
    from.by_ref().take(2).read_to_end(&mut first)?;
    // The decoder knows UTF-16 only by its byte order mark, and the manual also allows it without one.
    let unmarked = match first[..] {
        [1..=0x7f, 0] => Some(UTF_16LE),
        [0, 1..=0x7f] => Some(UTF_16BE),
        _ => None,
    };
    Ok(DecodeReaderBytesBuilder::new()
        .encoding(unmarked)
        .utf8_passthru(true)
        .strip_bom(true)
        .build(Cursor::new(first).chain(from)))
}

/// What a line of a list says, without the blanks and the quotes around it, and without a comment that begins with `#`. `None` if it says
/// nothing. A backslash has no meaning.
pub fn entry(line: &[u8]) -> Option<&[u8]> {
    let line = line.trim_ascii();
    let is_nothing = |rest: &[u8]| rest.trim_ascii().first().is_none_or(|byte| *byte == b'#');
    if let [quote @ (b'"' | b'\''), rest @ ..] = line
        && let Some(end) = (0..rest.len()).find(|at| rest[*at] == *quote && is_nothing(&rest[at + 1..]))
    {
        return Some(&rest[..end]);
    }
    let comment = line.windows(2).position(|pair| pair[0].is_ascii_whitespace() && pair[1] == b'#');
    (!is_nothing(line)).then(|| line[..comment.unwrap_or(line.len())].trim_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn each_way_to_save_a_text_gives_the_same() {
        let plain = "a é\nb\u{1f30a}\n";
        for text in [plain.to_owned(), plain.replace('\n', "\r\n")].into_iter().flat_map(|text| [format!("\u{feff}{text}"), text])
        {
            for saved in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()] {
                assert_eq!(bytes(&saved[..], SETTINGS_BYTES_MAX).unwrap(), plain.as_bytes(), "{saved:?}");
            }
        }
        for (marked, text) in [(&b"\xff\xfe"[..], &b""[..]), (b"\xef\xbb\xbf", b""), (b"\xef\xbb\xbfcaf\xe9", b"caf\xe9")] {
            assert_eq!(bytes(marked, 100).unwrap(), text);
        }
        for kept in [&b""[..], b"a", b"caf\xe9\n", b"Icon\r\nother\n", b"\0\0\0\x01"] {
            assert_eq!(bytes(kept, 100).unwrap(), kept);
        }
    }

    #[test]
    fn law_27_a_text_without_an_end_is_refused() {
        assert_eq!(bytes(&b"four"[..], 4).unwrap(), b"four");
        assert_eq!(bytes(&b"fives"[..], 4).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert!(read("/dev/zero".as_ref()).unwrap_err().to_string().contains("more than 1048576 bytes"));
    }

    #[test]
    fn an_entry_loses_its_quotes_and_its_comment() {
        for (line, said) in [
            ("  /a b\r", Some("/a b")),
            ("/a#b # c", Some("/a#b")),
            ("\"/a # b \"  # it's c", Some("/a # b ")),
            ("'it's'", Some("it's")),
            ("\"open", Some("\"open")),
            (" # all", None),
            ("", None),
        ] {
            assert_eq!(entry(line.as_bytes()), said.map(str::as_bytes), "{line}");
        }
    }
}
