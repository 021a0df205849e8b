//! Reads the objects of a backup at a bounded rate, and repairs the damaged ones from the volume's other buckets. A read compares the
//! bytes with the checksum that was stored with them, so it needs no key.

use super::confirm::{Confirmer, Source};
use super::older_copy::mark_in;
use super::upload::{Failure, POLL_EVERY};
use bytes::Bytes;
use farshore_backup::{Catalogue, Checkpoint, Entries, Item, Segment, Spans};
use farshore_objects::BucketError;
use farshore_types::topology::ScrubSpec;
use farshore_types::{BlockKey, Locked, LogIndex};
use futures::future::join_all;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep_until};

/// What has become of one object.
pub enum Verdict {
    Intact {
        bytes: u64,
    },
    Repaired,
    /// It is damaged or missing, and no other bucket gives it.
    Unrepaired(String),
    /// The bucket answers, but does not give it.
    Unreadable(String),
    /// It is not there, and no listed moment needs it. It may have expired during the pass.
    Unneeded,
}

impl Verdict {
    fn is_whole(&self) -> bool {
        matches!(self, Verdict::Intact { .. } | Verdict::Repaired)
    }
}

#[derive(Clone, Copy)]
enum Object {
    /// The number of a checkpoint's parts.
    Count(Checkpoint),
    Part(Checkpoint, u32),
    Segment(Segment),
    /// A block, the index of its drop, and whether a confirmed span vouches for it.
    Block(BlockKey, LogIndex, bool),
}

impl Object {
    /// Finds damage that a bucket's checksum misses, as when another program has replaced the object.
    fn is_whole(self, data: &Bytes) -> bool {
        let label = farshore_codec::backup_label(data);
        match self {
            Object::Count(_) => parts(data).is_some(),
            Object::Part(checkpoint, 0) if label.is_none() => {
                farshore_meta::read_dump_header(&mut &data[..]).is_ok_and(|header| header.index.0 == checkpoint.index)
            }
            Object::Part(..) => !data.is_empty(),
            Object::Segment(Segment { first, last, .. }) => match label {
                Some(label) => mark_in(label).is_none_or(|mark| mark.index.0 == last),
                None => Entries::decode(data.clone()).is_some_and(|Entries { after: (index, _), canonical }| {
                    (index.0 + 1, index.0 + canonical.len() as u64) == (first, last)
                }),
            },
            Object::Block(block, ..) => farshore_codec::is_whole(&block, data.len() as u64, data),
        }
    }
}

fn parts(data: &[u8]) -> Option<u32> {
    std::str::from_utf8(data).ok()?.parse().ok()
}

pub struct Verifier<'a> {
    confirmer: &'a Confirmer<'a>,
    root: &'a str,
    spec: ScrubSpec,
    /// When the rate allows the next read.
    next_read: Mutex<Instant>,
    /// Opened for the first repair.
    sources: OnceCell<Vec<Source>>,
    /// Those of the sources, listed for the first repair of the log.
    catalogues: OnceCell<Vec<Option<Catalogue>>>,
}

impl<'a> Verifier<'a> {
    pub fn new(confirmer: &'a Confirmer<'a>, root: &'a str, spec: ScrubSpec) -> Verifier<'a> {
        Verifier {
            confirmer,
            root,
            spec,
            next_read: Mutex::new(Instant::now()),
            sources: OnceCell::new(),
            catalogues: OnceCell::new(),
        }
    }

    /// Verifies all objects of an item, and sets or removes its mark of damage.
    pub async fn item(&self, item: Item, is_marked: bool) -> Result<Vec<Verdict>, Failure> {
        let mut verdicts = vec![];
        match item {
            Item::Segment(segment) => match self.verify(Object::Segment(segment)).await?.0 {
                Verdict::Unrepaired(_) if self.cover(segment).await? => {
                    self.confirmer.bucket.delete(&segment.name(self.root)).await?;
                    verdicts.push(Verdict::Repaired);
                }
                verdict => verdicts.push(verdict),
            },
            Item::Checkpoint(checkpoint) => {
                let (verdict, count) = self.verify(Object::Count(checkpoint)).await?;
                verdicts.push(verdict);
                for part in 0..parts(&count).unwrap_or(0) {
                    verdicts.push(self.verify(Object::Part(checkpoint, part)).await?.0);
                }
            }
        }
        let (bucket, mark) = (self.confirmer.bucket, item.damage_mark(self.root));
        if verdicts.iter().any(|verdict| matches!(verdict, Verdict::Unrepaired(_))) {
            bucket.put_replace(&mark, "format-1".into()).await?;
        } else if is_marked && verdicts.iter().all(Verdict::is_whole) {
            bucket.delete(&mark).await?;
        }
        Ok(verdicts)
    }

    /// Copies segments from another bucket that have the entries of this one under other names. Returns whether a bucket had them all.
    pub async fn cover(&self, wanted: Segment) -> Result<bool, Failure> {
        let sources = self.sources.get_or_try_init(|| self.confirmer.sources()).await?;
        let list = || join_all(Vec::from_iter(sources.iter().map(|source| source.catalogue(self.root))));
        'sources: for (source, catalogue) in sources.iter().zip(self.catalogues.get_or_init(list).await) {
            let Some(segments) = catalogue.as_ref().and_then(|catalogue| catalogue.covering(wanted)) else { continue };
            for segment in segments {
                let name = segment.name(self.root);
                let data = source.read(&name).await.filter(|data| segment != wanted && Object::Segment(segment).is_whole(data));
                let Some(data) = data else { continue 'sources };
                self.confirmer.bucket.put_replace(&name, data).await?;
            }
            return Ok(true);
        }
        Ok(false)
    }

    pub async fn block(&self, block: BlockKey, dropped: LogIndex, spans: &Spans) -> Result<Verdict, Failure> {
        let mut own = spans.stored.iter().filter(|span| span.failovers == self.confirmer.failovers);
        let is_confirmed = own.any(|span| span.first < dropped.0 && dropped.0 <= span.last);
        Ok(self.verify(Object::Block(block, dropped, is_confirmed)).await?.0)
    }

    fn name(&self, object: Object) -> String {
        match object {
            Object::Count(checkpoint) => checkpoint.name(self.root, None),
            Object::Part(checkpoint, part) => checkpoint.name(self.root, Some(part)),
            Object::Segment(segment) => segment.name(self.root),
            Object::Block(block, ..) => self.confirmer.object(block),
        }
    }

    /// Returns the verdict, and the object's bytes if it is whole now. An error says nothing about the object.
    async fn verify(&self, object: Object) -> Result<(Verdict, Bytes), Failure> {
        let (bucket, name) = (self.confirmer.bucket, self.name(object));
        let error = match self.read(&name).await? {
            Ok(data) if object.is_whole(&data) => return Ok((Verdict::Intact { bytes: data.len() as u64 }, data)),
            Ok(_) => BucketError::Damaged {
                bucket: bucket.url().to_owned(),
                object: name.clone(),
                detail: "it has other content".into(),
            },
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => error,
        };
        if matches!(error, BucketError::NotFound { .. }) && !self.is_needed(object).await? {
            return Ok((Verdict::Unneeded, Bytes::new()));
        }
        // A disk that is not mounted lacks every object, and expired credentials read none.
        self.confirmer.check_identity().await?;
        if !matches!(error, BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) {
            return Ok((Verdict::Unreadable(error.to_string()), Bytes::new()));
        }
        tracing::warn!(region = self.confirmer.region.name, "the scrub has found damage in the backup: {error}");
        for source in self.sources.get_or_try_init(|| self.confirmer.sources()).await? {
            if let Some(data) = source.read(&name).await.filter(|data| object.is_whole(data)) {
                bucket.put_replace(&name, data.clone()).await?;
                return Ok((Verdict::Repaired, data));
            }
        }
        Ok((Verdict::Unrepaired(error.to_string()), Bytes::new()))
    }

    /// Whether a listed moment needs an object that is not there. A moment is listed only while its log and its checkpoint's count are.
    async fn is_needed(&self, object: Object) -> Result<bool, Failure> {
        Ok(match object {
            Object::Count(_) | Object::Segment(_) => false,
            Object::Part(checkpoint, _) => match self.confirmer.bucket.head(&checkpoint.name(self.root, None)).await {
                Err(BucketError::NotFound { .. }) => false,
                found => found.map(|_| true)?,
            },
            Object::Block(_, dropped, is_confirmed) => {
                is_confirmed && self.confirmer.node.drops_known_after()?.is_some_and(|kept_after| dropped > kept_after)
            }
        })
    }

    /// Reads an object when the rate allows it. The outer error is the node's.
    async fn read(&self, name: &str) -> Result<Result<Bytes, BucketError>, Failure> {
        let next_read = || Some(*self.next_read.locked()).filter(|next| *next > Instant::now() && self.rate().is_some());
        while let Some(next) = next_read() {
            sleep_until(next.min(Instant::now() + POLL_EVERY)).await;
        }
        let (began, read) = (Instant::now(), self.confirmer.bucket.get(name).await.map(|(data, _)| data));
        if let Some(rate) = self.rate() {
            let zones = self.confirmer.node.state.header()?.zones.map_or(1, |zones| zones.count.max(1));
            let cost = read.as_ref().map_or(0, Bytes::len).max(ScrubSpec::COST_MIN as usize) * usize::from(zones);
            let mut next = self.next_read.locked();
            *next = began.max(*next) + Duration::from_secs_f64(cost as f64 / rate.max(1) as f64);
        }
        Ok(read)
    }

    /// The bytes that all zones together may read in a second.
    fn rate(&self) -> Option<u64> {
        let hurry = self.confirmer.node.backup_hurry(&self.confirmer.region.name);
        hurry.map_or(Some(self.spec.bytes_per_second), |hurry| hurry.bytes_per_second)
    }
}
