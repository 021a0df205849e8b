//! Sends a plan's records to the primary. The cluster counts them, so a run begins where the last one, or a failover, has left the volume.

use crate::blocks::Table;
use crate::error::{Result, blocking, of_work};
use crate::input::Head;
use crate::node::Node;
use crate::plan::{NODES, Plan, SLICES};
use crate::primary::Primary;
use crate::renumber::Renumbering;
use crate::spool::Reader;
use farshore_control::Error;
use farshore_control::progress::{Task, Unit};
use farshore_disk::values::append;
use farshore_types::load::{LoadState, MAX_STEP_BYTES, MAX_STEP_RECORDS, Record};
use farshore_types::{SliceId, Uuid};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::base64::Base64;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A step ends with the record that brings it to so many bytes, or to so much work. No record is as long as the rest of the limit.
const STEP_BYTES: usize = MAX_STEP_BYTES / 4;
const STEP_WORK: usize = MAX_STEP_RECORDS;
/// The work of a quota and of an inode in the trash, for which apply reads more. A block counts 1 in the ledgers, as a record does.
const QUOTA_WORK: usize = 256;
const REMOVED_WORK: usize = 4;
/// Steps that are under way at once, so that the leader has the next one when it has applied one.
const STEPS_AT_ONCE: usize = 2;
/// Steps that are made meanwhile.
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

/// Passes the records from the position `from` on to `take`, until that returns false. `table` has the checksums of JuiceFS's slices,
/// and of renumbered ones.
pub(crate) fn make_steps(
    plan: &Plan,
    (work, table): (&Path, &Path),
    from: u64,
    mut take: impl FnMut(Step) -> bool,
) -> std::io::Result<()> {
    let ids = Renumbering::of_slices(&plan.head, &work.join(SLICES))?;
    let mut table = (matches!(plan.head, Head::JuiceFs(_)) || ids.is_some()).then(|| Table::open(table)).transpose()?;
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
            if view.slice.id.is_foreign_encoded() || !view.stored_lengths.is_empty() {
                view.stored_lengths.clone_from(&found.stored_lengths);
            }
            view.slice.id = ids.as_ref().map_or(view.slice.id, |ids| ids.slice(view.slice.id));
        }
        if !node.into_records().all(&mut add) {
            return Ok(());
        }
    }
    if !plan.quotas.iter().all(|&(target, limits)| add(Record::Quota { target, limits })) {
        return Ok(());
    }
    if position < plan.records {
        return Err(std::io::Error::other("its records end too early"));
    }
    if step.count > 0 {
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
        let window = Window { id: plan.id, steps, calls: VecDeque::new(), end: position };
        let (made, reached) = tokio::join!(made, window.send(primary, &task));
        position = made.and(reached)?;
    }
    Ok(())
}

/// The calls for the steps that the volume is not known to have.
struct Window {
    id: Uuid,
    steps: mpsc::Receiver<Step>,
    /// Each with the position after it.
    calls: VecDeque<(Arc<AdminCall>, u64)>,
    /// The position after all steps so far.
    end: u64,
}

impl Window {
    async fn next_call(&mut self) -> Option<Arc<AdminCall>> {
        let (step, position) = (self.steps.recv().await?, self.end);
        self.end += step.count;
        let call = Arc::new(AdminCall::LoadAdd { id: self.id, position, records: Base64(step.into_list()) });
        self.calls.push_back((call.clone(), self.end));
        Some(call)
    }

    fn position_in(&self, state: Option<LoadState>) -> Option<u64> {
        state.filter(|state| state.plan.id == self.id).map(|state| state.position)
    }

    /// Drops the first call if a volume at this position has its step, and no step that was not sent.
    fn confirm(&mut self, position: u64) -> bool {
        self.calls.pop_front_if(|(_, end)| (*end..=self.end).contains(&position)).is_some()
    }

    /// Sends each step while the one before is under way, until the steps end or one is not confirmed. That may have overtaken the other.
    async fn send_overlapped(&mut self, primary: &Primary, task: &Task) {
        let mut answers = FuturesOrdered::new();
        loop {
            while self.calls.len() < STEPS_AT_ONCE
                && let Some(call) = self.next_call().await
            {
                answers.push_back(async move { primary.call_last_region(&call).await });
            }
            let Some(Some(AdminAnswer::Load { state })) = answers.next().await else { return };
            let Some(position) = self.position_in(state).filter(|position| self.confirm(*position)) else { return };
            task.set_position(position);
        }
    }

    /// Returns the volume's position when the steps have ended, or once it is another than expected.
    async fn send(mut self, primary: &mut Primary, task: &Task) -> Result<u64> {
        loop {
            self.send_overlapped(primary, task).await;
            if self.calls.is_empty() {
                return Ok(self.end);
            }
            primary.forget_region();
            while let Some((call, _)) = self.calls.front() {
                let undone = || Error::unavailable("a failover has undone the beginning of the load", "repeat the command");
                let position = self.position_in(primary.load(call).await?).ok_or_else(undone)?;
                task.set_position(position);
                if !self.confirm(position) {
                    return Ok(position);
                }
            }
        }
    }
}
