//! The route that returns the end of a node's log. It is for operators, because a log can name any file and any client.

use super::{Answer, Shared, check_operator, unavailable};
use crate::login::Rights;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::{Extension, Json};
use farshore_control::ErrorKind;
use serde::Deserialize;
use serde_json::json;

/// The lines that a request gets unless it asks for another number.
const LINES: u32 = 200;

#[derive(Deserialize)]
pub(super) struct Asked {
    #[serde(default)]
    node: String,
    lines: Option<u32>,
}

pub(super) async fn answer(
    State(console): Shared,
    Extension(rights): Extension<Rights>,
    Query(asked): Query<Asked>,
    headers: HeaderMap,
) -> Answer {
    check_operator(rights)?;
    let poller = console.poller();
    if headers.contains_key(header::AUTHORIZATION) && !console.has_one_volume() {
        let refusal = "a node's log is about all volumes, and a token belongs to one: use `farshore node logs`";
        return Err((StatusCode::FORBIDDEN, refusal.to_owned()));
    }
    let _turn = console.asking.acquire().await;
    match poller.observer.node_log(&asked.node, asked.lines.unwrap_or(LINES)).await {
        Ok(log) => Ok(Json(json!(log))),
        Err(error) if error.kind == ErrorKind::Invalid => Err((StatusCode::NOT_FOUND, error.to_string())),
        Err(error) => Err(unavailable(error)),
    }
}
