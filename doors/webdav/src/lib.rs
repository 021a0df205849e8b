//! Offers a volume by WebDAV, with the classes 1, 2 and 3 of RFC 4918 (decision 0132).
//!
//! `dav-server` speaks the protocol. `guard` refuses what it would mishandle, and each request is a `Visit`, which serves it as its file
//! system and its lock system. Locks and properties are kept in the volume, so any number of servers agree.

mod content;
mod files;
mod flocks;
mod guard;
mod lock_table;
mod locks;
mod permissions;
mod properties;
mod refusal;
mod replaced;
mod visit;
mod xml;
mod zones;

use bytes::Bytes;
use dav_server::DavHandler;
use farshore_server::{Accounts, Listener, RequestBody};
use flocks::Flocks;
use futures::StreamExt;
use http::header::{CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use refusal::Refusal;
use std::io;
use std::sync::Arc;
use visit::Visit;

/// Most bytes of one read for a GET.
const READ_BYTES: usize = 1 << 20;

type Answer = Response<UnsyncBoxBody<Bytes, io::Error>>;

/// Answers requests until `shutdown` resolves.
pub async fn serve(listener: Listener, accounts: Arc<Accounts>, shutdown: impl Future<Output = ()>) {
    let flocks = Flocks::new(accounts.own_volume().clone());
    let of_requests = flocks.clone();
    let answer = move |request| {
        let (accounts, flocks) = (accounts.clone(), of_requests.clone());
        async move {
            let mut answer = answer(&accounts, flocks, request).await.unwrap_or_else(Refusal::into_answer);
            // A page that one user has stored must not act with the login of another, who opens it in a browser.
            answer.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
            answer.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            answer
        }
    };
    tokio::select! {
        () = listener.serve("webdav", answer, shutdown) => {}
        never = flocks.keep() => match never {},
    }
}

fn whole(bytes: impl Into<Bytes>) -> UnsyncBoxBody<Bytes, io::Error> {
    Full::new(bytes.into()).map_err(io::Error::other).boxed_unsync()
}

async fn answer(accounts: &Accounts, flocks: Arc<Flocks>, request: Request<RequestBody>) -> Result<Answer, Refusal> {
    let (mut head, body) = request.into_parts();
    let (user, volume, actor) = guard::log_in(accounts, &head).await?;
    let asked = guard::check_head(&mut head)?;
    let (body, document) = match [Method::PUT, Method::PATCH].contains(&head.method) {
        true => (body.boxed_unsync(), None),
        false => xml::receive(body).await.map(|(bytes, document)| (whole(bytes), document))?,
    };
    let visit = Visit::new((volume, actor), flocks, user.clone(), asked);
    visit.check_request().await?;
    let config = DavHandler::builder().filesystem(Box::new(visit.clone())).locksystem(Box::new(visit.clone()));
    let handler = config.principal(user).autoindex(true).read_buf_size(READ_BYTES).build_handler();
    let (head, body) = handler.handle(Request::from_parts(head, body)).await.into_parts();
    visit.unless_failed()?;
    if let Some(time) = document.as_ref().and_then(properties::windows_time).filter(|_| head.status.is_success()) {
        let outcome = BodyExt::collect(body).await.map_err(|error| Refusal::bad_request(error.to_string()))?.to_bytes();
        properties::set_windows_time(&visit, time, &outcome).await?;
        return Ok(Response::from_parts(head, whole(outcome)));
    }
    // The library passes over what it cannot list. A listing that lacks entries must not look complete, so its connection is broken.
    let frames =
        BodyStream::new(body).map(move |frame| visit.unless_failed().map_err(|refusal| io::Error::other(refusal.why)).and(frame));
    Ok(Response::from_parts(head, StreamBody::new(frames).boxed_unsync()))
}
