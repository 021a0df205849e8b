//! Adds the clients' journals to the view of the lag. No watermark covers their changes, because no cluster has them yet.
//!
//! The figures are shared state, so a mirror knows them after the primary's region is lost. Only the primary knows whom it hears.

use super::{Admin, Failure};
use farshore_meta::JournalRecord;
use farshore_wire::health::REPORT_EVERY;
use farshore_wire::journal::{JOURNALS_SHOWN, JournalState, JournalView};
use farshore_wire::view::LagView;
use std::path::Path;

/// A client without a connection is away after this silence. Most clients connect again sooner, also after an election.
const DISCONNECTED_US: u64 = 5_000_000;
/// A client whose connection is still open is away when its renewal is overdue.
const CONNECTED_US: u64 = REPORT_EVERY.as_micros() as u64 + DISCONNECTED_US;
/// Most bytes shown of each text that a client supplies.
const TEXT_BYTES: usize = 1024;
/// A journal's directory is `journals/VOLUME/ID` in the cache directory.
const JOURNAL_DEPTH: usize = 3;

/// What the primary knows of an owner.
#[derive(Clone, Copy)]
struct Contact {
    is_connected: bool,
    silent_us: u64,
}

fn state(record: &JournalRecord, contact: Option<Contact>) -> JournalState {
    let limit = |contact: Contact| if contact.is_connected { CONNECTED_US } else { DISCONNECTED_US };
    match contact {
        _ if !record.is_owner_open => JournalState::Ended,
        None => JournalState::Unknown,
        Some(contact) if contact.silent_us > limit(contact) => JournalState::Away,
        Some(_) if record.is_stalled => JournalState::Stalled,
        Some(_) => JournalState::Active,
    }
}

fn view(record: &JournalRecord, contact: Option<Contact>, wall_us: u64) -> JournalView {
    let shown = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES)].to_owned();
    let cache_dir = Path::new(&record.directory).ancestors().nth(JOURNAL_DEPTH).and_then(Path::to_str);
    JournalView {
        id: record.id.to_string(),
        session: record.owner.to_string(),
        host: shown(&record.host),
        mount: shown(&record.mount),
        cache_dir: shown(cache_dir.unwrap_or(&record.directory)),
        state: state(record, contact),
        changes: record.kept.changes,
        bytes: record.kept.bytes,
        oldest_seconds: record.kept.oldest.map(|oldest| wall_us.saturating_sub(oldest.0) as f64 / 1e6),
    }
}

impl Admin<'_> {
    pub(super) async fn lag(&self) -> Result<LagView, Failure> {
        let mut lag = self.figures.lag().await?;
        if let Some(own) = lag.regions.iter_mut().find(|line| line.region == self.config.region) {
            own.copy.clone_from(&self.ledgers.ownership().copy);
            if own.region != lag.primary {
                own.refusals = self.standing()?.refusals;
            }
        }
        let (records, tenure) = (self.state.read(farshore_meta::journals)?, self.state.tenure()?);
        let (now, wall_us) = (self.host.boot_us(), self.host.wall_us());
        // No client could be heard before this node led in its present role.
        let listens_since = self.observations.leads_since().filter(|(of, _)| *of == tenure).map_or(now, |(_, since)| since);
        let contact = |record: &JournalRecord| Contact {
            is_connected: self.registry.connection(record.owner).is_some(),
            silent_us: now.saturating_sub(self.registry.last_heard(record.owner).unwrap_or(0).max(listens_since)),
        };
        let mut journals: Vec<JournalView> =
            records.iter().map(|record| view(record, tenure.role.is_primary().then(|| contact(record)), wall_us)).collect();
        let age = |journal: &JournalView| journal.oldest_seconds.unwrap_or(0.0);
        journals.sort_by(|one, other| other.state.is_lost().cmp(&one.state.is_lost()).then(age(other).total_cmp(&age(one))));
        let more_journals = journals.len().saturating_sub(JOURNALS_SHOWN) as u64;
        journals.truncate(JOURNALS_SHOWN);
        let is_encoded =
            self.state.read(farshore_meta::settings)?.required_features.contains(farshore_types::Features::COMPRESSION);
        let has_imports = self.state.read(farshore_meta::has_imports)?;
        Ok(LagView { journals, more_journals, is_encoded, has_imports, quotas: self.state.read(super::quotas::fullest)?, ..lag })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{KeptBack, LogTime, SessionId, Uuid};

    fn record() -> JournalRecord {
        JournalRecord {
            id: Uuid([1; 16]),
            owner: SessionId([2; 16]),
            is_owner_open: true,
            host: "gpu-1".into(),
            mount: "/data".into(),
            directory: "/var/cache/journals/volume/id".into(),
            applied: 4,
            kept: KeptBack { changes: 3, bytes: 10, oldest: Some(LogTime(1_000_000)) },
            is_stalled: false,
        }
    }

    #[test]
    fn law_28_an_owner_is_active_only_while_the_primary_hears_it() {
        let heard = |is_connected, silent_us| Some(Contact { is_connected, silent_us });
        let (stalled, ended) =
            (JournalRecord { is_stalled: true, ..record() }, JournalRecord { is_owner_open: false, ..record() });
        for (record, contact, expected) in [
            (&record(), heard(true, CONNECTED_US), JournalState::Active),
            (&record(), heard(false, DISCONNECTED_US), JournalState::Active),
            (&record(), heard(true, CONNECTED_US + 1), JournalState::Away),
            (&record(), None, JournalState::Unknown),
            (&stalled, heard(true, 0), JournalState::Stalled),
            (&stalled, heard(false, DISCONNECTED_US + 1), JournalState::Away),
            (&ended, heard(true, 0), JournalState::Ended),
            (&ended, None, JournalState::Ended),
        ] {
            assert_eq!(state(record, contact), expected);
        }
    }

    #[test]
    fn a_view_has_the_cache_directory_and_the_age() {
        let shown = view(&record(), None, 3_500_000);
        assert_eq!((shown.cache_dir.as_str(), shown.oldest_seconds), ("/var/cache", Some(2.5)));
        assert_eq!(view(&JournalRecord { kept: KeptBack::default(), ..record() }, None, 1).oldest_seconds, None);
    }
}
