//! The lists of what a volume holds: its tokens, quotas, snapshots, trash and zones. The primary is asked for each request.

use super::{Answer, Console, Shared, check_operator, unavailable};
use crate::actions::Performer;
use crate::login::Rights;
use axum::extract::{Query, State};
use axum::{Extension, Json};
use farshore_control::progress::Event;
use farshore_control::trash::TrashFilter;
use farshore_control::{Context, Deployment, Error, Location};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::mpsc;
use std::time::Duration;

/// How long a list may wait for one answer, and how long it may take in all. The first is shorter, so that the error names who is silent.
/// The page gives up after 15 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);
const LIST_WITHIN: Duration = Duration::from_secs(13);
/// Most rows of a list that can have any length.
pub(super) const ROWS_MAX: usize = 2000;

#[derive(Deserialize)]
pub(super) struct Search {
    #[serde(default)]
    search: String,
}

impl Console {
    /// Gives `ask` the volume's part of the deployment.
    pub(super) async fn list<F: Future<Output = Result<Value, Error>>>(&self, ask: impl FnOnce(Deployment) -> F) -> Answer {
        self.list_of_deployment(|whole| async move {
            let part = whole.for_volume(Some(self.poller().observer.volume()))?;
            ask(part).await
        })
        .await
    }

    /// The answer gets the key `notes` if the operation says what it lacks.
    pub(super) async fn list_of_deployment<F: Future<Output = Result<Value, Error>>>(
        &self,
        ask: impl FnOnce(Deployment) -> F,
    ) -> Answer {
        let Performer::Library(operations) = &self.jobs.performer else {
            return Err(unavailable("this console has no such list"));
        };
        let (note, notes) = mpsc::channel();
        let context = Context::default().with_timeout(ANSWER_WITHIN).with_progress(move |event| {
            if let Event::Note(text) = event {
                let _ = note.send(text.to_owned());
            }
        });
        let deployment = Location { context, ..operations.location.clone() }.running().map_err(unavailable)?;
        let _turn = self.asking.acquire().await;
        let too_long = |_| unavailable("the list takes too long for a page; use the command line");
        let answer = tokio::time::timeout(LIST_WITHIN, ask(deployment)).await.map_err(too_long)?;
        let (mut answer, notes) = (answer.map_err(|error| unavailable(error.what))?, Vec::from_iter(notes.try_iter()));
        if let Some(answer) = answer.as_object_mut().filter(|_| !notes.is_empty()) {
            answer.insert("notes".to_owned(), json!(notes));
        }
        Ok(Json(answer))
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
        let list = deployment.search_trash(&TrashFilter::default(), &search, ROWS_MAX).await?;
        let mut answer = json!(list);
        for (at, entry) in list.entries.iter().enumerate() {
            answer["entries"][at]["exact_path"] = json!(entry.exact_path.as_ref().map(hex::encode));
        }
        Ok(answer)
    };
    console.list(ask).await
}
