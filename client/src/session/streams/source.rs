//! Chooses the stream that answers queries, as the region falls behind and catches up.
//!
//! | source | the client | until |
//! |---|---|---|
//! | region | reads there | a query or a change has waited [`REGION_PATIENCE`] for the region |
//! | region, given up | connects to the primary again, and reads in the region what it still may | the primary's welcome |
//! | primary | reads there, and watches the region | the region has been up to date for [`RETURN_AFTER`] |
//!
//! With [`Consistency::Region`] the client also returns as soon as the region has all that the client has seen and changed.

use super::{
    Consistency, Fault, PRIMARY_PATIENCE, QueryClass, REGION_AGE_MAX, REGION_PATIENCE, RETURN_AFTER, Route, Source, Streams,
    has_passed,
};
use farshore_types::LogIndex;
use std::time::Duration;

impl<T> Streams<T> {
    pub fn source(&self) -> Source {
        self.source
    }

    /// Whether the client reads at the primary, because its region's cluster is late or does not answer.
    pub fn is_detoured(&self) -> bool {
        self.source == Source::Primary && self.has_two()
    }

    /// Where a query goes now; `None` if it must wait.
    pub fn route(&self, class: QueryClass, now_us: u64) -> Option<Route> {
        if self.source == Source::Primary || matches!(class, QueryClass::Primary | QueryClass::Referred) {
            return Some(Route::PRIMARY);
        }
        let is_primary_away = self.left_us.is_some_and(|left_us| has_passed(PRIMARY_PATIENCE, left_us, now_us));
        let reads_on = class == QueryClass::OpenFile && is_primary_away && self.hears_region(now_us);
        (self.region_serves(now_us) || reads_on)
            .then(|| Route { source: Source::Region, is_fresh: self.question(class).is_fresh })
    }

    /// Whether the region answers all queries. Caches may show what it has answered for just as long.
    pub fn region_serves(&self, now_us: u64) -> bool {
        self.hears_region(now_us) && (self.consistency == Consistency::Region || self.is_level(now_us))
    }

    /// Whether the region has reported lately, and has all that the client has seen.
    pub fn hears_region(&self, now_us: u64) -> bool {
        self.position(now_us).is_some_and(|(silence, _)| silence <= REGION_AGE_MAX) && self.region_has(self.seen)
    }

    /// Lets time pass. A wait counts from the first tick that finds it, so a client that was suspended does not blame its region.
    pub fn tick(&mut self, now_us: u64) {
        match self.source {
            Source::Region => self.watch_source(now_us),
            Source::Primary => self.watch_region(now_us),
        }
    }

    fn watch_source(&mut self, now_us: u64) {
        // The region is not to blame while the client waits for the primary to check its history.
        let awaits_primary = self.history != Some(self.newest);
        self.late_us = if awaits_primary || self.region_serves(now_us) { None } else { self.late_us.or(Some(now_us)) };
        let waiting = self.held.iter().find(|held| !self.region_has(held.index)).map(|held| held.since_us);
        if [self.late_us, waiting].into_iter().flatten().any(|since_us| has_passed(REGION_PATIENCE, since_us, now_us)) {
            self.left_us.get_or_insert(now_us);
        }
    }

    fn watch_region(&mut self, now_us: u64) {
        self.level_us = if self.is_level(now_us) { self.level_us.or(Some(now_us)) } else { None };
        let is_steady = self.level_us.is_some_and(|since_us| !self.was_late || has_passed(RETURN_AFTER, since_us, now_us));
        // The primary answers the changes again that were held in vain. They must not be held a second time.
        let has_changes = self.writing.is_none() || self.region_has(self.changed);
        let has_all = self.hears_region(now_us) && has_changes;
        let is_planted = self.has_fault(Fault::SeenForgotten) && self.position(now_us).is_some();
        let is_back = is_steady || (self.consistency == Consistency::Region && (has_all || is_planted));
        if is_back && self.has_two() && !self.is_denied {
            (self.source, self.level_us, self.was_late) = (Source::Region, None, false);
            self.restart_reading();
            if is_planted {
                self.seen = LogIndex(0);
            }
        }
    }

    /// The source that the client wants to have.
    pub(super) fn wanted(&self) -> Source {
        if self.left_us.is_some() { Source::Primary } else { self.source }
    }

    pub(super) fn turn_to_primary(&mut self) {
        self.was_late = self.left_us.take().is_some() && self.has_two();
        (self.source, self.late_us, self.level_us) = (Source::Primary, None, None);
        if !self.has_two() {
            self.restart_reading();
        }
    }

    /// Whether the region's state is proven to be recent.
    fn is_level(&self, now_us: u64) -> bool {
        self.position(now_us).is_some_and(|(silence, age)| age.is_some_and(|age| age.saturating_add(silence) <= REGION_AGE_MAX))
    }

    /// The time since the region's last position, and the age that it has reported then.
    fn position(&self, now_us: u64) -> Option<(Duration, Option<Duration>)> {
        let (heard_us, age) = self.reading_in_history()?.position?;
        Some((Duration::from_micros(now_us.saturating_sub(heard_us)), age))
    }
}
