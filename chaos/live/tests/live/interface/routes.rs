//! Calls each route of the console as an operator's script does.

use super::filled::fill;
use super::views;
use crate::console::scripts::{Api, PAUSE};
use farshore_console::events::Event;
use farshore_live::interface::{self, Entries, Outputs};
use farshore_live::world::SOON;
use farshore_live::{World, wait_for};
use farshore_wire::view::{BucketView, NodeView, OwedBlock, SessionView, StagedView};
use serde_json::Value;

type Complete = fn(&mut Value) -> Option<()>;

/// Each route that answers with JSON, its query, and what completes the answer.
const JSON: [(&str, &str, Complete); 22] = [
    ("GET /api/v1/lag", "", views::lag),
    ("GET /api/v1/status", "", views::status),
    ("GET /api/v1/replication", "", views::replication),
    ("GET /api/v1/overview", "", overview),
    ("GET /api/v1/region", "?region=eu-west", |region| {
        views::region(region.get_mut("replication")?)?;
        fill::<Vec<OwedBlock>>(&mut region["failing"]["blocks"])
    }),
    ("GET /api/v1/history", "?region=eu-west&seconds=60", |_| Some(())),
    ("GET /api/v1/log", "?node=use-a", |log| log["lines"].get(0).map(drop)),
    ("GET /api/v1/events", "?seconds=60", fill::<Vec<Event>>),
    ("GET /api/v1/sessions", "", |clusters| {
        clusters.as_array_mut()?.iter_mut().try_for_each(|cluster| fill::<Vec<SessionView>>(cluster.get_mut("sessions")?))
    }),
    ("GET /api/v1/tree", "?path=", |_| Some(())),
    ("GET /api/v1/tokens", "", |_| Some(())),
    ("GET /api/v1/quotas", "", |_| Some(())),
    ("GET /api/v1/snapshots", "", |_| Some(())),
    ("GET /api/v1/zones", "", |_| Some(())),
    ("GET /api/v1/trash", "?search=a", |_| Some(())),
    ("GET /api/v1/backups", "", |list| list["windows"].get(0).map(drop)),
    ("GET /api/v1/losses", "", |_| Some(())),
    // The records are those of `farshore audit`.
    ("GET /api/v1/audit", "?seconds=1", |list| list["records"].as_array_mut().map(Vec::clear)),
    ("GET /api/v1/invitations", "", |_| Some(())),
    ("POST /api/v1/actions", "", |_| Some(())),
    ("GET /api/v1/actions/{id}", "", |job| job["exit"].as_i64().map(drop)),
    ("POST /api/v1/actions/{id}/cancel", "", |_| Some(())),
];

fn overview(page: &mut Value) -> Option<()> {
    page["rates"].as_object().filter(|rates| !rates.is_empty())?;
    views::lag(&mut page["lag"])?;
    views::regions(&mut page["replication"])?;
    views::volume(&mut page["volume"])?;
    fill::<Vec<NodeView>>(&mut page["nodes"])?;
    fill::<Vec<BucketView>>(&mut page["buckets"])?;
    fill::<Vec<StagedView>>(&mut page["staged"])
}

/// Checks the list of routes, and records the keys of their answers.
pub fn call_each(world: &World, outputs: &mut Outputs) {
    let api = Api::with_token(world, "--operator");
    let (mut found, mut job) = (Entries::new(), String::new());
    for (route, query, complete) in JSON {
        let (request, body) = (route.replace("{id}", &job) + query, if route.starts_with("POST") { PAUSE } else { "" });
        let answer = wait_for(&format!("the whole answer to {request}"), SOON, || match api.send(&request, body) {
            (200, answer) => {
                let mut answer: Value = serde_json::from_str(&answer).unwrap();
                complete(&mut answer).map(|()| Some(answer))
            }
            (503, _) => None,
            _ => Some(None),
        });
        let Some(answer) = answer else { continue };
        job = answer["id"].to_string();
        outputs.record(route, &answer);
        found.insert(route.to_owned());
    }
    for route in ["GET /", "GET /assets/{*name}", "GET /metrics"] {
        found.extend((api.send(&route.replace("{*name}", "app.js"), "").0 == 200).then(|| route.to_owned()));
    }
    interface::check("routes.txt", &found);
}
