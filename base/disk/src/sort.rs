//! Sorts more values than memory holds: sorted runs in one file without a name, which are merged as they are read.

use crate::values::{append, decode_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use tempfile::SpooledTempFile;

/// The buffer of the file, and that of each run while they are merged.
const BUFFER_BYTES: usize = 64 << 10;

/// Takes values in any order.
pub struct Sorter<K, T> {
    file: SpooledTempFile,
    run_bytes: usize,
    runs: Vec<Range<u64>>,
    /// The keys that are in memory, each with the place of its values in `bytes`.
    keys: Vec<(K, Range<usize>)>,
    bytes: Vec<u8>,
    values: PhantomData<T>,
}

impl<K: Ord + Serialize + DeserializeOwned, T: Serialize + DeserializeOwned> Sorter<K, T> {
    /// `file` must be empty. It gets a run whenever the values in memory reach `run_bytes`.
    pub fn new(file: SpooledTempFile, run_bytes: usize) -> Sorter<K, T> {
        Sorter { file, run_bytes, runs: Vec::new(), keys: Vec::new(), bytes: Vec::new(), values: PhantomData }
    }

    pub fn push(&mut self, key: K, value: &T) -> io::Result<()> {
        let start = self.bytes.len();
        append(value, &mut self.bytes);
        match self.keys.last_mut() {
            Some((last, place)) if *last == key => place.end = self.bytes.len(),
            _ => self.keys.push((key, start..self.bytes.len())),
        }
        if self.bytes.len() + size_of_val(&self.keys[..]) >= self.run_bytes { self.write_run() } else { Ok(()) }
    }

    /// A run has for each key the length of the key, the length of its values, the key, and the values.
    fn write_run(&mut self) -> io::Result<()> {
        self.keys.sort_unstable_by(|one, other| (&one.0, one.1.start).cmp(&(&other.0, other.1.start)));
        let start = self.runs.last().map_or(0, |run| run.end);
        let (mut out, mut end, mut encoded) = (BufWriter::with_capacity(BUFFER_BYTES, &mut self.file), start, Vec::new());
        let length = |bytes: usize| u32::try_from(bytes).map(u32::to_le_bytes).map_err(io::Error::other);
        for (key, place) in self.keys.drain(..) {
            encoded.clear();
            append(&key, &mut encoded);
            for part in [[length(encoded.len())?, length(place.len())?].as_flattened(), &encoded, &self.bytes[place]] {
                out.write_all(part)?;
                end += part.len() as u64;
            }
        }
        self.bytes.clear();
        self.runs.push(start..end);
        out.flush()
    }

    pub fn finish(mut self) -> io::Result<Sorted<K, T>> {
        self.write_run()?;
        let (file, total) = (Arc::new(Mutex::new(self.file)), self.runs.last().map_or(0, |run| run.end));
        let reader = |left| BufReader::with_capacity(BUFFER_BYTES, Run { file: file.clone(), left });
        let runs = self.runs.into_iter().map(reader).collect();
        let mut sorted = Sorted { runs, heads: BinaryHeap::new(), bytes: Vec::new(), read: 0, total, values: PhantomData };
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run))?;
        Ok(sorted)
    }
}

struct Run {
    file: Arc<Mutex<SpooledTempFile>>,
    left: Range<u64>,
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = (self.left.end - self.left.start).min(buffer.len() as u64) as usize;
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.seek(SeekFrom::Start(self.left.start))?;
        file.read(&mut buffer[..wanted]).inspect(|read| self.left.start += *read as u64)
    }
}

/// Gives the values back by their keys.
pub struct Sorted<K, T> {
    runs: Vec<BufReader<Run>>,
    /// The next key of each run, the run, and the length of the key's values.
    heads: BinaryHeap<Reverse<(K, usize, usize)>>,
    bytes: Vec<u8>,
    /// The bytes that were read, and all that there are.
    pub read: u64,
    pub total: u64,
    values: PhantomData<T>,
}

impl<K: Ord + DeserializeOwned, T: DeserializeOwned> Sorted<K, T> {
    fn advance(&mut self, run: usize) -> io::Result<()> {
        let (reader, mut head) = (&mut self.runs[run], [[0; 4]; 2]);
        if reader.buffer().is_empty() && reader.get_ref().left.is_empty() {
            return Ok(());
        }
        reader.read_exact(head.as_flattened_mut())?;
        let [key_length, length] = head.map(|bytes| u32::from_le_bytes(bytes) as usize);
        self.bytes.resize(key_length, 0);
        reader.read_exact(&mut self.bytes)?;
        self.read += (size_of_val(&head) + key_length + length) as u64;
        self.heads.push(Reverse((postcard::from_bytes(&self.bytes).map_err(io::Error::other)?, run, length)));
        Ok(())
    }

    /// The lowest key that is left, with its values in the order in which they were pushed.
    pub fn next_group(&mut self) -> io::Result<Option<(K, Vec<T>)>> {
        let mut values = Vec::new();
        while let Some(Reverse((key, run, length))) = self.heads.pop() {
            self.bytes.resize(length, 0);
            self.runs[run].read_exact(&mut self.bytes)?;
            decode_all(&self.bytes, &mut values)?;
            self.advance(run)?;
            if self.heads.peek().is_none_or(|Reverse((next, ..))| *next != key) {
                return Ok(Some((key, values)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn many_runs_give_each_key_once_with_its_values_in_order() {
        let (mut sorter, mut expected) = (Sorter::new(SpooledTempFile::new(0), 4096), BTreeMap::<(u64, u64), Vec<u64>>::new());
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

    #[test]
    fn keys_of_any_length_come_in_their_own_order_and_few_need_no_directory() {
        let missing = tempfile::tempdir().unwrap().path().join("missing");
        let mut sorter = Sorter::new(SpooledTempFile::new_in(1024, missing), 100);
        for (value, key) in ["b", "a/long", "", "a!", "b", "a"].into_iter().enumerate() {
            sorter.push(key.to_owned(), &value).unwrap();
        }
        let mut sorted = sorter.finish().unwrap();
        let expected = [("", vec![2]), ("a", vec![5]), ("a!", vec![3]), ("a/long", vec![1]), ("b", vec![0, 4])];
        assert!(std::iter::from_fn(|| sorted.next_group().unwrap()).eq(expected.map(|(key, values)| (key.to_owned(), values))));
    }
}
