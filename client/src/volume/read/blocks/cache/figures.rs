//! The metrics of a cache directory.

use crate::counters::Counters;
use metrics::{Counter, Gauge, Label, counter, gauge};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Debug)]
pub(super) struct Figures {
    hits: Counter,
    hit_bytes: Counter,
    pub misses: Counter,
    written: Counter,
    written_bytes: Counter,
    pub evicted: Counter,
    pub evicted_bytes: Counter,
    pub used: Gauge,
    /// 1, or 0 while the directory is left alone or takes no blocks.
    pub usable: Gauge,
    of_client: Arc<Counters>,
}

impl Figures {
    pub fn new(directory: &Path, of_client: Arc<Counters>) -> Figures {
        let of = || vec![Label::new("directory", directory.display().to_string())];
        Figures {
            hits: counter!("farshore_cache_hits_total", of()),
            hit_bytes: counter!("farshore_cache_hit_bytes_total", of()),
            misses: counter!("farshore_cache_misses_total", of()),
            written: counter!("farshore_cache_written_blocks_total", of()),
            written_bytes: counter!("farshore_cache_written_bytes_total", of()),
            evicted: counter!("farshore_cache_evicted_blocks_total", of()),
            evicted_bytes: counter!("farshore_cache_evicted_bytes_total", of()),
            used: gauge!("farshore_cache_used_bytes", of()),
            usable: gauge!("farshore_cache_usable", of()),
            of_client,
        }
    }

    /// Counts a read that the directory has answered.
    pub fn hit(&self, bytes: usize) {
        self.hits.increment(1);
        self.hit_bytes.increment(bytes as u64);
        self.of_client.cache_read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a block that was put into the directory.
    pub fn written(&self, bytes: u32) {
        self.written.increment(1);
        self.written_bytes.increment(u64::from(bytes));
        self.of_client.cache_written_bytes.fetch_add(u64::from(bytes), Ordering::Relaxed);
    }
}
