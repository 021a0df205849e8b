//! Lets a transaction scan its own writes together with the stored rows.

use super::{Order, Row, Rows};
use std::iter::Peekable;
use std::vec::IntoIter;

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
