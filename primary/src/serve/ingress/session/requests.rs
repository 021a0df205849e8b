//! Decodes a frame of requests, and hands them to the batcher together, so that they can share an entry.

use super::{Admitted, check_length, invalid};
use crate::node::Node;
use crate::serve::ingress::batcher::Queued;
use crate::serve::ingress::refuse::refused;
use crate::serve::ingress::{admission, rights};
use farshore_meta::MAX_ENTRY_REQUESTS;
use farshore_types::zone::PartOp;
use farshore_types::{AnyOp, ExtendedOp, LogTime, Op, Sequence, SessionRequest};
use farshore_wire::usage::Activity;
use farshore_wire::v1::{self, Refused, hello::Kind, refused::Kind as Why};
use std::sync::Arc;

pub(super) async fn queue(node: &Arc<Node>, client: &Admitted, frame: v1::Requests) -> Result<(), Refused> {
    if client.kind != Kind::Writer {
        return Err(refused(Why::ReadOnly, "this session may not write"));
    }
    admission::check_gate(node, client.tenure)?;
    let (changes, mut written) = (frame.requests.len() as u64, 0);
    for requests in frame.requests.chunks(MAX_ENTRY_REQUESTS) {
        let decoded = requests.iter().map(|request| decoded(node, client, request, Sequence(frame.acknowledged)));
        let all = decoded.collect::<Result<Vec<Queued>, Refused>>()?;
        if all.iter().any(|queued| matches!(queued.request.op, AnyOp::Extended(ExtendedOp::Part(PartOp::Attach { .. })))) {
            outlast_promises(node, client).await?;
        }
        written += all.iter().map(|queued| written_bytes(&queued.request.op)).sum::<u64>();
        let places = node.ingress.requests.reserve_many(all.len()).await;
        places
            .map_err(|_| refused(Why::NotReady, "the node is stopping"))?
            .zip(all)
            .for_each(|(place, queued)| place.send(queued));
    }
    node.registry.count(client.session, Activity { changes, written_bytes: written, ..Activity::default() }, 0);
    Ok(())
}

/// Waits until a name may lead into another zone (law 29).
async fn outlast_promises(node: &Node, client: &Admitted) -> Result<(), Refused> {
    let delay = node.junction_delay(client.tenure.rank)?;
    if delay.is_zero() {
        return Ok(());
    }
    node.host.sleep(delay).await;
    if node.state.tenure()? == client.tenure { admission::check_gate(node, client.tenure) } else { Err(admission::changed()) }
}

fn decoded(node: &Arc<Node>, client: &Admitted, request: &v1::Request, acknowledged: Sequence) -> Result<Queued, Refused> {
    check_length(request.op_bytes())?;
    let (op, grant) = (request.decode_op().map_err(invalid)?, client.principal.grant);
    if !matches!(op.basic(), Some(Op::Lock { .. })) {
        rights::check_writes(&grant)?;
    }
    node.state.check_version(op.since()).map_err(|error| refused(Why::Unsupported, error.to_string()))?;
    let open = op.basic().filter(|_| request.open).map_or(Ok(false), |op| rights::may_open(node, &grant, op))?;
    let (sequence, at) = (Sequence(request.sequence), Some(LogTime(request.at_us)).filter(|at| at.0 > 0));
    Ok(Queued {
        bytes: request.op_bytes(),
        open,
        grant,
        actor: client.actor.clone(),
        tenure: client.tenure,
        request: SessionRequest { session: client.session, sequence, acknowledged, at, op },
    })
}

fn written_bytes(op: &AnyOp) -> u64 {
    match op.effective().as_deref() {
        Some(Op::CommitSlices { slices, .. } | Op::CommitStaged { slices, .. } | Op::AppendSlices { slices, .. }) => {
            slices.iter().map(|new| u64::from(new.size)).sum()
        }
        Some(Op::CommitAppend { slice, .. }) => u64::from(slice.size),
        _ => 0,
    }
}
