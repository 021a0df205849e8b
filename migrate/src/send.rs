//! Sends a plan's records to the primary. The cluster counts them, so a run begins where the last one, or a failover, has left the volume.

use crate::blocks::Table;
use crate::error::{Result, blocking, of_work};
use crate::input::Head;
use crate::node::Node;
use crate::plan::{NODES, Plan};
use crate::primary::Primary;
use crate::spool::{Reader, append};
use farshore_control::Error;
use farshore_control::progress::{Task, Unit};
use farshore_types::SliceId;
use farshore_types::load::{MAX_STEP_BYTES, MAX_STEP_RECORDS, Record};
use farshore_wire::admin::AdminCall;
use farshore_wire::base64::Base64;
use std::path::Path;
use tokio::sync::mpsc;

/// A step ends with the record that brings it to so many bytes, or to so much work. No record is as long as the rest of the limit.
const STEP_BYTES: usize = MAX_STEP_BYTES / 4;
const STEP_WORK: usize = MAX_STEP_RECORDS;
/// The work of a quota and of an inode in the trash, for which apply reads more. A block counts 1 in the ledgers, as a record does.
const QUOTA_WORK: usize = 256;
const REMOVED_WORK: usize = 4;
/// Steps that are made while one is being sent.
const STEPS_AHEAD: usize = 2;

/// The encoded records of one step.
#[derive(Default)]
pub(crate) struct Step {
    pub count: u64,
    work: usize,
    bytes: Vec<u8>,
}

impl Step {
    /// Returns whether the step is full.
    fn add(&mut self, record: &Record) -> bool {
        append(record, &mut self.bytes);
        self.count += 1;
        self.work += match record {
            Record::Quota { .. } => QUOTA_WORK,
            Record::Removed { .. } => REMOVED_WORK,
            Record::Extent { view, .. } => view.slice.checksums.len().max(1),
            _ => 1,
        };
        self.bytes.len() >= STEP_BYTES || self.work >= STEP_WORK
    }

    pub fn into_list(self) -> Vec<u8> {
        let mut list = Vec::with_capacity(self.bytes.len() + 8);
        append(&self.count, &mut list);
        list.extend_from_slice(&self.bytes);
        list
    }
}

/// Passes the records from the position `from` on to `take`, until that returns false. `table` has the checksums of JuiceFS's slices.
pub(crate) fn make_steps(
    plan: &Plan,
    (work, table): (&Path, &Path),
    from: u64,
    mut take: impl FnMut(Step) -> bool,
) -> std::io::Result<()> {
    let mut table = matches!(plan.head, Head::JuiceFs(_)).then(|| Table::open(table)).transpose()?;
    let (mut step, mut position) = (Step::default(), 0);
    let mut add = |record: Record| {
        position += 1;
        position <= from || !step.add(&record) || take(std::mem::take(&mut step))
    };
    let [directories, files] = NODES.map(|name| Reader::<Node>::open(&work.join(name)));
    for node in directories?.chain(files?) {
        let mut node = node?;
        for (_, view) in node.extents.iter_mut().filter(|(_, view)| view.slice.id != SliceId::HOLE) {
            let Some(found) = table.as_mut().map(|table| table.get(view.slice.id)).transpose()? else { break };
            view.slice.checksums.clone_from(&found.checksums);
            if view.slice.id.is_foreign_encoded() {
                view.stored_lengths.clone_from(&found.stored_lengths);
            }
        }
        if !node.into_records().all(&mut add) {
            return Ok(());
        }
    }
    if plan.quotas.iter().all(|&(target, limits)| add(Record::Quota { target, limits })) && step.count > 0 {
        take(step);
    }
    Ok(())
}

/// Sends the records from `position` on, until the volume has them all.
pub(crate) async fn send(primary: &mut Primary, plan: &Plan, (work, table): (&Path, &Path), mut position: u64) -> Result<()> {
    let task = primary.deployment.context.task("loading the metadata", Unit::Steps, Some(plan.records));
    while position < plan.records {
        let (sender, steps) = mpsc::channel(STEPS_AHEAD);
        let (own, work, table) = (plan.clone(), work.to_owned(), table.to_owned());
        let made = blocking(move || {
            make_steps(&own, (&work, &table), position, |step| sender.blocking_send(step).is_ok()).map_err(of_work)
        });
        let (made, reached) = tokio::join!(made, send_steps(primary, plan, steps, position, &task));
        position = made.and(reached)?.ok_or_else(|| of_work(std::io::Error::other("its records end too early")))?;
    }
    Ok(())
}

/// Returns the volume's position once that is the end, or another than expected. `None` if the steps end before.
async fn send_steps(
    primary: &mut Primary,
    plan: &Plan,
    mut steps: mpsc::Receiver<Step>,
    mut position: u64,
    task: &Task,
) -> Result<Option<u64>> {
    while let Some(step) = steps.recv().await {
        let expected = position + step.count;
        let state = primary.load(&AdminCall::LoadAdd { id: plan.id, position, records: Base64(step.into_list()) }).await?;
        let undone = || Error::unavailable("a failover has undone the beginning of the load", "repeat the command");
        position = state.filter(|state| state.plan.id == plan.id).ok_or_else(undone)?.position;
        task.set_position(position);
        if position != expected || position == plan.records {
            return Ok(Some(position));
        }
    }
    Ok(None)
}
