//! Posts events to a webhook, in order and at least once. A receiver that is down gets them later, also after a restart of the console.

use crate::events::Event;
use crate::poller::Poller;
use farshore_types::Locked;
use futures::future::BoxFuture;
use std::time::Duration;

/// Sends a body of JSON. Its error does not name the URL, which may be a secret (law 31).
pub type Post = Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The file with the id of the last event that the receiver has taken.
const SENT: &str = "webhook-sent";
/// Most events in one request.
const BATCH: usize = 20;
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// The pause between two requests. It doubles while they fail.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Never ends.
pub(crate) async fn run(poller: &Poller, post: &Post) {
    let path = poller.directory.join(SENT);
    // A new webhook does not get earlier events.
    let last = poller.events.locked().last_id();
    let mut sent =
        std::fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()).map_or(last, |sent: u64| sent.min(last));
    let (mut pause, mut stored) = (PAUSE.0, None);
    loop {
        tokio::time::sleep(pause).await;
        if stored != Some(sent) {
            // If this fails, the next console sends some events again.
            let (path, text) = (path.clone(), sent.to_string());
            let written = tokio::task::spawn_blocking(move || farshore_disk::write_durably(&path, text.as_bytes(), 0o600)).await;
            stored = matches!(written, Ok(Ok(()))).then_some(sent);
        }
        let events: Vec<Event> = poller.events.locked().after(sent).take(BATCH).cloned().collect();
        let Some(last) = events.last().map(|event| event.id) else { continue };
        let posted = tokio::time::timeout(ANSWER_WITHIN, post(body(poller.observer.volume(), &events))).await;
        let posted = posted.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_WITHIN:?}")));
        (sent, pause) = if posted.is_ok() { (last, PAUSE.0) } else { (sent, (2 * pause).min(PAUSE.1)) };
        poller.record_result("webhook", posted.map_err(|why| format!("the webhook takes no events: {why}")));
    }
}

/// `text` is what Slack, Mattermost and Google Chat show. There `<` begins a link or a mention, and clients choose some of these words.
fn body(volume: &str, events: &[Event]) -> Vec<u8> {
    let line = |event: &Event| format!("[{}] {volume} {}: {}", event.level.word(), event.region, event.text).replace('<', "&lt;");
    let text = events.iter().map(line).collect::<Vec<_>>().join("\n");
    serde_json::json!({ "text": text, "volume": volume, "events": events }).to_string().into_bytes()
}
