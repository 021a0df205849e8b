//! The routes that begin, show and cancel actions.

use super::{Answer, Console, Shared, check_operator, has_token, scope};
use crate::actions::Action;
use crate::login::Rights;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use serde_json::{Value, json};

fn check_scope(console: &Console, headers: &HeaderMap, action: &Action) -> Result<(), (StatusCode, String)> {
    if !has_token(headers) {
        return Ok(());
    }
    scope::check(action, || console.has_one_volume()).map_err(|why| (StatusCode::FORBIDDEN, why.to_owned()))
}

fn no_job() -> (StatusCode, String) {
    (StatusCode::NOT_FOUND, "this console has no such job".to_owned())
}

pub(super) async fn begin(
    State(console): Shared,
    Extension(rights): Extension<Rights>,
    headers: HeaderMap,
    Json(request): Json<Value>,
) -> Answer {
    let action =
        Action::of_json(request).map_err(|error| (StatusCode::UNPROCESSABLE_ENTITY, format!("this is no action: {error}")))?;
    check_operator(rights)?;
    check_scope(&console, &headers, &action)?;
    Ok(Json(json!({ "id": console.jobs.begin(action, has_token(&headers)).map_err(|why| (StatusCode::CONFLICT, why))? })))
}

pub(super) async fn show(
    State(console): Shared,
    Extension(rights): Extension<Rights>,
    headers: HeaderMap,
    Path(id): Path<u64>,
) -> Answer {
    check_operator(rights)?;
    Ok(Json(json!(console.jobs.view(id, has_token(&headers)).ok_or_else(no_job)?)))
}

pub(super) async fn cancel(
    State(console): Shared,
    Extension(rights): Extension<Rights>,
    headers: HeaderMap,
    Path(id): Path<u64>,
) -> Answer {
    check_operator(rights)?;
    console.jobs.cancel(id, has_token(&headers), |action| check_scope(&console, &headers, action)).ok_or_else(no_job)??;
    Ok(Json(json!({ "id": id })))
}
