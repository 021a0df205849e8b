//! The route that returns the end of a node's log. It is for operators, because a log can name any file and any client.

use super::{Answer, Shared, check_operator, unavailable};
use crate::login::Rights;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::{Extension, Json};
use farshore_control::ErrorKind;
use farshore_types::topology::Topology;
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
    if headers.contains_key(header::AUTHORIZATION) && !has_one_volume(poller.observer.topology()) {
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

/// An observer may have only one volume's part of the topology, but the text is that of the whole deployment.
fn has_one_volume(part: &Topology) -> bool {
    Topology::parse(&part.text, &part.origin).is_ok_and(|whole| whole.volumes().len() == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_control::deployment::DEFAULT_TOPOLOGY;

    #[test]
    fn a_second_volume_counts_although_the_observer_has_only_the_first() {
        let two = format!("{DEFAULT_TOPOLOGY}\n[volume.more]\ninitial_primary = \"eu-west\"\n");
        assert!(has_one_volume(&Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap()));
        assert!(!has_one_volume(&Topology::parse(&two, "t").unwrap().only("demo").unwrap()));
    }
}
