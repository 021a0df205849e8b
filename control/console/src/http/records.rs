//! The lists of what has happened: backups, losses, the audit log and invitations. `is_kept` is false where a deployment has no such record.

use super::content::ROWS_MAX;
use super::{Answer, QueryParams, Shared, check_operator, has_token};
use crate::login::Rights;
use axum::Extension;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use farshore_control::audit::AuditOptions;
use farshore_control::handover::{Line, ManifestOptions};
use farshore_control::{Deployment, Error};
use farshore_wire::wall_us;
use serde_json::{Value, json};
use std::collections::VecDeque;

fn not_kept() -> Result<Value, Error> {
    Ok(json!({ "is_kept": false }))
}

pub(super) async fn backups(State(console): Shared) -> Answer {
    let ask = |deployment: Deployment| async move {
        let Some(backup) = &deployment.volume(None)?.backup else { return not_kept() };
        Ok(json!({ "is_kept": true, "regions": backup.to, "windows": deployment.backups(None).await?.windows }))
    };
    console.list(ask).await
}

/// Like `manifest show`, this fences an old primary that answers.
pub(super) async fn losses(State(console): Shared, Extension(rights): Extension<Rights>) -> Answer {
    check_operator(rights)?;
    let ask = |deployment: Deployment| async move {
        let losses = deployment.losses(&ManifestOptions::default()).await?;
        let operations = Vec::from_iter(losses.lines().filter(|line| matches!(line, Line::Operation { .. })).take(ROWS_MAX));
        Ok(json!({ "is_open": losses.is_open, "summary": losses.summary(), "operations": operations, "text": losses.listing() }))
    };
    console.list(ask).await
}

/// The newest records first. `path` is text here.
pub(super) async fn audit(
    State(console): Shared,
    Extension(rights): Extension<Rights>,
    Query(asked): Query<QueryParams>,
) -> Answer {
    check_operator(rights)?;
    let since_us = wall_us().saturating_sub(asked.seconds.unwrap_or(3600).saturating_mul(1_000_000));
    let ask = |deployment: Deployment| async move {
        if deployment.volume(None)?.audit.is_none() {
            return not_kept();
        }
        let mut reader =
            deployment.audit(AuditOptions { volume: None, since_us, path: Some(asked.path).filter(|it| !it.is_empty()) })?;
        let (mut records, mut count) = (VecDeque::new(), 0_u64);
        while let Some(record) = reader.next().await {
            records.truncate(ROWS_MAX - 1);
            records.push_front(record);
            count += 1;
        }
        Ok(json!({ "is_kept": true, "records": records, "count": count }))
    };
    console.list(ask).await
}

pub(super) async fn invitations(State(console): Shared, Extension(rights): Extension<Rights>, headers: HeaderMap) -> Answer {
    check_operator(rights)?;
    let ask = |deployment: Deployment| async move {
        if !deployment.dir.is_enrolled() {
            return not_kept();
        }
        Ok(json!({ "is_kept": true, "invitations": deployment.invitations().await? }))
    };
    let answer = console.list_of_deployment(ask).await?;
    if has_token(&headers) && answer["is_kept"] == true {
        return Err((StatusCode::FORBIDDEN, "invitations concern all volumes, and a token belongs to one".to_owned()));
    }
    Ok(answer)
}
