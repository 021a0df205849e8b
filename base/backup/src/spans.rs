//! The confirmed spans of a backup: the indexes at which its bucket has every block of the volume. Like the catalogue, they consist of
//! the names of objects alone. A span is a fact, so two writers cannot spoil each other's.

use crate::listing::Listing;
use farshore_objects::{Bucket, BucketError};
use std::collections::BTreeSet;

/// The object that says that spans are recorded in this bucket. The release 5e5fe75 recorded none.
const FORMAT: &str = "format-1";
/// Most spans in a bucket. At the bound the shortest one is forgotten, and its moments are not listed.
const SPANS_MAX: usize = 900;

/// The states from `first` to `last` of one history, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub failovers: u32,
    pub first: u64,
    pub last: u64,
}

impl Span {
    fn name(&self, volume: &str) -> String {
        format!("{}{:010}-{:020}-{:020}", prefix(volume), self.failovers, self.first, self.last)
    }

    fn parse(name: &str) -> Option<Span> {
        let [failovers, first, last] = name.split('-').collect::<Vec<_>>()[..] else { return None };
        let span = Span { failovers: failovers.parse().ok()?, first: first.parse().ok()?, last: last.parse().ok()? };
        (span.first <= span.last).then_some(span)
    }
}

fn prefix(volume: &str) -> String {
    format!("{volume}/backup/confirmed/")
}

/// Joins the spans that touch, and cuts off the indexes below `from`. The result is in order.
pub fn joined(spans: impl IntoIterator<Item = Span>, from: u64) -> Vec<Span> {
    let cut = spans.into_iter().filter(|span| span.last >= from).map(|span| Span { first: span.first.max(from), ..span });
    let mut joined = Vec::<Span>::new();
    for span in cut.collect::<BTreeSet<_>>() {
        match joined.last_mut() {
            Some(last) if last.failovers == span.failovers && span.first.saturating_sub(1) <= last.last => {
                last.last = last.last.max(span.last);
            }
            _ => joined.push(span),
        }
    }
    while joined.len() > SPANS_MAX {
        let shortest = (0..joined.len() - 1).min_by_key(|at| joined[*at].last - joined[*at].first).unwrap_or_default();
        joined.remove(shortest);
    }
    joined
}

/// The spans as a bucket has them. They may overlap.
#[derive(Debug, Default)]
pub struct Spans {
    pub stored: Vec<Span>,
    /// Whether the backup was written by a release that records spans.
    pub are_recorded: bool,
}

impl Spans {
    pub async fn of(bucket: &dyn Bucket, volume: &str) -> Result<Spans, BucketError> {
        let (prefix, mut spans) = (prefix(volume), Spans::default());
        let mut listing = Listing::of(bucket, &prefix);
        while let Some(object) = listing.next().await? {
            spans.are_recorded = true;
            spans.stored.extend(object.name.strip_prefix(&prefix).and_then(Span::parse));
        }
        Ok(spans)
    }

    /// Says in the bucket that only confirmed moments count.
    pub async fn begin(bucket: &dyn Bucket, volume: &str) -> Result<(), BucketError> {
        bucket.put_replace(&(prefix(volume) + FORMAT), FORMAT.into()).await
    }

    /// Replaces these spans in the bucket. The new ones come first, so that an interruption loses none.
    pub async fn replace(&self, bucket: &dyn Bucket, volume: &str, wanted: &[Span]) -> Result<(), BucketError> {
        for span in wanted {
            if !self.stored.contains(span) {
                bucket.put_replace(&span.name(volume), FORMAT.into()).await?;
            }
        }
        for span in &self.stored {
            if !wanted.contains(span) {
                bucket.delete(&span.name(volume)).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans(names: &str) -> Vec<Span> {
        names.split_whitespace().map(|name| Span::parse(name).unwrap()).collect()
    }

    #[test]
    fn spans_of_one_history_join_where_no_index_lies_between_them() {
        let all = spans("0-21-30 0-1-4 0-5-20 0-8-9 0-32-40 1-41-50");
        assert_eq!(joined(all.clone(), 0), spans("0-1-30 0-32-40 1-41-50"));
        assert_eq!(joined(all, 35), spans("0-35-40 1-41-50"));
        let many = (0..=SPANS_MAX as u64).map(|at| Span { failovers: 0, first: 9 * at, last: 9 * at + u64::from(at != 7) });
        let kept = joined(many, 0);
        assert_eq!((kept.len(), kept[7].first), (SPANS_MAX, 72));
    }

    #[test]
    fn law_26_the_name_of_a_span_is_golden() {
        let name = Span { failovers: 1, first: 2, last: 3 }.name("v");
        assert_eq!(name, "v/backup/confirmed/0000000001-00000000000000000002-00000000000000000003");
        assert_eq!(["", FORMAT, "0-3-2", "0-1-2-3"].map(Span::parse), [None; 4]);
    }
}
