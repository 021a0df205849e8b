//! Walks through JSON of any size and depth. The caller enters objects and arrays, and serde reads each small value that it asks for.

use crate::error::{Result, malformed, unreadable};
use serde::de::DeserializeOwned;
use std::io::BufRead;

/// Longest value that is read at once.
const VALUE_BYTES_MAX: usize = 64 << 20;

pub(super) struct Scanner<R> {
    input: R,
    /// The number of bytes before the next one.
    offset: u64,
    /// Whether the last thing read was an opening bracket.
    is_at_start: bool,
    value: Vec<u8>,
}

/// How far a value is read.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// The number of these bytes with which the value ends, if it does.
    fn end_in(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, byte) in bytes.iter().enumerate() {
            match (self.is_in_string, byte) {
                (true, _) if self.is_escaped => self.is_escaped = false,
                (true, b'\\') => self.is_escaped = true,
                (true, b'"') if self.depth == 0 => return Some(at + 1),
                (_, b'"') => self.is_in_string = !self.is_in_string,
                (false, b'{' | b'[') => self.depth += 1,
                (false, b',' | b'}' | b']') if self.depth == 0 => return Some(at),
                (false, b'}' | b']') if self.depth == 1 => return Some(at + 1),
                (false, b'}' | b']') => self.depth -= 1,
                _ => {}
            }
        }
        None
    }
}

impl<R: BufRead> Scanner<R> {
    pub fn new(input: R) -> Scanner<R> {
        Scanner { input, offset: 0, is_at_start: false, value: Vec::new() }
    }

    pub fn fault(&self, what: impl std::fmt::Display) -> farshore_control::Error {
        malformed(format!("{what}, near byte {} of its JSON", self.offset))
    }

    fn consume(&mut self, count: usize) {
        self.input.consume(count);
        self.offset += count as u64;
    }

    /// Skips white space, and returns the next byte without taking it.
    pub fn peek(&mut self) -> Result<Option<u8>> {
        loop {
            let bytes = self.input.fill_buf().map_err(unreadable)?;
            let blank = bytes.len() - bytes.trim_ascii_start().len();
            let next = bytes.get(blank).copied();
            self.consume(blank);
            if next.is_some() || blank == 0 {
                return Ok(next);
            }
        }
    }

    fn expect(&mut self, wanted: u8) -> Result<()> {
        match self.peek()? {
            Some(byte) if byte == wanted => self.consume(1),
            Some(_) => return Err(self.fault(format!("`{}` is missing", wanted as char))),
            None => return Err(self.fault("it ends too early")),
        }
        self.is_at_start = matches!(wanted, b'{' | b'[');
        Ok(())
    }

    /// Takes an opening bracket. Returns false for `null` in its place.
    pub fn enter(&mut self, bracket: u8) -> Result<bool> {
        if self.peek()? == Some(b'n') { self.value::<()>().map(|()| false) } else { self.expect(bracket).map(|()| true) }
    }

    /// Whether another member follows. Otherwise it takes the closing bracket.
    pub fn has_more(&mut self, bracket: u8) -> Result<bool> {
        if self.peek()? == Some(bracket) {
            return self.expect(bracket).map(|()| false);
        }
        if !self.is_at_start {
            self.expect(b',')?;
        }
        Ok(true)
    }

    /// The next key of the present object; `None` at its end.
    pub fn key(&mut self) -> Result<Option<String>> {
        if !self.has_more(b'}')? {
            return Ok(None);
        }
        let key = self.value()?;
        self.expect(b':').map(|()| Some(key))
    }

    pub fn value<T: DeserializeOwned>(&mut self) -> Result<T> {
        self.pass(true)?;
        serde_json::from_slice(&self.value).map_err(|error| self.fault(error))
    }

    /// Passes over a value of any length.
    pub fn skip(&mut self) -> Result<()> {
        self.pass(false)
    }

    fn pass(&mut self, keeps: bool) -> Result<()> {
        let mut nesting = Nesting::default();
        self.is_at_start = false;
        self.value.clear();
        self.peek()?;
        loop {
            let bytes = self.input.fill_buf().map_err(unreadable)?;
            let (end, is_empty) = (nesting.end_in(bytes), bytes.is_empty());
            let length = end.unwrap_or(bytes.len());
            self.value.extend_from_slice(&bytes[..if keeps { length } else { 0 }]);
            self.consume(length);
            match end {
                Some(_) => return Ok(()),
                None if is_empty => return Err(self.fault("it ends too early")),
                None if self.value.len() > VALUE_BYTES_MAX => return Err(self.fault("a value is too long")),
                None => {}
            }
        }
    }
}
