//! Answers the calls of `farshore load` and `farshore dump`.
//!
//! A dump reads one snapshot of the state on a thread of its own, and writes it to a file without a name beside the checkpoints. So a slow
//! caller keeps no transaction open (law 27), and can go on after a break while this node leads.

use super::{Admin, Failure, accepted};
use crate::consensus::raft::types::Response;
use crate::host::SharedHost;
use farshore_meta::kv::{KvRead, Store};
use farshore_meta::{DumpError, Earlier};
use farshore_types::load::LoadStep;
use farshore_types::zone::Cut;
use farshore_types::{Control, ErrorKind, Locked, SharedBody, Uuid};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::base64::Base64;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

/// Most dumps that a node keeps. A further one replaces the one whose caller has been silent for longest, once that is written.
const DUMPS_MAX: usize = 2;
/// A dump is deleted when nobody has asked for it for so long.
const KEPT_FOR: Duration = Duration::from_secs(600);
/// Most bytes of one answer.
const PAGE_BYTES: u64 = 2 << 20;

struct Dump {
    file: File,
    /// Set when the thread has ended.
    outcome: OnceLock<Result<Export, String>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Export {
    Written,
    /// The zone cannot show its state at the cut.
    NoSuchCut,
}

/// Some bytes of a dump, unless it is unknown, and its length once it is written.
#[derive(Default)]
struct Page {
    bytes: Option<Base64>,
    length: Option<u64>,
}

/// The dumps of this node, each with the boot time at which it was last asked for.
#[derive(Default)]
pub(crate) struct Dumps(BTreeMap<Uuid, (Arc<Dump>, u64)>);

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::Message(format!("the leader cannot write the dump beside its checkpoints: {error}"))
}

impl Admin<'_> {
    pub(super) fn load_state(&self) -> Result<AdminAnswer, Failure> {
        Ok(AdminAnswer::Load { state: self.state.read(farshore_meta::load_state)? })
    }

    /// Answers how far the load is afterwards. A step that is repeated, or that a failover has put out of order, changes nothing.
    pub(super) async fn load(&self, step: LoadStep) -> Result<AdminAnswer, Failure> {
        let response = self.shared_log.propose(SharedBody::Control(Control::Load(step))).await?;
        let refusal = if let Response::Shared { outcomes, .. } = &response {
            outcomes.first().cloned().and_then(Result::err)
        } else {
            None
        };
        match refusal {
            Some(ErrorKind::Changed) => {}
            Some(ErrorKind::NotEmpty) => return Err(Failure::Message("the volume has been used, or is mounted".to_owned())),
            _ => drop(accepted(response)?),
        }
        self.load_state()
    }

    pub(super) fn dump(&self, run: Uuid, offset: u64) -> Result<AdminAnswer, Failure> {
        self.dump_page(run, None, offset).map(|Page { bytes, length }| AdminAnswer::Dump { bytes, length })
    }

    pub(super) fn dump_at(&self, run: Uuid, cut: Cut, offset: u64) -> Result<AdminAnswer, Failure> {
        self.dump_page(run, Some(cut), offset).map(|Page { bytes, length }| AdminAnswer::DumpAt { bytes, length })
    }

    /// Returns the bytes of the dump `run` from `offset` on, as far as they are written. Offset 0 begins it. The call for its end deletes it.
    fn dump_page(&self, run: Uuid, cut: Option<Cut>, offset: u64) -> Result<Page, Failure> {
        let known = self.operators.dumps.locked().0.get_mut(&run).map(|(dump, asked)| {
            *asked = self.host.boot_us();
            dump.clone()
        });
        let dump = match known {
            Some(dump) => dump,
            None if offset == 0 => self.begin_dump(run, cut)?,
            None => return Ok(Page::default()),
        };
        let outcome = dump.outcome.get().cloned();
        let written = dump.file.metadata().map_err(failed)?.len();
        if outcome.as_ref().is_some_and(|outcome| outcome.is_err() || offset >= written) {
            self.operators.dumps.locked().0.remove(&run);
        }
        if outcome == Some(Ok(Export::NoSuchCut)) {
            return Ok(Page::default());
        }
        let length = outcome.transpose().map_err(failed)?.map(|_| written);
        let mut bytes = vec![0; written.saturating_sub(offset).min(PAGE_BYTES) as usize];
        dump.file.read_exact_at(&mut bytes, offset).map_err(failed)?;
        Ok(Page { bytes: Some(Base64(bytes)), length })
    }

    fn begin_dump(&self, run: Uuid, cut: Option<Cut>) -> Result<Arc<Dump>, Failure> {
        self.volume()?;
        if cut.is_none() && self.state.header()?.zones.is_some() {
            return Err(Failure::Message(
                "the volume has several zones; dump it with a program of the nodes' release".to_owned(),
            ));
        }
        if self.state.read(farshore_meta::is_loading)? {
            return Err(Failure::Message(crate::serve::ingress::STILL_LOADING.to_owned()));
        }
        let mut dumps = self.operators.dumps.locked();
        if dumps.0.len() == DUMPS_MAX {
            let written = dumps.0.iter().filter(|(_, (dump, _))| dump.outcome.get().is_some());
            let oldest = written.min_by_key(|(_, (_, asked))| *asked).map(|(run, _)| *run);
            dumps.0.remove(&oldest.ok_or_else(|| Failure::NotYet("the leader is writing other dumps".to_owned()))?);
        }
        let dump = Arc::new(Dump { file: self.unnamed_file(run).map_err(failed)?, outcome: OnceLock::new() });
        dumps.0.insert(run, (dump.clone(), self.host.boot_us()));
        drop(dumps);
        let (state, written) = (self.state.clone(), dump.clone());
        self.host.run(Box::new(move || {
            let kv = state.store().read_through().map_err(Into::into);
            let outcome = kv.and_then(|kv| export(&*kv, cut, &written.file));
            if let Err(farshore_meta::DumpError::Storage(error)) = &outcome {
                // The caller gets the cause below.
                let _ = state.or_stop(Err::<(), _>(error));
            }
            written.outcome.get_or_init(|| outcome.map_err(|error| error.to_string()));
        }));
        self.host.spawn(expire(self.host.clone(), Arc::downgrade(&self.operators.dumps), run));
        Ok(dump)
    }

    fn unnamed_file(&self, run: Uuid) -> io::Result<File> {
        let directory = self.checkpoints.directory().ok_or_else(|| io::Error::other("this node has no disk"))?;
        let path = directory.join(format!("{run}.dump"));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        std::fs::remove_file(&path).map(|()| file)
    }
}

/// Writes the present state, or the zone's state at a cut (law 42).
fn export(kv: &dyn KvRead, cut: Option<Cut>, file: &File) -> Result<Export, DumpError> {
    let write = |kv: &dyn KvRead| farshore_meta::export(kv, &mut BufWriter::new(file)).map(|()| Export::Written);
    let Some(cut) = cut else { return write(kv) };
    let Some(index) = crate::zones::index_at(kv, cut)? else { return Ok(Export::NoSuchCut) };
    let Some(earlier) = Earlier::at(kv, index)? else { return Ok(Export::NoSuchCut) };
    // A failover may have lost the cut, and a new zone has no volume at its first one.
    let header = farshore_meta::header(&earlier)?;
    let is_at_cut = header.lineage.rank().failovers == cut.rank.failovers && header.is_at_boundary() && header.zone_count() > 0;
    if is_at_cut { write(&earlier) } else { Ok(Export::NoSuchCut) }
}

/// Deletes a dump whose caller has left.
async fn expire(host: SharedHost, dumps: Weak<Mutex<Dumps>>, run: Uuid) {
    loop {
        host.sleep(KEPT_FOR / 10).await;
        let Some(dumps) = dumps.upgrade() else { return };
        let mut dumps = dumps.locked();
        if dumps.0.get(&run).is_none_or(|(_, asked)| host.boot_us().saturating_sub(*asked) > KEPT_FOR.as_micros() as u64) {
            dumps.0.remove(&run);
            return;
        }
    }
}
