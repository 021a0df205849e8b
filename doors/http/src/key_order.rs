//! Turns the order of a directory's names into the order of their keys, in which a bucket lists them.
//!
//! A directory lists its names in byte order. As a key, a directory's name ends in a slash, so `a` comes after `a-b` and `a.b`. A directory
//! is therefore held back until a name comes that sorts after its key. Each one that is held back is a prefix of the next, so the length
//! of a name bounds their number.

use std::collections::VecDeque;

/// Takes the entries of one directory in the order of their names, and returns them in the order of their keys.
pub struct KeyOrder<T> {
    due: VecDeque<(Vec<u8>, T)>,
    held: Vec<(Vec<u8>, T)>,
}

impl<T> Default for KeyOrder<T> {
    fn default() -> KeyOrder<T> {
        KeyOrder { due: VecDeque::new(), held: Vec::new() }
    }
}

impl<T> KeyOrder<T> {
    pub fn push(&mut self, mut name: Vec<u8>, is_directory: bool, entry: T) {
        self.due.extend(std::iter::from_fn(|| self.held.pop_if(|(key, _)| *key < name)));
        if is_directory {
            name.push(b'/');
            self.held.push((name, entry));
        } else {
            self.due.push_back((name, entry));
        }
    }

    /// Releases the directories that are held back. Call it after the last name.
    pub fn finish(&mut self) {
        self.due.extend(self.held.drain(..).rev());
    }

    /// The next entry, with its key in the directory. `None` if none is due.
    pub fn pop(&mut self) -> Option<(Vec<u8>, T)> {
        self.due.pop_front()
    }
}
