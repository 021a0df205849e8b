//! The options of a mount that keeps changes back on its own disk.

use crate::error::CliError;
use crate::moment;
use farshore_client::Volume;
use farshore_client::internal::WriteBackOptions;
use farshore_types::topology::units;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The bounds that the journal may have, in bytes. The mount holds a descriptor for each 64 MiB.
const SIZES: RangeInclusive<u64> = 1 << 20..=256 << 30;

#[derive(Debug, clap::Args)]
pub struct WriteBackArgs {
    /// Let close return once the data is in a journal in the cache directory, and commit it in the background; fsync still waits
    #[arg(long)]
    pub writeback: bool,
    /// Let writers wait while --writeback keeps this much data back [default: 10GiB]
    #[arg(long, value_name = "SIZE", value_parser = size, requires = "writeback")]
    writeback_size: Option<u64>,
    /// Let writers wait while committing what --writeback keeps back would take this long; other clients may wait as long [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = moment::positive_duration, requires = "writeback")]
    writeback_time: Option<Duration>,
}

impl WriteBackArgs {
    /// Turns write-back on, if it was asked for.
    pub fn apply(&self, volume: &Volume) -> Result<(), CliError> {
        if !self.writeback {
            return Ok(());
        }
        let mut options = WriteBackOptions::default();
        options.bytes_max = self.writeback_size.unwrap_or(options.bytes_max);
        options.drain_max = self.writeback_time.unwrap_or(options.drain_max);
        volume
            .enable_writeback(options)
            .map_err(|error| CliError::failed(format!("--writeback: {error}"), "change that, or leave the option out"))
    }
}

fn size(text: &str) -> Result<u64, &'static str> {
    let size = units::parse_size(text).map(|size| size.0).filter(|size| SIZES.contains(size));
    size.ok_or("write a size from 1MiB to 256GiB, for example 20GiB")
}
