//! Lists sessions while a further zone is silent. A decision that needs all sessions uses [`Observer::sessions`] instead.

use super::{named, sum, translate};
use crate::observe::Observer;
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use farshore_wire::view::SessionView;
use futures::future::{join, join_all};

/// The sessions that the answering zones of one cluster have.
#[derive(Debug)]
#[non_exhaustive]
pub struct KnownSessions {
    /// `None` if zone 0 does not answer, since it names the other zones.
    pub sessions: Option<Vec<SessionView>>,
    /// Why sessions or locks may be missing. It names the first further zone that is silent.
    pub error: Option<AdminError>,
}

impl Observer {
    /// As [`Observer::sessions`], but a silent further zone does not hide the answers of the others.
    pub async fn known_sessions(&self) -> Vec<(&RegionSpec, KnownSessions)> {
        let answers = join_all(self.topology().clusters().map(|cluster| self.known_sessions_of(cluster))).await;
        let known = answers.into_iter().map(|it| it.unwrap_or_else(|error| KnownSessions { sessions: None, error: Some(error) }));
        self.topology().clusters().zip(known).collect()
    }

    #[boxed]
    async fn known_sessions_of(&self, cluster: &RegionSpec) -> Result<KnownSessions, AdminError> {
        let call = AdminCall::Sessions;
        let (first, further) = join(self.ask(cluster, &call), self.further_zones(cluster)).await;
        let (mut all, further) = (first?, further?);
        let answers = join_all(further.iter().map(|zone| self.ask_in(*zone, cluster, &call))).await;
        let (mut names, mut heard, mut error) = (self.path_names(cluster), vec![], None);
        for (zone, answer) in further.into_iter().zip(answers) {
            match answer {
                Ok(answer) => heard.push((zone, answer)),
                Err(cause) => {
                    names.skip(zone, cause.clone().into());
                    error = error.or(Some(named(zone, cause)));
                }
            }
        }
        // Zone 0 can have a placed directory too. With one zone, any name of the root may look like that of a top.
        if !heard.is_empty() || error.is_some() {
            translate(&mut names, self.caller.zone(), &mut all).await;
        }
        for (zone, mut answer) in heard {
            translate(&mut names, zone, &mut answer).await;
            sum::add(&mut all, zone, answer)?;
        }
        Ok(KnownSessions { sessions: Some(all.try_into()?), error })
    }
}
