//! The lists of what a volume holds: its tokens, quotas, snapshots, trash and zones. The primary is asked for each request.

use super::{Answer, Console, Shared, check_operator, unavailable};
use crate::actions::Performer;
use crate::login::Rights;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use farshore_control::trash::TrashFilter;
use farshore_control::{Context, Deployment, Error, Location};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// How long a list may take. The page gives up after 15 s.
const LIST_WITHIN: Duration = Duration::from_secs(12);
/// Most entries of the trash that are listed.
const TRASH_MAX: usize = 200;

#[derive(Deserialize)]
pub(super) struct Search {
    #[serde(default)]
    search: String,
}

impl Console {
    async fn list<F: Future<Output = Result<Value, Error>>>(&self, ask: impl FnOnce(Deployment) -> F) -> Answer {
        let Performer::Library(operations) = &self.jobs.performer else {
            return Err(unavailable("this console has no such list"));
        };
        let location = Location { context: Context::default().with_timeout(LIST_WITHIN), ..operations.location.clone() };
        let deployment =
            location.running().and_then(|it| it.for_volume(Some(self.poller().observer.volume()))).map_err(unavailable)?;
        let _turn = self.asking.acquire().await;
        let too_long = |_| unavailable("the list takes too long for a page; use the command line");
        tokio::time::timeout(LIST_WITHIN, ask(deployment))
            .await
            .map_err(too_long)?
            .map(Json)
            .map_err(|error| unavailable(error.what))
    }
}

pub(super) async fn tokens(State(console): Shared, Extension(rights): Extension<Rights>) -> Answer {
    check_operator(rights)?;
    console.list(|it| async move { Ok(json!(it.tokens(None, None).await?)) }).await
}

pub(super) async fn quotas(State(console): Shared) -> Answer {
    console.list(|it| async move { Ok(json!(it.quotas(None).await?)) }).await
}

pub(super) async fn snapshots(State(console): Shared) -> Answer {
    console.list(|it| async move { Ok(json!(it.snapshots(None).await?)) }).await
}

pub(super) async fn zones(State(console): Shared) -> Answer {
    console.list(|it| async move { Ok(json!(it.list_zones(None).await?)) }).await
}

/// Each entry also has the path by which an action restores it.
pub(super) async fn trash(State(console): Shared, Query(Search { search }): Query<Search>) -> Answer {
    let ask = |deployment: Deployment| async move {
        let list = deployment.search_trash(&TrashFilter::default(), &search, TRASH_MAX).await?;
        let mut answer = json!(list);
        for (at, entry) in list.entries.iter().enumerate() {
            answer["entries"][at]["exact_path"] = json!(entry.exact_path.as_ref().map(hex::encode));
        }
        Ok(answer)
    };
    console.list(ask).await
}
