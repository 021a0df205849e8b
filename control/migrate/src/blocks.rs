//! The passes of a load over the blocks: finding their checksums, and copying them. Each pass writes a table, and goes on where that ends.

use crate::error::{Result, malformed, of_bucket, of_work};
use crate::plan::SliceRow;
use crate::renumber::Renumbering;
use crate::spool::{Reader, Writer, read_page};
use bytes::Bytes;
use farshore_codec::{Codec, Encoding};
use farshore_control::progress::Task;
use farshore_control::{Context, Error};
use farshore_objects::foreign::{JuiceShards, JuiceVolume};
use farshore_objects::{Bucket, BucketError};
use farshore_types::{BlockKey, Compression, SliceId, blocks_of};
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Most requests at once.
const AT_ONCE: usize = 64;
/// Most bytes of the blocks that are in memory.
const MEMORY_BYTES: usize = 256 << 20;
/// Slices in a page of a table, and most pages in memory. At that limit all are forgotten.
const PAGE_SLICES: u64 = 64;
const PAGES_MAX: usize = 4096;
/// How long a bucket may fail before a pass ends, and the pause between two attempts.
const FAILING_MAX: Duration = Duration::from_secs(30);
const TRY_EVERY: Duration = Duration::from_millis(500);

/// The checksum and the length of a block's object.
pub(crate) type Evidence = (u32, u32);

/// Repeats a request while its failure may pass.
pub(crate) async fn retried<T, F>(context: &Context, request: impl Fn() -> F) -> std::result::Result<T, BucketError>
where
    F: Future<Output = std::result::Result<T, BucketError>>,
{
    let mut wait = None;
    loop {
        match request().await {
            Err(error) if error.is_transient() => {
                context.next_step();
                let wait = wait.get_or_insert_with(|| context.wait_for_answer("the bucket", FAILING_MAX));
                wait.pause(&error, TRY_EVERY).await.map_err(|_| error)?;
            }
            ended => return ended,
        }
    }
}

/// Does `work` for each block of the slices that `table` lacks, and adds these slices to it with what the work has found.
pub(crate) async fn pass<F: Future<Output = Result<Evidence>>>(
    (slices, table): (&Path, &Path),
    block_size: u32,
    task: Task,
    work: impl Fn(Arc<SliceRow>, BlockKey) -> F,
) -> Result<()> {
    let ((mut table, mut count), mut slices) = (Writer::resume(table).map_err(of_work)?, Reader::open(slices).map_err(of_work)?);
    let sizes = slices.by_ref().take(count as usize).map(|slice| slice.map(|slice: SliceRow| u64::from(slice.size)));
    task.advance(sizes.sum::<std::io::Result<u64>>().map_err(of_work)?);
    let blocks = stream::iter(slices).map_err(of_work).map_ok(|slice: SliceRow| {
        let (blocks, slice) = (blocks_of(slice.id, slice.size, block_size), Arc::new(slice));
        stream::iter(blocks.map(move |block| Ok::<_, Error>((slice.clone(), block))))
    });
    let work = &work;
    let found = blocks.try_flatten().map_ok(|(slice, block)| async move { Ok((work(slice.clone(), block).await?, slice)) });
    let (mut found, mut evidence) = (std::pin::pin!(found.try_buffered(AT_ONCE)), Vec::new());
    while let Some(next) = found.next().await {
        // What was found so far stays.
        let (of_block, slice) = next.or_else(|error| table.end_page().map_err(of_work).and(Err(error)))?;
        evidence.push(of_block);
        if evidence.len() == slice.size.div_ceil(block_size) as usize {
            let (checksums, stored_lengths) = evidence.drain(..).unzip();
            table.push(&SliceRow { checksums, stored_lengths, ..*slice }).map_err(of_work)?;
            task.advance(slice.size.into());
            count += 1;
            if count % PAGE_SLICES == 0 {
                table.end_page().map_err(of_work)?;
            }
        }
    }
    table.finish().map_err(of_work)
}

/// The blocks of a volume of JuiceFS.
pub(crate) struct JuiceBlocks<'a> {
    pub shards: &'a JuiceShards,
    pub volume: &'a JuiceVolume,
    pub context: &'a Context,
    pub memory: Memory,
}

/// Bounds the bytes of the blocks that are being read.
pub(crate) struct Memory(Semaphore);

impl Default for Memory {
    fn default() -> Memory {
        Memory(Semaphore::new(MEMORY_BYTES))
    }
}

impl Memory {
    async fn with<T>(&self, block: BlockKey, work: impl Future<Output = T>) -> T {
        let _permit = self.0.acquire_many(block.size).await;
        work.await
    }
}

impl JuiceBlocks<'_> {
    pub fn name(&self, block: BlockKey) -> String {
        self.volume.object_of(block).expect("the volume's ids include those of the plan")
    }

    /// Takes the checksum from the object's metadata, or else reads the object.
    pub async fn evidence(&self, slice: Arc<SliceRow>, block: BlockKey) -> Result<Evidence> {
        let name = self.name(block);
        let (bucket, fix) = (self.shards.of(&name), "`juicefs fsck` lists the damaged files; remove them, and dump again");
        let failed = |error| match error {
            BucketError::NotFound { .. } => {
                let what = format!("{} lacks the block {name} of inode {}", bucket.url(), slice.ino);
                Error::refused(what, format!("the region of --primary needs JuiceFS's bucket; if it has that: {fix}"))
            }
            other => of_bucket(other),
        };
        let meta = retried(self.context, || bucket.head(&name)).await.map_err(failed)?;
        let lengths =
            if block.slice.is_foreign_encoded() { 1..=farshore_codec::MAX_STORED_BYTES } else { block.size..=block.size };
        let Some(length) = u32::try_from(meta.size).ok().filter(|length| lengths.contains(length)) else {
            return Err(Error::refused(format!("the block {name} of inode {} has {} bytes", slice.ino, meta.size), fix));
        };
        if let Some(crc32c) = meta.crc32c {
            return Ok((crc32c, length));
        }
        let read = async { retried(self.context, || bucket.get(&name)).await.map(|(data, _)| crc32c::crc32c(&data)) };
        Ok((self.memory.with(block, read).await.map_err(failed)?, length))
    }
}

/// The blocks of a volume of Farshore, in the buckets that may have them.
pub(crate) struct OwnBlocks<'a> {
    pub buckets: Vec<Arc<dyn Bucket>>,
    pub volume: &'a str,
    pub context: &'a Context,
    pub memory: Memory,
    /// What to do about a block that none has.
    pub fix: String,
}

/// Where a load copies blocks to.
pub(crate) struct Destination<'a> {
    pub bucket: &'a dyn Bucket,
    pub volume: &'a str,
    pub ids: Option<Renumbering>,
    pub codec: &'a Codec,
    pub compression: Compression,
}

impl Destination<'_> {
    /// A block's name and bytes in the new volume. The key of an encrypted block depends on its name.
    fn convert(&self, old: BlockKey, crc32c: u32, stored: Bytes) -> Result<(BlockKey, Bytes)> {
        let new = BlockKey { slice: self.ids.as_ref().map_or(old.slice, |ids| ids.slice(old.slice)), ..old };
        if new == old || !self.codec.is_encrypted() {
            return Ok((new, stored));
        }
        let failed = |error| {
            Error::failed(format!("the block {old} cannot be encrypted again: {error}"), "name the key of the dumped volume")
        };
        let data = self.codec.decode(old, crc32c, &stored).map_err(failed)?;
        let encode = |seed: &[u8]| self.codec.encode(new, &data, Encoding::again(self.compression, seed)).map_err(failed);
        // The first result only gives the salt. So a build that compresses differently never seals other bytes with the same key.
        Ok((new, encode(&encode(&stored)?)?))
    }
}

fn expected(slice: &SliceRow, block: BlockKey) -> Result<Evidence> {
    let crc32c = slice.checksums.get(block.index as usize).ok_or_else(|| malformed("a block has no checksum"))?;
    Ok((*crc32c, slice.stored_lengths.get(block.index as usize).copied().unwrap_or(block.size)))
}

impl OwnBlocks<'_> {
    /// The first answer that `request` gets from a bucket. `None` stands for an object with other bytes.
    async fn first<'s, T, F>(&'s self, slice: &SliceRow, name: &str, request: impl Fn(&'s dyn Bucket) -> F) -> Result<T>
    where
        F: Future<Output = std::result::Result<Option<T>, BucketError>>,
    {
        let mut failure = None;
        for bucket in &self.buckets {
            match retried(self.context, || request(&**bucket)).await {
                Ok(Some(found)) => return Ok(found),
                Ok(None) | Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => {}
                Err(error) => failure = Some(error),
            }
        }
        let lacking = || Error::refused(format!("the block {name} of inode {} is missing or damaged", slice.ino), &self.fix);
        Err(failure.map_or_else(lacking, of_bucket))
    }

    pub async fn find(&self, slice: Arc<SliceRow>, block: BlockKey) -> Result<Evidence> {
        let (name, (crc32c, length)) = (&format!("{}/{block}", self.volume), expected(&slice, block)?);
        self.first(&slice, name, |bucket| async move {
            let meta = bucket.head(name).await?;
            Ok((meta.size == u64::from(length) && meta.crc32c.is_none_or(|it| it == crc32c)).then_some((crc32c, length)))
        })
        .await
    }

    /// Copies a block as it is stored (law 16), unless [`Destination::convert`] must change it.
    pub async fn copy(&self, slice: Arc<SliceRow>, block: BlockKey, to: &Destination<'_>) -> Result<Evidence> {
        let (name, evidence) = (&format!("{}/{block}", self.volume), expected(&slice, block)?);
        let read = self.first(&slice, name, |bucket| async move {
            Ok(Some(bucket.get(name).await?.0).filter(|data| (crc32c::crc32c(data), data.len() as u32) == evidence))
        });
        let copy = async {
            let (block, data) = to.convert(block, evidence.0, read.await?)?;
            let (name, crc32c) = (format!("{}/{block}", to.volume), crc32c::crc32c(&data));
            retried(self.context, || to.bucket.put_new(&name, data.clone(), crc32c)).await.map_err(of_bucket)?;
            Ok((crc32c, data.len() as u32))
        };
        self.memory.with(block, copy).await
    }
}

/// A finished table, in which slices are looked up by their ids.
pub(crate) struct Table {
    file: File,
    /// The first id and the offset of each page.
    index: Vec<(SliceId, u64)>,
    pages: HashMap<u64, VecDeque<SliceRow>>,
}

impl Table {
    pub fn open(path: &Path) -> std::io::Result<Table> {
        let (Reader::<SliceRow> { file, mut offset, .. }, mut index) = (Reader::open(path)?, Vec::new());
        while let Some((page, next)) = read_page::<SliceRow>(&file, offset)? {
            index.extend(page.front().map(|first| (first.id, offset)));
            offset = next;
        }
        Ok(Table { file, index, pages: HashMap::new() })
    }

    pub fn get(&mut self, id: SliceId) -> std::io::Result<&SliceRow> {
        let lacking = || std::io::Error::other(format!("it lacks the checksums of slice {id}"));
        let (_, offset) = *self.index[..self.index.partition_point(|(first, _)| *first <= id)].last().ok_or_else(lacking)?;
        if !self.pages.contains_key(&offset) {
            if self.pages.len() == PAGES_MAX {
                self.pages.clear();
            }
            self.pages.insert(offset, read_page(&self.file, offset)?.ok_or_else(lacking)?.0);
        }
        let page = &self.pages[&offset];
        page.binary_search_by_key(&id, |slice| slice.id).map(|at| &page[at]).map_err(|_| lacking())
    }
}
