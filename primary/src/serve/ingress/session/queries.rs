//! Hands a client's queries and its requests for promises to the tasks that answer them.

use super::{Admitted, invalid};
use crate::node::Node;
use crate::serve::audit::AnsweredRead;
use crate::serve::ingress::reader::QueuedQuery;
use crate::serve::ingress::refuse::refused;
use crate::serve::ingress::renewals::QueuedRenewal;
use crate::serve::ingress::{Route, places, rights};
use crate::serve::promises::{DIRECTORIES_MAX, Terms};
use farshore_types::zone::Meeting;
use farshore_types::{ErrorKind, Query, QueryReply, Role};
use farshore_wire::usage::Activity;
use farshore_wire::v1::{self, Refused, hello::Kind, query_request::Caching, refused::Kind as Why, server_frame::Frame as Out};
use farshore_wire::{decode, encode};
use std::sync::Arc;

pub(super) async fn queue(node: &Arc<Node>, client: &Admitted, queries: v1::Queries) -> Result<(), Refused> {
    let last = queries.queries.iter().map(|asked| asked.id).max().unwrap_or(0);
    node.registry.count(client.session, Activity { queries: queries.queries.len() as u64, ..Activity::default() }, last);
    for asked in queries.queries {
        if !asked.meeting.is_empty() {
            meet(node, client, asked.id, decode(&asked.meeting).map_err(invalid)?)?;
            continue;
        }
        let query: Query = decode(&asked.query).map_err(invalid)?;
        let grant = client.principal.grant;
        let actor = node.audit_log().and_then(|log| log.reader(client.actor.as_ref(), &query));
        if let Some(ino) = query.subject()
            && !rights::may_ask(node, &grant, ino).await?
        {
            let refusal = Err::<QueryReply, _>(ErrorKind::Stale);
            if let Some((log, read)) = node.audit_log().zip(actor.and_then(|actor| AnsweredRead::of(&actor, &query, &refusal))) {
                log.record_reads(&node.state, node.host.wall_us(), vec![read]);
            }
            let result = encode(&refusal);
            let answers =
                vec![v1::Answer { id: asked.id, log_index: node.state.header()?.index.0, result, ..Default::default() }];
            node.registry.send(client.session, Out::Answers(v1::Answers { answers }));
            continue;
        }
        let Admitted { session, tenure, route, connection, .. } = *client;
        let queue = if route == Route::Reading { &node.ingress.far_queries } else { &node.ingress.queries };
        let (id, fresh, first) = (asked.id, asked.fresh && route == Route::Reading, false);
        let queued = QueuedQuery {
            session,
            id,
            query,
            first,
            reopens: asked.reopens,
            has_waited: matches!(asked.caching(), Caching::Ahead | Caching::Guess),
            fresh,
            barrier: fresh && asked.barrier,
            caching: if node.gives_promises() && asked.caching() != Caching::Guess { asked.caching() } else { Caching::None },
            connection,
            grant,
            token: client.principal.token,
            tenure,
            actor,
        };
        queue.send(queued).await.map_err(|_| refused(Why::NotReady, "the node is stopping"))?;
    }
    Ok(())
}

fn meet(node: &Arc<Node>, client: &Admitted, id: u64, meeting: Meeting) -> Result<(), Refused> {
    if client.kind != Kind::Writer || !node.config.zone().is_first() || node.state.header()?.zones.is_none() {
        return Err(refused(Why::Invalid, "only zone 0 of several arranges meetings, and only for writers"));
    }
    rights::check_writes(&client.principal.grant)?;
    let (session, connection, answering) = (client.session, client.connection, node.clone());
    node.meet((connection, client.principal.grant.root), meeting, move |met| {
        let places = match (meeting, met) {
            (Meeting::Arrange { inos, .. }, Ok(Some(zone))) => inos.map(|ino| places::place(ino, zone)).into(),
            _ => Vec::new(),
        };
        if let (Ok(header), true) = (answering.state.header(), answering.registry.is_current(session, connection)) {
            let result = encode(&met.map(|_| QueryReply::Done));
            let answers = vec![v1::Answer { id, log_index: header.index.0, result, places, ..Default::default() }];
            answering.registry.send(session, Out::Answers(v1::Answers { answers }));
        }
    });
    Ok(())
}

pub(super) async fn queue_renewal(node: &Node, client: &Admitted, request: v1::PromiseRequest) -> Result<(), Refused> {
    if request.directories.len() > DIRECTORIES_MAX {
        return Err(refused(Why::Invalid, format!("one request may ask for at most {DIRECTORIES_MAX} promises")));
    }
    let Admitted { session, connection, tenure, kind, .. } = *client;
    let patience_us = (kind != Kind::Writer).then(|| crate::serve::orphans::patience_us(node.config.session_lease));
    let terms = Terms { session, connection, is_binding: tenure.role == Role::Primary, patience_us };
    let queued = QueuedRenewal { terms, directories: request.directories, grant: client.principal.grant, tenure };
    node.ingress.renewals.send(queued).await.map_err(|_| refused(Why::NotReady, "the node is stopping"))
}
