//! Uploads the data of a journal's records, and turns their steps into requests. If the volume packs, the small files of a batch share
//! objects (decision 0142).

use super::drain::Stop;
use super::journal::{Journal, blocking};
use super::rules::{Record, Step};
use crate::volume::write::buffer::{Issued, SliceStream};
use crate::volume::write::staging::Stored;
use bytes::Bytes;
use farshore_types::zone::ZoneId;
use farshore_types::{AnyOp, Change, ChunkRange, Locked, LogTime, NewSlice, Slice};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

/// Most bytes that all journals of a client have in memory for uploads.
pub(super) const UPLOAD_BYTES_MAX: u32 = 32 << 20;
/// Most bytes of one slice that are read at a time, unless one block has more.
const READ_BYTES_MAX: u32 = 8 << 20;
/// Most threads that read journals for uploads.
pub(super) const READERS_MAX: usize = 8;

/// A step whose data is in the bucket.
pub(super) struct Prepared {
    /// The records that it stands for.
    pub sequences: RangeInclusive<u64>,
    pub op: AnyOp,
    pub at: LogTime,
    /// The ids of its slices, which must be kept until it is answered.
    pub issued: Vec<Issued>,
}

/// The upload of a pack, for which all its steps wait.
type PackUpload<'a> = Shared<BoxFuture<'a, Result<Option<(Slice, Issued)>, Stop>>>;

impl Journal {
    /// One future for each step of a batch, in order.
    pub fn prepare_all(&self, batch: Vec<Step>) -> Vec<BoxFuture<'_, Result<Prepared, Stop>>> {
        let packs = if self.journals.session.packs() { Step::packs(&batch, self.journals.block_size) } else { Vec::new() };
        let mut packed = BTreeMap::new();
        for parts in packs {
            let upload = self.upload_pack(parts.iter().map(|(at, _)| batch[*at].record.clone()).collect()).boxed().shared();
            packed.extend(parts.into_iter().map(|(at, part)| (at, (upload.clone(), part))));
        }
        batch.into_iter().enumerate().map(|(at, step)| self.prepare(step, packed.remove(&at)).boxed()).collect()
    }

    async fn prepare<'a>(&'a self, mut step: Step, packed: Option<(PackUpload<'a>, ChunkRange)>) -> Result<Prepared, Stop> {
        if step.record.failovers != self.journals.session.failovers() {
            return Err(Stop::Conflict("the volume has failed over since".to_owned()));
        }
        let (sequences, at) = (step.first..=step.record.sequence, step.record.at);
        if let Some((upload, part)) = packed
            && let Some((pack, issued)) = upload.await?
        {
            return Ok(Prepared { sequences, op: step.into_op(self.id, Some((pack, part))), at, issued: vec![issued] });
        }
        let (uploaded, issued) = self.upload(self.zone, &step.record).await?;
        if let Change::Write { slices, .. } = &mut step.record.change {
            // A write must never pass for a truncation.
            if uploaded.len() != slices.len() {
                return Err(without_data());
            }
            *slices = uploaded;
        }
        Ok(Prepared { sequences, op: step.into_op(self.id, None), at, issued })
    }

    /// Uploads the data of these writes as one block. `None` if some cannot be read: each write is then uploaded alone, so that only the
    /// damaged one stops the commits.
    async fn upload_pack(&self, writes: Vec<Record>) -> Result<Option<(Slice, Issued)>, Stop> {
        let (size, block_size) = (writes.iter().map(Record::bytes).sum::<u64>() as u32, self.journals.block_size);
        let places: Option<Vec<Stored>> = writes.iter().map(|write| self.stored.locked().get(&write.sequence).cloned()).collect();
        let Some(places) = places else { return Ok(None) };
        let _memory = self.journals.upload_memory.acquire_many(size.min(UPLOAD_BYTES_MAX)).await;
        let read = self.read(move || {
            let mut data = Vec::with_capacity(size as usize);
            for (slice, stored) in writes.iter().zip(&places).flat_map(|(write, stored)| stored.slices(write)) {
                stored.blocks(slice, 0..1, block_size)?.iter().for_each(|block| data.extend_from_slice(block));
            }
            Ok(vec![data.into()])
        });
        let Ok(block) = read.await else { return Ok(None) };
        let mut stream = SliceStream::new(self.zone, self.journals.uploads.clone());
        stream.push_all(block).await?;
        Ok(stream.finish().map(|(issued, checksums)| (Slice { id: issued.id, size, checksums }, issued)))
    }

    /// Uploads a record's data for a zone. Returns its slices under their ids, which must be kept until the commit is answered.
    pub async fn upload(&self, zone: ZoneId, record: &Record) -> Result<(Vec<NewSlice>, Vec<Issued>), Stop> {
        let Some(stored) = self.stored.locked().get(&record.sequence).cloned() else { return Ok(Default::default()) };
        let mut uploads = Vec::new();
        for (slice, stored) in stored.slices(record) {
            uploads.push(self.upload_slice(zone, slice.clone(), stored));
        }
        Ok(futures::future::try_join_all(uploads).await?.into_iter().unzip())
    }

    async fn upload_slice(&self, zone: ZoneId, slice: NewSlice, stored: Stored) -> Result<(NewSlice, Issued), Stop> {
        let (block_size, count) = (self.journals.block_size, slice.checksums.len());
        let at_once = (READ_BYTES_MAX / block_size).max(1);
        let mut stream = SliceStream::new(zone, self.journals.uploads.clone());
        // The slice keeps its share to the end. If each part queued anew, the oldest commit would wait for the data of all later steps.
        let bytes = (at_once * block_size).min(slice.size).min(UPLOAD_BYTES_MAX);
        let _memory = self.journals.upload_memory.acquire_many(bytes).await;
        for first in (0..count).step_by(at_once as usize) {
            let (slice, stored, indexes) = (slice.clone(), stored.clone(), first..count.min(first + at_once as usize));
            stream.push_all(self.read(move || stored.blocks(&slice, indexes, block_size)).await?).await?;
        }
        let (issued, checksums) = stream.finish().ok_or_else(without_data)?;
        Ok((NewSlice { id: issued.id, checksums, ..slice }, issued))
    }

    async fn read(&self, read: impl FnOnce() -> io::Result<Vec<Bytes>> + Send + 'static) -> io::Result<Vec<Bytes>> {
        let _reader = self.journals.readers.acquire().await;
        blocking(read).await
    }
}

fn without_data() -> Stop {
    Stop::Conflict("the journal has a slice without data".to_owned())
}
