//! Reads the files that flags name. Such a file may be a pipe or a device without an end, so every read has a bound (law 27).

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

/// Most bytes of a topology, a certificate or another file of settings.
const TEXT_BYTES_MAX: usize = farshore_types::topology::TEXT_BYTES_MAX;
/// Most bytes of a line in a list of paths.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Reads a file of settings.
pub fn text(path: &Path) -> io::Result<String> {
    let mut bytes = vec![];
    File::open(path)?.take(TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > TEXT_BYTES_MAX {
        return Err(io::Error::other(format!("the file has more than {TEXT_BYTES_MAX} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| io::Error::other("the file is not text in UTF-8"))
}

/// Reads the lines that are not empty, without their ends.
pub fn lines(mut from: impl BufRead) -> io::Result<Vec<Vec<u8>>> {
    let mut lines = vec![];
    loop {
        let mut line = vec![];
        if from.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)? == 0 {
            return Ok(lines);
        }
        line.pop_if(|byte| *byte == b'\n');
        if line.len() > LINE_BYTES_MAX {
            return Err(io::Error::other(format!("a line has more than {LINE_BYTES_MAX} bytes")));
        }
        lines.extend((!line.is_empty()).then_some(line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_by_lines_and_an_endless_line_is_refused() {
        assert_eq!(lines(&b"a\n\nb"[..]).unwrap(), [b"a", b"b"]);
        assert!(lines(io::BufReader::new(io::repeat(0))).unwrap_err().to_string().contains("a line has more than"));
    }
}
