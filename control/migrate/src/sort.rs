//! Sorts more values than memory holds: sorted runs in one file without a name, which are merged as they are read.

use crate::spool::{append, decode_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::marker::PhantomData;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// The memory after which a sorter writes a run.
const RUN_BYTES: usize = if cfg!(test) { 4096 } else { 64 << 20 };
/// The buffer of the file, and that of each run while they are merged.
const BUFFER_BYTES: usize = 64 << 10;

pub(crate) type Key = (u64, u64);

/// Takes values in any order.
pub(crate) struct Sorter<T> {
    file: File,
    runs: Vec<Range<u64>>,
    /// The keys that are in memory, each with the place of its values in `bytes`.
    keys: Vec<(Key, Range<usize>)>,
    bytes: Vec<u8>,
    values: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> Sorter<T> {
    pub fn new(directory: &Path) -> io::Result<Sorter<T>> {
        let file = tempfile::tempfile_in(directory)?;
        Ok(Sorter { file, runs: Vec::new(), keys: Vec::new(), bytes: Vec::new(), values: PhantomData })
    }

    pub fn push(&mut self, key: Key, value: &T) -> io::Result<()> {
        let start = self.bytes.len();
        append(value, &mut self.bytes);
        match self.keys.last_mut() {
            Some((last, place)) if *last == key => place.end = self.bytes.len(),
            _ => self.keys.push((key, start..self.bytes.len())),
        }
        if self.bytes.len() + size_of_val(&self.keys[..]) >= RUN_BYTES { self.write_run() } else { Ok(()) }
    }

    /// A run has for each key its two numbers, the length of its values, and these.
    fn write_run(&mut self) -> io::Result<()> {
        self.keys.sort_unstable_by_key(|(key, place)| (*key, place.start));
        let start = self.runs.last().map_or(0, |run| run.end);
        let (mut out, mut end) = (BufWriter::with_capacity(BUFFER_BYTES, &self.file), start);
        for ((high, low), place) in self.keys.drain(..) {
            let head = [high, low, place.len() as u64].map(u64::to_le_bytes);
            end += (size_of_val(&head) + place.len()) as u64;
            out.write_all(head.as_flattened())?;
            out.write_all(&self.bytes[place])?;
        }
        self.bytes.clear();
        self.runs.push(start..end);
        out.flush()
    }

    pub fn finish(mut self) -> io::Result<Sorted<T>> {
        self.write_run()?;
        let (file, total) = (Arc::new(self.file), self.runs.last().map_or(0, |run| run.end));
        let reader = |left| BufReader::with_capacity(BUFFER_BYTES, Run { file: file.clone(), left });
        let runs = self.runs.into_iter().map(reader).collect();
        let mut sorted = Sorted { runs, heads: BinaryHeap::new(), bytes: Vec::new(), read: 0, total, values: PhantomData };
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run))?;
        Ok(sorted)
    }
}

struct Run {
    file: Arc<File>,
    left: Range<u64>,
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = (self.left.end - self.left.start).min(buffer.len() as u64) as usize;
        self.file.read_at(&mut buffer[..wanted], self.left.start).inspect(|read| self.left.start += *read as u64)
    }
}

/// Gives the values back by their keys.
pub(crate) struct Sorted<T> {
    runs: Vec<BufReader<Run>>,
    /// The next key of each run, the run, and the length of the key's values.
    heads: BinaryHeap<Reverse<(Key, usize, usize)>>,
    bytes: Vec<u8>,
    /// The bytes that were read, and all that there are.
    pub read: u64,
    pub total: u64,
    values: PhantomData<T>,
}

impl<T: DeserializeOwned> Sorted<T> {
    fn advance(&mut self, run: usize) -> io::Result<()> {
        let (reader, mut head) = (&mut self.runs[run], [[0; 8]; 3]);
        if reader.buffer().is_empty() && reader.get_ref().left.is_empty() {
            return Ok(());
        }
        reader.read_exact(head.as_flattened_mut())?;
        let [high, low, length] = head.map(u64::from_le_bytes);
        self.read += size_of_val(&head) as u64 + length;
        self.heads.push(Reverse(((high, low), run, length as usize)));
        Ok(())
    }

    /// The lowest key that is left, with its values in the order in which they were pushed.
    pub fn next_group(&mut self) -> io::Result<Option<(Key, Vec<T>)>> {
        let Some(&Reverse((key, ..))) = self.heads.peek() else { return Ok(None) };
        let mut values = Vec::new();
        while let Some(&Reverse((_, run, length))) = self.heads.peek().filter(|head| head.0.0 == key) {
            self.heads.pop();
            self.bytes.resize(length, 0);
            self.runs[run].read_exact(&mut self.bytes)?;
            decode_all(&self.bytes, &mut values)?;
            self.advance(run)?;
        }
        Ok(Some((key, values)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn many_runs_give_each_key_once_with_its_values_in_order() {
        let (mut sorter, mut expected) = (Sorter::new(&std::env::temp_dir()).unwrap(), BTreeMap::<Key, Vec<u64>>::new());
        for value in 0..20_000_u64 {
            let key = ((value / 3).wrapping_mul(0x9E37_79B9_7F4A_7C15) % 701, value % 7 / 6);
            sorter.push(key, &value).unwrap();
            expected.entry(key).or_default().push(value);
        }
        let mut sorted = sorter.finish().unwrap();
        assert!(sorted.runs.len() > 10);
        assert!(std::iter::from_fn(|| sorted.next_group().unwrap()).eq(expected));
        assert_eq!(sorted.read, sorted.total);
    }
}
