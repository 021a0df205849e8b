//! Counters of a client: exported to `/metrics` under the names that operators know, and readable by tests.

use crate::buckets::health::{Health, WaitingWrite};
use crate::error::errno_name;
use farshore_types::BlockKey;
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Registers the description of each client metric.
pub fn describe_metrics() {
    describe_gauge!("farshore_group_members", Unit::Count, "Members of the client's cache group that are not away.");
    describe_counter!(
        "farshore_group_reads_total",
        Unit::Count,
        "Reads that the client has sent to its cache group, by outcome."
    );
    describe_counter!(
        "farshore_group_read_bytes_total",
        Unit::Bytes,
        "Stored bytes that the client has got from its cache group."
    );
    describe_counter!(
        "farshore_group_served_bytes_total",
        Unit::Bytes,
        "Stored bytes that this member has sent to other clients."
    );
    describe_counter!("farshore_read_fallback_blocks_total", Unit::Count, "Blocks read from another region's bucket.");
    describe_counter!("farshore_read_absent_blocks_total", Unit::Count, "Reads that failed because no bucket has the block.");
    describe_counter!("farshore_read_damaged_blocks_total", Unit::Count, "Blocks whose bytes were damaged, by where they lay.");
    describe_counter!("farshore_read_cached_blocks_total", Unit::Count, "Blocks read from the cache on disk.");
    describe_counter!(
        "farshore_readonly_rejections_total",
        Unit::Count,
        "Changes that were refused because the mount is read-only."
    );
    describe_gauge!(
        "farshore_reads_in_region",
        Unit::Count,
        "1 while names and attributes come from the client's region, 0 while they come from a primary in another one."
    );
    describe_counter!("farshore_merged_extents_total", Unit::Count, "Small parts of files that this client has merged.");
    describe_counter!("farshore_write_failed_uploads_total", Unit::Count, "Uploads of written data that were given up.");
    describe_gauge!("farshore_write_waiting_uploads", Unit::Count, "Uploads of written data that failed and are being repeated.");
    describe_gauge!(
        "farshore_stalled_seconds",
        Unit::Seconds,
        "How long written data has waited without moving; 0 while it moves."
    );
    describe_gauge!(
        "farshore_staged_bytes",
        Unit::Bytes,
        "Written data that is staged on this machine until its bucket takes it."
    );
    describe_gauge!("farshore_writeback_unuploaded_bytes", Unit::Bytes, "Written data that is not committed yet.");
    describe_counter!("farshore_link_bytes_total", Unit::Bytes, "Bytes of blocks sent from one region to another, by purpose.");
    describe_counter!("farshore_bucket_requests_total", Unit::Count, "Requests to a region's bucket, by operation and outcome.");
    describe_counter!(
        "farshore_bucket_skipped_requests_total",
        Unit::Count,
        "Reads for which a bucket came last because it had not answered."
    );
    describe_histogram!("farshore_bucket_request_duration_seconds", Unit::Seconds, "Time that a region's bucket took to answer.");
    describe_counter!("farshore_cache_hits_total", Unit::Count, "Reads that a cache directory has answered.");
    describe_counter!("farshore_cache_hit_bytes_total", Unit::Bytes, "Bytes read from a cache directory.");
    describe_counter!("farshore_cache_misses_total", Unit::Count, "Reads of blocks that a cache directory did not have.");
    describe_counter!("farshore_cache_written_blocks_total", Unit::Count, "Blocks put into a cache directory.");
    describe_counter!("farshore_cache_written_bytes_total", Unit::Bytes, "Bytes of the blocks put into a cache directory.");
    describe_counter!("farshore_cache_evicted_blocks_total", Unit::Count, "Blocks removed from a cache directory to make room.");
    describe_counter!("farshore_cache_evicted_bytes_total", Unit::Bytes, "Bytes of the blocks removed to make room.");
    describe_gauge!(
        "farshore_cache_used_bytes",
        Unit::Bytes,
        "Size of all blocks in a cache directory, also those of other mounts."
    );
    describe_gauge!("farshore_cache_usable", Unit::Count, "1, or 0 while a cache directory fails or has no room.");
    describe_counter!(
        "farshore_fuse_failures_total",
        Unit::Count,
        "Requests of the kernel that a mount has answered with an error, by operation and errno."
    );
    describe_counter!(
        "farshore_library_failures_total",
        Unit::Count,
        "Calls of the client library on paths and files that have failed, by operation and errno."
    );
}

/// Counts a failed call on a path or a file.
pub(crate) fn call_failed(operation: &'static str, errno: i32) {
    counter!("farshore_library_failures_total", "operation" => operation, "errno" => errno_name(errno)).increment(1);
}

/// Counters of one client.
#[derive(Debug, Default)]
pub struct Counters {
    region: String,
    fallback_blocks: AtomicU64,
    absent_blocks: AtomicU64,
    readonly_rejections: AtomicU64,
    bucket_gets: AtomicU64,
    bucket_puts: AtomicU64,
    damaged_cache_blocks: AtomicU64,
    damaged_bucket_blocks: AtomicU64,
    disk_cache_hits: AtomicU64,
    breaker_skips: AtomicU64,
    /// Bytes that were read from the cache on disk, and written to it.
    pub(crate) cache_read_bytes: AtomicU64,
    pub(crate) cache_written_bytes: AtomicU64,
    pub(crate) health: Arc<Health>,
}

fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

fn value(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

impl Counters {
    pub(crate) fn new(region: &str) -> Counters {
        // An alert rule detects the first increase of a counter only if the series already exists.
        counter!("farshore_read_absent_blocks_total", "region" => region.to_owned()).increment(0);
        counter!("farshore_readonly_rejections_total", "region" => region.to_owned()).increment(0);
        Counters { region: region.to_owned(), ..Counters::default() }
    }

    pub(crate) fn fallback(&self, from: &str, bytes: u64) {
        Counters::crossed(from, &self.region, "fallback", bytes);
        add(&self.fallback_blocks);
        counter!("farshore_read_fallback_blocks_total", "region" => self.region.clone(), "from" => from.to_owned()).increment(1);
    }

    /// Counts extents that were merged into one.
    pub(crate) fn merged(&self, extents: usize) {
        counter!("farshore_merged_extents_total", "region" => self.region.clone()).increment(extents as u64);
    }

    /// Counts bytes of a block that were sent from one region to another.
    pub(crate) fn crossed(from: &str, to: &str, purpose: &'static str, bytes: u64) {
        let (from, to) = (from.to_owned(), to.to_owned());
        counter!("farshore_link_bytes_total", "from" => from, "to" => to, "purpose" => purpose).increment(bytes);
    }

    /// Counts a read that failed because no bucket has the block.
    pub(crate) fn absent(&self, block: BlockKey) {
        add(&self.absent_blocks);
        counter!("farshore_read_absent_blocks_total", "region" => self.region.clone()).increment(1);
        self.health.read_failed(block);
    }

    /// The region that the client is in.
    pub(crate) fn region(&self) -> &str {
        &self.region
    }

    /// Counts a request to the bucket of a region.
    pub(crate) fn request(&self, bucket: &str, operation: &'static str, took: Duration, outcome: &'static str) {
        let bucket = bucket.to_owned();
        histogram!("farshore_bucket_request_duration_seconds", "bucket" => bucket.clone(), "operation" => operation).record(took);
        counter!("farshore_bucket_requests_total", "bucket" => bucket, "operation" => operation, "outcome" => outcome)
            .increment(1);
    }

    /// Counts an upload that has failed and is repeated, until the guard is dropped.
    pub(crate) fn write_waits(&self) -> WaitingUpload {
        let gauge = gauge!("farshore_write_waiting_uploads", "region" => self.region.clone());
        gauge.increment(1.0);
        WaitingUpload { gauge, _reported: self.health.write_waits() }
    }

    /// Counts an upload of written data that was given up.
    pub(crate) fn write_failed(&self) {
        counter!("farshore_write_failed_uploads_total", "region" => self.region.clone()).increment(1);
        self.health.write_failed();
    }

    pub(crate) fn readonly_rejection(&self) {
        add(&self.readonly_rejections);
        counter!("farshore_readonly_rejections_total", "region" => self.region.clone()).increment(1);
    }

    pub(crate) fn damaged_in_cache(&self) {
        add(&self.damaged_cache_blocks);
        counter!("farshore_read_damaged_blocks_total", "region" => self.region.clone(), "source" => "cache").increment(1);
    }

    /// Counts a block that a bucket returned damaged, and reports it.
    pub(crate) fn damaged_in_bucket(&self, block: BlockKey) {
        self.health.damaged(block);
        add(&self.damaged_bucket_blocks);
        counter!("farshore_read_damaged_blocks_total", "region" => self.region.clone(), "source" => "bucket").increment(1);
    }

    pub(crate) fn disk_hit(&self) {
        add(&self.disk_cache_hits);
        counter!("farshore_read_cached_blocks_total", "region" => self.region.clone()).increment(1);
    }

    pub(crate) fn breaker_skip(&self) {
        add(&self.breaker_skips);
        counter!("farshore_bucket_skipped_requests_total", "region" => self.region.clone()).increment(1);
    }

    pub(crate) fn bucket_get(&self) {
        add(&self.bucket_gets);
    }

    pub(crate) fn bucket_put(&self) {
        add(&self.bucket_puts);
    }

    /// Blocks that were fetched from a region other than the first.
    pub fn fallback_blocks(&self) -> u64 {
        value(&self.fallback_blocks)
    }

    /// Blocks that no bucket had. The read of each failed with EIO.
    pub fn absent_blocks(&self) -> u64 {
        value(&self.absent_blocks)
    }

    /// Changes that were refused because the volume is read-only here.
    pub fn readonly_rejections(&self) -> u64 {
        value(&self.readonly_rejections)
    }

    /// GETs of blocks sent to buckets.
    pub fn bucket_gets(&self) -> u64 {
        value(&self.bucket_gets)
    }

    /// PUTs of blocks sent to buckets.
    pub fn bucket_puts(&self) -> u64 {
        value(&self.bucket_puts)
    }

    /// Blocks of the disk cache that were damaged, dropped and fetched again (law 16).
    pub fn damaged_cache_blocks(&self) -> u64 {
        value(&self.damaged_cache_blocks)
    }

    /// Blocks that a bucket returned damaged: their checksum differs from the one in metadata (law 16).
    pub fn damaged_bucket_blocks(&self) -> u64 {
        value(&self.damaged_bucket_blocks)
    }

    /// Blocks that were read from the disk cache.
    pub fn disk_cache_hits(&self) -> u64 {
        value(&self.disk_cache_hits)
    }

    /// Reads for which a bucket came last, because it had not answered the request before.
    pub fn breaker_skips(&self) -> u64 {
        value(&self.breaker_skips)
    }
}

/// An upload that waits for its bucket.
pub(crate) struct WaitingUpload {
    gauge: metrics::Gauge,
    _reported: WaitingWrite,
}

impl Drop for WaitingUpload {
    fn drop(&mut self) {
        self.gauge.decrement(1.0);
    }
}
