//! The write buffer: rows that a transaction has written and not passed to its store yet. Reads merge them with the stored rows.

use super::{Order, Row, Rows};
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use std::iter::Peekable;
use std::vec::IntoIter;

/// Buffered rows; `None` deletes the key. A row that is written repeatedly is stored only once, and all rows are stored in order
/// of keys.
#[derive(Default)]
pub(super) struct WriteBuffer(IndexMap<Vec<u8>, Option<Vec<u8>>, FixedState>);

impl WriteBuffer {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The last value that was written to the key; the outer `None` if the buffer does not have the key.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.0.get(key).map(Option::as_deref)
    }

    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        match (self.0.get_mut(key), value) {
            (Some(Some(buffered)), Some(value)) => {
                buffered.clear();
                buffered.extend_from_slice(value);
            }
            (Some(buffered), value) => *buffered = value.map(<[u8]>::to_vec),
            (None, value) => drop(self.0.insert(key.to_vec(), value.map(<[u8]>::to_vec))),
        }
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The buffered rows whose keys `inside` accepts, in order of keys.
    pub fn rows(&self, inside: impl Fn(&[u8]) -> bool) -> Vec<Written<'_>> {
        let buffered = self.0.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
        let mut rows: Vec<_> = buffered.filter(|(key, _)| inside(key)).collect();
        rows.sort_unstable_by_key(|(key, _)| *key);
        rows
    }
}

/// A key that was written, and its value; `None`: it was deleted.
pub(crate) type Written<'a> = (&'a [u8], Option<&'a [u8]>);

/// Merges stored rows with `written` ones, which replace those of equal keys. `stored` is sorted in `order`, `written` is ascending.
pub(crate) fn merged<'a>(stored: Rows<'a>, mut written: Vec<Written<'a>>, order: Order) -> Rows<'a> {
    if written.is_empty() {
        return stored;
    }
    if order == Order::Descending {
        written.reverse();
    }
    Box::new(Merged { stored: stored.peekable(), written: written.into_iter().peekable(), order })
}

struct Merged<'a> {
    stored: Peekable<Rows<'a>>,
    written: Peekable<IntoIter<Written<'a>>>,
    order: Order,
}

impl<'a> Iterator for Merged<'a> {
    type Item = Row<'a>;

    fn next(&mut self) -> Option<Row<'a>> {
        loop {
            let Some((key, _)) = self.written.peek() else { return self.stored.next() };
            match self.stored.peek() {
                Some(Ok((stored, _))) if stored.cmp(key) == self.order.ahead() => return self.stored.next(),
                Some(Ok((stored, _))) if stored == key => drop(self.stored.next()),
                Some(Err(_)) => return self.stored.next(),
                _ => {}
            }
            if let Some((key, Some(value))) = self.written.next() {
                return Some(Ok((key, value)));
            }
        }
    }
}
