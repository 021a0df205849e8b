//! Output to stdout: tables for people, JSON for scripts, names as they are for programs.

pub use farshore_control::internal::text::{Table, bytes, json, known, or_dash, seconds};

use farshore_types::name::{is_hidden, printable};
use serde::Serialize;
use std::borrow::Cow;
use std::io::Write;

/// Moves the cursor home and clears the screen, at the beginning of a text that replaces the one before.
pub const CLEAR: &str = "\x1b[H\x1b[2J";

/// Writes lines of text to stdout, with foreign characters that a terminal would act on escaped.
pub fn print(text: &str) {
    let (clear, text) = text.strip_prefix(CLEAR).map_or(("", text), |text| (CLEAR, text));
    print_bytes(&[clear, &lines(text)].concat().into_bytes());
}

fn lines(text: &str) -> Cow<'_, str> {
    if !text.chars().any(|letter| letter != '\n' && is_hidden(letter)) {
        return text.into();
    }
    text.split('\n').map(printable).collect::<Vec<_>>().join("\n").into()
}

/// Writes lines to stdout and ignores errors. For commands that keep serving after their reader has gone.
pub fn try_print(text: &str) {
    let _ = write(lines(text).as_bytes());
}

/// Writes a line to stderr and ignores errors, where `eprintln!` would panic.
pub fn note(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

fn write(bytes: &[u8]) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()
}

/// Writes bytes to stdout as they are. If the reader has closed the pipe (`| head`), the program ends quietly.
pub fn print_bytes(bytes: &[u8]) {
    if let Err(error) = write(bytes) {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            std::process::exit(0);
        }
        eprintln!("error: cannot write to stdout: {error}");
        std::process::exit(1);
    }
}

/// Prints one value as indented JSON.
pub fn print_json(value: &impl Serialize) {
    print_bytes((json(value, true) + "\n").as_bytes());
}

/// Prints the outcome of an operation, as JSON or as text.
pub fn print_outcome(outcome: &(impl Serialize + std::fmt::Display), json: bool) {
    if json { print_json(outcome) } else { print(&outcome.to_string()) }
}

/// Prints one value as a line of JSON.
pub fn print_json_line(value: &impl Serialize) {
    print_bytes((json(value, false) + "\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_foreign_text_drives_the_terminal() {
        assert_eq!(lines("a\u{1b}[31m\nb\u{9b}m"), "a\\033[31m\nb\\302\\233m");
    }
}
