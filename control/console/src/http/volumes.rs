//! Serves several volumes behind one listener. Each has a console of its own, with its poller and its tokens, and `?volume=`
//! chooses among them. So a bearer token is judged by the volume that it asks about. The login, the jobs and `/metrics` are shared.

use super::{Console, guard, routes};
use crate::actions::{Jobs, Operations, Performer};
use crate::observe::VolumeSummary;
use crate::poller::Poller;
use crate::webhook::Post;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use farshore_control::Error;
use farshore_control::internal::deployment::record::Record;
use farshore_types::Locked;
use futures::future::{join_all, select_all};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tower_service::Service;

/// Interval at which a console on one of several hosts looks whether another topology was applied.
const APPLIED_EVERY: Duration = Duration::from_secs(2);

/// The consoles of all volumes, in the order of the topology. There is at least one.
pub(super) struct Volumes(Mutex<Vec<(Arc<Console>, Router)>>);

fn with_routes(console: Arc<Console>) -> (Arc<Console>, Router) {
    let router = routes().into_iter().fold(Router::new(), |router, (path, handler)| router.route(path, handler));
    (console.clone(), router.with_state(console.clone()).layer(from_fn_with_state(console, guard)))
}

/// Passes a request to the console of its volume, or to the first one if it names none.
pub(super) async fn dispatch(State(volumes): State<Arc<Volumes>>, mut request: Request) -> Response {
    let Some(mut router) = volumes.router(request.uri().query().unwrap_or_default()) else {
        return (StatusCode::NOT_FOUND, "the deployment has no such volume\n").into_response();
    };
    request.extensions_mut().insert(volumes);
    router.call(request).await.into_response()
}

impl Volumes {
    pub fn of(first: Arc<Console>) -> Arc<Volumes> {
        Arc::new(Volumes(Mutex::new(vec![with_routes(first)])))
    }

    fn router(&self, query: &str) -> Option<Router> {
        let asked = query.split('&').find_map(|pair| pair.strip_prefix("volume="));
        let all = self.0.locked();
        let found = all.iter().find(|(console, _)| asked.is_none_or(|name| console.poller().observer.volume() == name));
        found.map(|(_, router)| router.clone())
    }

    fn consoles(&self) -> Vec<Arc<Console>> {
        self.0.locked().iter().map(|(console, _)| console.clone()).collect()
    }

    /// Gives each volume of the running deployment a console, and drops the others.
    pub fn reload(&self) -> Result<(), Error> {
        let known = self.consoles();
        let first = &known[0];
        let Performer::Library(Operations { location, topology_to_edit }) = &first.jobs.performer else { return Ok(()) };
        let (deployment, mut all) = (location.running()?, vec![]);
        for (at, volume) in deployment.topology.volumes().iter().enumerate() {
            let before = known.iter().position(|console| console.poller().observer.volume() == volume.name);
            // The first volume has another directory than the others, so a volume that becomes the first needs a new poller.
            if let Some(before) = before.filter(|before| (*before == 0) == (at == 0)) {
                all.push(with_routes(known[before].clone()));
                continue;
            }
            let (name, pid_of) = (Some(volume.name.as_str()), first.poller().pid_of.clone());
            let poller = Poller::new(deployment.observer(name)?, deployment.console_directory(name)?, pid_of);
            let operations = Operations { location: location.clone(), topology_to_edit: topology_to_edit.clone() };
            let jobs = before.map_or_else(
                || Jobs::new(Performer::Library(operations), volume.name.clone(), Some(&first.jobs)),
                |at| known[at].jobs.clone(),
            );
            all.push(with_routes(Console::with_authenticator(poller, first.authenticator.clone(), jobs)));
        }
        *self.0.locked() = all;
        Ok(())
    }

    /// The topology that this host knows to be applied. `None` on one machine, where `apply` restarts the console.
    fn applied(&self) -> Option<String> {
        let first = self.consoles().swap_remove(0);
        let Performer::Library(operations) = &first.jobs.performer else { return None };
        let record = Record::load(&operations.location.directory().ok()?).ok()??;
        (record.has_hosts() && record.was_founded() && !record.is_changing()).then_some(record.topology)
    }

    async fn next_applied(&self, known: Option<&String>) -> String {
        loop {
            tokio::time::sleep(APPLIED_EVERY).await;
            if let Some(text) = self.applied().filter(|text| Some(text) != known) {
                return text;
            }
        }
    }

    /// Polls all volumes, and follows the actions and the other hosts that create or destroy one. Never ends.
    pub async fn poll(&self, post: Option<&Post>) {
        let mut applied = self.applied();
        loop {
            let consoles = self.consoles();
            let polls: Vec<_> = consoles.iter().map(|console| console.poll(post)).collect();
            let changes: Vec<_> = consoles.iter().map(|console| Box::pin(console.jobs.volumes_changed.notified())).collect();
            tokio::select! {
                _ = join_all(polls) => {}
                _ = select_all(changes) => {}
                text = self.next_applied(applied.as_ref()) => {
                    applied = Some(text);
                    consoles.iter().for_each(|console| console.jobs.regions_changed.notify_one());
                }
            }
            let loaded =
                self.reload().map_err(|error| format!("the console shows the volumes of an earlier topology: {}", error.what));
            consoles[0].poller().record_result("volumes", loaded);
        }
    }

    /// One line for each volume, the worst first. A figure that is not known is null.
    pub fn list(&self) -> Vec<VolumeSummary> {
        let line = |console: &Arc<Console>| {
            let poller = console.poller();
            let observer = &poller.observer;
            let regions = observer.topology().regions().iter().map(|region| region.name.clone()).collect();
            VolumeSummary::of(observer.volume(), regions, &observer.lag(), &poller.snapshot().status)
        };
        let mut all = Vec::from_iter(self.consoles().iter().map(line));
        all.sort_by_key(VolumeSummary::rank);
        all
    }

    pub fn metrics(&self) -> String {
        let render = |console: &Arc<Console>| crate::metrics::render(&console.poller().observer, &console.poller().snapshot());
        merged(&self.consoles().iter().map(render).collect::<Vec<_>>())
    }
}

/// Joins texts for Prometheus, which wants each family in one piece and each series once. A series without a volume's label, such as a
/// node's clock, is taken from the first text that has it.
fn merged(texts: &[String]) -> String {
    if let [only] = texts {
        return only.clone();
    }
    let (mut families, mut seen, mut at) = (Vec::<Vec<&str>>::new(), std::collections::HashSet::new(), 0);
    for line in texts.iter().flat_map(|text| text.lines()) {
        if line.starts_with("# HELP ") {
            at = families.iter().position(|family| family[0] == line).unwrap_or(families.len());
        }
        if at == families.len() {
            families.push(vec![]);
        }
        let series = line.rsplit_once(' ').filter(|_| !line.starts_with('#')).map_or(line, |(series, _)| series);
        if seen.insert(series) {
            families[at].push(line);
        }
    }
    families.concat().join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_of_two_volumes_share_their_families() {
        let text =
            |volume: &str| format!("# HELP a A.\n# TYPE a gauge\na{{volume=\"{volume}\"}} 1\n# HELP b B.\nb{{}} {volume}\n");
        let both = "# HELP a A.\n# TYPE a gauge\na{volume=\"1\"} 1\na{volume=\"2\"} 1\n# HELP b B.\nb{} 1\n";
        assert_eq!(merged(&[text("1"), text("2")]), both);
    }
}
