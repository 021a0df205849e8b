//! Decodes a frame of requests, and hands them to the batcher together, so that they can share an entry.
//!
//! A request that may add a name which leads elsewhere is *parked* until no client trusts a promise for its directory, and the session's later
//! requests wait behind it. Holding replies would not do, because any client could write through that name, in any zone (law 29).
//! A link or a renamed directory also waits for the mirrors' promises. What lies below a new directory is known, so that need not (law 34).

use super::{Admitted, check_length, invalid};
use crate::node::Node;
use crate::plant::{self, PromiseFault};
use crate::serve::ingress::batcher::Queued;
use crate::serve::ingress::refuse::refused;
use crate::serve::ingress::registry::Closed;
use crate::serve::ingress::{admission, rights};
use farshore_meta::MAX_ENTRY_REQUESTS;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::PartOp;
use farshore_types::{
    AnyOp, ExtendedOp, LogTime, NewNode, NodeKind, Op, Query, QueryReply, RenameMode, Sequence, SessionRequest,
};
use farshore_wire::usage::Activity;
use farshore_wire::v1::{self, Refused, hello::Kind, refused::Kind as Why};
use std::collections::VecDeque;
use std::sync::Arc;

/// A stream is not read any further while so many of its requests are parked (law 27).
pub(super) const PARKED_MAX: usize = 8192;

pub(super) type Parked = VecDeque<Queued>;

pub(super) async fn queue(node: &Arc<Node>, client: &Admitted, frame: v1::Requests, parked: &mut Parked) -> Result<(), Refused> {
    if client.kind != Kind::Writer {
        return Err(refused(Why::ReadOnly, "this session may not write"));
    }
    admission::check_gate(node, client.tenure)?;
    let (changes, mut written) = (frame.requests.len() as u64, 0);
    for requests in frame.requests.chunks(MAX_ENTRY_REQUESTS) {
        let decoded = requests.iter().map(|request| decoded(node, client, request, Sequence(frame.acknowledged), &mut written));
        let all = decoded.collect::<Result<Vec<Queued>, Refused>>()?;
        if all.iter().any(|queued| matches!(queued.request.op, AnyOp::Extended(ExtendedOp::Part(PartOp::Attach { .. })))) {
            outlast_promises(node, client).await?;
        }
        parked.extend(all);
        pass_on(node, parked).await?;
    }
    node.registry.count(client.session, Activity { changes, written_bytes: written, ..Activity::default() }, 0);
    Ok(())
}

/// Hands the batcher those requests that need not wait any more.
pub(super) async fn pass_on(node: &Node, parked: &mut Parked) -> Result<(), Refused> {
    loop {
        let is_clear = |queued: &&Queued| queued.closed.as_ref().is_none_or(|closed| closed.is_clear());
        let count = parked.iter().take(MAX_ENTRY_REQUESTS).take_while(is_clear).count();
        if count == 0 {
            return Ok(());
        }
        let places =
            node.ingress.requests.reserve_many(count).await.map_err(|_| refused(Why::NotReady, "the node is stopping"))?;
        places.zip(parked.drain(..count)).for_each(|(place, queued)| place.send(queued));
    }
}

/// Waits until a name may lead into another zone, as far as mirrors are concerned (law 34).
async fn outlast_promises(node: &Node, client: &Admitted) -> Result<(), Refused> {
    let delay = node.junction_delay(client.tenure.rank)?;
    if delay.is_zero() {
        return Ok(());
    }
    node.host.sleep(delay).await;
    if node.state.tenure()? == client.tenure { admission::check_gate(node, client.tenure) } else { Err(admission::changed()) }
}

/// Adds the bytes that the request writes to `written`.
fn decoded(
    node: &Arc<Node>,
    client: &Admitted,
    request: &v1::Request,
    acknowledged: Sequence,
    written: &mut u64,
) -> Result<Queued, Refused> {
    check_length(request.op_bytes())?;
    let (mut op, grant) = (request.decode_op().map_err(invalid)?, client.principal.grant);
    if !matches!(op.basic(), Some(Op::Lock { .. })) {
        rights::check_writes(&grant)?;
    }
    node.state.check_version(op.since()).map_err(|error| refused(Why::Unsupported, error.to_string()))?;
    if let (AnyOp::Basic(op @ (Op::Merge(_) | Op::ShareSlices { .. })), true) = (&mut op, grant.is_confined()) {
        node.state.read(|kv| node.keep_hidden(kv, grant.root, op))?;
    }
    let open = op.basic().filter(|_| request.open).map_or(Ok(false), |op| rights::may_open(node, &grant, op))?;
    let (sequence, at) = (Sequence(request.sequence), Some(LogTime(request.at_us)).filter(|at| at.0 > 0));
    let closed = match op.effective() {
        Some(effective) => {
            *written += written_bytes(&effective);
            close_passages(node, client, &effective)?
        }
        None => None,
    };
    Ok(Queued {
        closed,
        bytes: request.op_bytes(),
        open,
        grant,
        actor: client.actor.clone(),
        tenure: client.tenure,
        request: SessionRequest { session: client.session, sequence, acknowledged, at, op },
    })
}

fn close_passages(node: &Node, client: &Admitted, op: &Op) -> Result<Option<Closed>, Refused> {
    let passages = Vec::from_iter(op.passages().into_iter().flatten());
    if passages.is_empty() {
        return Ok(None);
    }
    node.check_grace()?;
    let closed = node.registry.close_directories(passages, Some(client.session));
    let has_mirrors = node.registry.grantor(|grantor, _| !grantor.is_idle()) && !plant::has(PromiseFault::NewPathsNotHeld);
    Ok(Some(if has_mirrors && node.state.read(|kv| may_lead_anywhere(kv, op))? { closed.for_mirrors() } else { closed }))
}

/// For an operation that has passages.
fn may_lead_anywhere(kv: &dyn KvRead, op: &Op) -> Result<bool, StorageError> {
    Ok(match op {
        Op::Make { node, .. } | Op::MakeAs { node, .. } => *node != NewNode::Directory,
        Op::Rename { parent, name, mode, .. } if *mode != RenameMode::Exchange => {
            let renamed = farshore_meta::query(kv, &Query::Lookup { parent: *parent, name: name.clone() })?;
            matches!(renamed, Ok(QueryReply::Attr(attr)) if attr.kind != NodeKind::File || attr.nlink > 1)
        }
        _ => true,
    })
}

fn written_bytes(op: &Op) -> u64 {
    match op {
        Op::CommitSlices { slices, .. } | Op::CommitStaged { slices, .. } | Op::AppendSlices { slices, .. } => {
            slices.iter().map(|new| u64::from(new.size)).sum()
        }
        Op::CommitAppend { slice, .. } => u64::from(slice.size),
        _ => 0,
    }
}
