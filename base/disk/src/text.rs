//! The one reader of files that people write: topologies, credentials, tokens, keys, certificates and lists.
//!
//! Editors and shells save such a file in UTF-8 or UTF-16, with or without a byte order mark, and with either kind of line end. A flag may
//! also name a pipe or a device without an end, so every read has a bound (law 27).

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

/// Most bytes of a file of settings.
pub const SETTINGS_BYTES_MAX: u64 = 1 << 20;
const MARK: &[u8] = "\u{feff}".as_bytes();
/// Bytes of UTF-16 that are converted at once.
const STEP_BYTES: u64 = 64 << 10;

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
/// unless it begins like UTF-16.
pub fn as_utf8<'a>(mut from: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut first = Vec::new();
    from.by_ref().take(MARK.len() as u64).read_to_end(&mut first)?;
    let (unit, mark): (Option<Unit>, usize) = match first[..] {
        [0xff, 0xfe, ..] => (Some(u16::from_le_bytes), 2),
        [0xfe, 0xff, ..] => (Some(u16::from_be_bytes), 2),
        [1..=0x7f, 0, ..] => (Some(u16::from_le_bytes), 0),
        [0, 1..=0x7f, ..] => (Some(u16::from_be_bytes), 0),
        _ => (None, if first == MARK { MARK.len() } else { 0 }),
    };
    let from = Cursor::new(first.split_off(mark)).chain(from);
    Ok(match unit {
        Some(unit) => Box::new(Utf16 { from, unit, converted: Cursor::default() }),
        None => Box::new(from),
    })
}

type Unit = fn([u8; 2]) -> u16;

/// Converts UTF-16 to UTF-8. A unit that is no character becomes U+FFFD.
struct Utf16<R> {
    from: R,
    unit: Unit,
    converted: Cursor<String>,
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.converted.position() == self.converted.get_ref().len() as u64 {
            let mut bytes = Vec::new();
            self.from.by_ref().take(STEP_BYTES).read_to_end(&mut bytes)?;
            let is_first_of_two = |pair: &[u8; 2]| (0xd800..0xdc00).contains(&(self.unit)(*pair));
            if bytes.last_chunk().is_some_and(is_first_of_two) {
                self.from.by_ref().take(2).read_to_end(&mut bytes)?;
            }
            self.converted =
                Cursor::new(String::from_utf16_lossy(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(self.unit))));
        }
        self.converted.read(buffer)
    }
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
        // The pair of units for the last character lies across the end of a step, in one of the two.
        for filling in [STEP_BYTES / 2 - 6, STEP_BYTES / 2 - 5] {
            let plain = format!("a é\n{}\u{1f30a}\n", "b".repeat(filling as usize));
            for text in
                [plain.clone(), plain.replace('\n', "\r\n")].into_iter().flat_map(|text| [format!("\u{feff}{text}"), text])
            {
                for saved in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()] {
                    assert!(bytes(&saved[..], SETTINGS_BYTES_MAX).unwrap() == plain.as_bytes(), "{:?}", &saved[..8]);
                }
            }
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
