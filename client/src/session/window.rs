//! The operations without an answer, by sequence. Pure.
//!
//! Invariants (law 10): sequences are dense from 1 in the order in which operations were taken; everything up to `acknowledged`
//! is answered; never more than [`WINDOW_MAX`] sequences lie above it. The replicated state keeps replies for the same number of
//! sequences.
//!
//! When the session ends, the window knows of some operations that the cluster has certainly not applied: those that were never
//! sent, and those that arrived after the end. The cluster applies sequences in order, so it has applied no sequence after an
//! unapplied one.

use farshore_types::{AnyOp, ErrorKind};
use std::collections::BTreeMap;

/// Sequences that may lie above the acknowledged one; beyond it operations wait in their queue.
pub(super) const WINDOW_MAX: u64 = 1024;

#[derive(Debug)]
struct Unanswered<W> {
    op: AnyOp,
    waiter: W,
    /// How often the operation was sent.
    sent: u32,
}

/// An operation whose session ended before its answer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Abandoned<W> {
    pub op: AnyOp,
    pub waiter: W,
    /// Whether the cluster has certainly not applied it.
    pub unapplied: bool,
}

/// Operations without an answer, each with its waiting caller.
#[derive(Debug)]
pub(super) struct Window<W> {
    next: u64,
    unanswered: BTreeMap<u64, Unanswered<W>>,
    /// The cluster has certainly not applied this sequence, nor any later one.
    unapplied: Option<u64>,
    /// The sequence that the cluster has last answered with `Busy`, until another answer to it comes.
    put_off: Option<u64>,
}

impl<W> Window<W> {
    pub fn new() -> Window<W> {
        Window::after(0)
    }

    /// The window of a session whose sequences up to `last` are all answered.
    pub fn after(last: u64) -> Window<W> {
        Window { next: last + 1, unanswered: BTreeMap::new(), unapplied: None, put_off: None }
    }

    /// All sequences up to this one (inclusive) are answered.
    pub fn acknowledged(&self) -> u64 {
        self.unanswered.keys().next().map_or(self.next - 1, |lowest| lowest - 1)
    }

    /// How many operations may be taken now.
    pub fn free_slots(&self) -> usize {
        (WINDOW_MAX - (self.next - 1 - self.acknowledged())) as usize
    }

    /// Adds an operation and returns its sequence. The window must have a free slot.
    pub fn take(&mut self, op: AnyOp, waiter: W) -> u64 {
        assert!(self.free_slots() > 0, "the caller looks at the room first");
        let sequence = self.next;
        self.next += 1;
        self.unanswered.insert(sequence, Unanswered { op, waiter, sent: 0 });
        sequence
    }

    /// Returns an unanswered operation, which the caller is about to send.
    pub fn send(&mut self, sequence: u64) -> Option<(&AnyOp, &W)> {
        let Unanswered { op, waiter, sent } = self.unanswered.get_mut(&sequence)?;
        *sent += 1;
        Some((&*op, &*waiter))
    }

    /// An unanswered operation and its caller, which may be replaced if the cluster has certainly not applied the sequence.
    pub fn get_mut(&mut self, sequence: u64) -> Option<(&mut AnyOp, &mut W)> {
        self.unanswered.get_mut(&sequence).map(|Unanswered { op, waiter, .. }| (op, waiter))
    }

    /// Records that the operation was not sent after all.
    pub fn unsent(&mut self, sequence: u64) {
        if let Some(unanswered) = self.unanswered.get_mut(&sequence) {
            unanswered.sent -= 1;
        }
    }

    /// Records that the cluster did not apply this operation when it arrived, because the session had ended. If it was sent
    /// before, it may have been applied then.
    pub fn came_late(&mut self, sequence: u64) {
        if self.unanswered.get(&sequence).is_some_and(|unanswered| unanswered.sent == 1) {
            self.unapplied.get_or_insert(sequence);
        }
    }

    /// Takes note of a reply, and returns whether it only reports the gap behind an operation that was put off. That one has caused a
    /// resend already, and a second would bring applied operations into the audit log twice.
    pub fn is_known_gap(&mut self, sequence: u64, error: Option<ErrorKind>) -> bool {
        self.put_off.take_if(|put_off| *put_off >= sequence);
        if error == Some(ErrorKind::Busy) && self.unanswered.contains_key(&sequence) {
            self.put_off = Some(sequence);
        }
        error == Some(ErrorKind::SequenceGap) && self.put_off.is_some()
    }

    /// The sequence that was taken last; 0 before the first.
    pub fn last(&self) -> u64 {
        self.next - 1
    }

    /// Removes an answered operation. Returns `None` if it was answered before.
    pub fn answer(&mut self, sequence: u64) -> Option<W> {
        self.unanswered.remove(&sequence).map(|unanswered| unanswered.waiter)
    }

    /// The sequences to resend after a new connection or a gap, lowest first.
    pub fn unanswered(&self) -> Vec<u64> {
        self.unanswered.keys().copied().collect()
    }

    /// Ends the session. Returns the operations without an answer, lowest sequence first. The next session starts from 1.
    pub fn abandon(&mut self) -> Vec<Abandoned<W>> {
        (self.next, self.put_off) = (1, None);
        let from = self.unapplied.take().unwrap_or(u64::MAX);
        let abandoned = |(sequence, Unanswered { op, waiter, sent })| {
            let unapplied = sent == 0 || sequence >= from;
            Abandoned { op, waiter, unapplied }
        };
        std::mem::take(&mut self.unanswered).into_iter().map(abandoned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Ino, Op};

    fn op(n: u64) -> AnyOp {
        Op::Truncate { ino: Ino(n), size: 0 }.into()
    }

    #[test]
    fn law_10_sequences_are_dense_and_acknowledged_only_below_the_lowest_open_one() {
        let mut window = Window::new();
        assert_eq!((window.acknowledged(), window.free_slots()), (0, 1024));
        assert_eq!((1..=3).map(|n| window.take(op(n), n)).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(window.answer(2), Some(2));
        assert_eq!(window.acknowledged(), 0, "1 is open still");
        assert_eq!(window.unanswered(), [1, 3]);
        assert_eq!(window.answer(1), Some(1));
        assert_eq!(window.acknowledged(), 2);
        assert_eq!(window.answer(1), None, "an answer counts once");
        assert_eq!(window.send(3), Some((&op(3), &3)));
        assert_eq!(window.last(), 3);
        assert_eq!(window.abandon(), [Abandoned { op: op(3), waiter: 3, unapplied: false }]);
        assert_eq!(window.take(op(9), 9), 1, "a new session counts from 1");
    }

    #[test]
    fn law_10_what_the_cluster_has_certainly_not_applied_is_known_at_the_sessions_end() {
        // The sequences 1 to 4 are sent so often each, and then the cluster answers that `late` came after the session's end.
        let unapplied = |sent: [u32; 4], late: Option<u64>| {
            let mut window = Window::new();
            for (n, times) in (1..).zip(sent) {
                window.take(op(n), n);
                for _ in 0..times {
                    window.send(n);
                }
            }
            late.into_iter().for_each(|sequence| window.came_late(sequence));
            window.abandon().into_iter().filter(|of| of.unapplied).map(|of| of.waiter).collect::<Vec<_>>()
        };
        assert_eq!(unapplied([1, 1, 1, 0], None), [4], "never sent");
        assert_eq!(unapplied([1, 1, 1, 0], Some(2)), [2, 3, 4], "and what is behind a late one");
        assert_eq!(unapplied([2, 2, 1, 0], Some(2)), [4], "it may have been applied at the first time");
        let mut window = Window::new();
        window.take(op(1), ());
        window.send(1);
        window.unsent(1);
        assert!(window.abandon()[0].unapplied, "its frame did not leave");
    }

    #[test]
    fn law_10_a_gap_needs_a_resend_of_its_own_unless_an_earlier_operation_is_put_off() {
        let (mut window, busy, gap) = (Window::new(), Some(ErrorKind::Busy), Some(ErrorKind::SequenceGap));
        assert_eq!([1, 2, 3].map(|n| window.take(op(n), ())), [1, 2, 3]);
        let replies = [(3, gap), (1, busy), (2, gap), (3, gap), (1, None), (3, gap)];
        assert_eq!(
            replies.map(|(sequence, error)| window.is_known_gap(sequence, error)),
            [false, false, true, true, false, false]
        );
    }

    #[test]
    fn law_27_an_open_sequence_bounds_all_behind_it() {
        let mut window = Window::new();
        for n in 0..WINDOW_MAX {
            window.take(op(n), ());
        }
        assert_eq!(window.free_slots(), 0);
        for n in 2..=WINDOW_MAX {
            window.answer(n);
        }
        assert_eq!(window.free_slots(), 0, "replies above an open sequence are kept by the cluster still");
        window.answer(1);
        assert_eq!(window.free_slots(), WINDOW_MAX as usize);
    }
}
