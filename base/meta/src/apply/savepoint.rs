//! What an entry has done so far besides writing rows, so that a refused operation can be taken back.
//!
//! The patterns here name every field of [`Apply`] and of [`Changes`]. So a new field does not compile until it is either taken back, or
//! passed over with a reason.

use super::Apply;
use crate::change::Changes;
use crate::header::Header;
use crate::row::Usage;
use farshore_types::{Ino, Lineage};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

pub(super) struct Savepoint {
    /// Without its lists of epochs, which no operation of a client changes.
    header: Header,
    usage: Usage,
    sub: u16,
    changed_chunks: BTreeMap<(Ino, u32), bool>,
    overwritten_chunks: BTreeSet<(Ino, u32)>,
    lengths: Lengths,
}

/// Of the lists of [`Changes`], which only grow.
struct Lengths {
    added: usize,
    dropped: usize,
    removed: usize,
    touched: usize,
    scopes: usize,
    unawaited: usize,
    made: usize,
    passages: usize,
    events: usize,
}

impl Apply<'_> {
    pub(super) fn savepoint(&self) -> Savepoint {
        let Changes { added, dropped, removed, touched, scopes, unawaited, made, passages, events, refusals: _, rewound: _ } =
            &self.changes;
        Savepoint {
            header: Header { lineage: Lineage::default(), slots: Vec::new(), ..self.header },
            usage: self.usage,
            sub: self.sub,
            changed_chunks: self.changed_chunks.clone(),
            overwritten_chunks: self.overwritten_chunks.clone(),
            lengths: Lengths {
                added: added.len(),
                dropped: dropped.len(),
                removed: removed.len(),
                touched: touched.len(),
                scopes: scopes.len(),
                unawaited: unawaited.len(),
                made: made.len(),
                passages: passages.len(),
                events: events.len(),
            },
        }
    }

    /// Takes back all but the rows.
    pub(super) fn roll_back(&mut self, saved: Savepoint) {
        let Apply {
            header,
            usage,
            sub,
            changed_chunks,
            overwritten_chunks,
            // A refusal is recorded after this.
            changes:
                Changes { added, dropped, removed, touched, scopes, unawaited, made, passages, events, refusals: _, rewound: _ },
            // The transaction remembers what its writes have replaced, and the meter counts from that.
            txn: _,
            meter: _,
            // These describe the entry and the request, and no operation of a client changes them.
            index: _,
            now: _,
            session: _,
            grant: _,
            volume: _,
            snapshot_rows: _,
            // A refused request is answered too, and its work was done.
            session_batches: _,
            budget: _,
            // No quota refuses the opening of a journal.
            has_journals: _,
        } = self;
        *header = Header { lineage: take(&mut header.lineage), slots: take(&mut header.slots), ..saved.header };
        Savepoint {
            header: _,
            usage: *usage,
            sub: *sub,
            changed_chunks: *changed_chunks,
            overwritten_chunks: *overwritten_chunks,
            lengths: _,
        } = saved;
        let lengths = saved.lengths;
        added.truncate(lengths.added);
        dropped.truncate(lengths.dropped);
        removed.truncate(lengths.removed);
        touched.truncate(lengths.touched);
        scopes.truncate(lengths.scopes);
        unawaited.truncate(lengths.unawaited);
        made.truncate(lengths.made);
        passages.truncate(lengths.passages);
        events.truncate(lengths.events);
    }
}
