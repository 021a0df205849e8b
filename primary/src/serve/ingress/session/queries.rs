//! Hands a client's queries and its requests for promises to the tasks that answer them.

use super::{Admitted, invalid};
use crate::node::Node;
use crate::serve::audit::AnsweredRead;
use crate::serve::ingress::reader::QueuedQuery;
use crate::serve::ingress::refuse::refused;
use crate::serve::ingress::renewals::QueuedRenewal;
use crate::serve::ingress::{Route, rights};
use crate::serve::promises::{DIRECTORIES_MAX, Terms};
use farshore_types::{ErrorKind, Query, QueryReply, Role};
use farshore_wire::v1::{self, Refused, hello::Kind, query_request::Caching, refused::Kind as Why, server_frame::Frame as Out};
use farshore_wire::{decode, encode};
use std::sync::Arc;

pub(super) async fn queue(node: &Arc<Node>, client: &Admitted, queries: v1::Queries) -> Result<(), Refused> {
    node.registry.amend(client.session, |client| {
        client.activity.queries += queries.queries.len() as u64;
        client.last_query = queries.queries.iter().map(|asked| asked.id).fold(client.last_query, u64::max);
    });
    for asked in queries.queries {
        let query: Query = decode(&asked.query).map_err(invalid)?;
        let grant = client.principal.grant;
        let actor = node.audit_log().and_then(|log| log.reader(client.actor.as_ref(), &query));
        if !query.subject().map_or(Ok(true), |ino| rights::reaches(node, &grant, ino))? {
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
        let Admitted { session, capabilities, tenure, route, connection, .. } = *client;
        let queue = if route == Route::Reading { &node.ingress.far_queries } else { &node.ingress.queries };
        let (id, fresh, first) = (asked.id, asked.fresh && route == Route::Reading, false);
        let queued = QueuedQuery {
            session,
            id,
            query,
            first,
            has_waited: matches!(asked.caching(), Caching::Ahead | Caching::Guess),
            fresh,
            barrier: fresh && asked.barrier,
            caching: if node.gives_promises() && asked.caching() != Caching::Guess { asked.caching() } else { Caching::None },
            connection,
            grant,
            capabilities,
            tenure,
            actor,
        };
        queue.send(queued).await.map_err(|_| refused(Why::NotReady, "the node is stopping"))?;
    }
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
