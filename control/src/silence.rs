//! Finds out why an observer has no figures. Its views only say that they are unknown, also when every cluster answers with a refusal.

use crate::deployment::Deployment;
use crate::error::Error;
use crate::observe::Observer;
use farshore_macros::boxed;
use farshore_types::name::printable;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use futures::stream::{FuturesUnordered, StreamExt};

/// Clusters that are asked at once whether they know a token.
const ASKED_AT_ONCE: usize = 64;

/// The error of each cluster.
pub struct Silence(Vec<(String, AdminError)>);

impl Silence {
    /// Asks all clusters. `None` as soon as one answers. One that says that the token is no operator's speaks for all.
    #[boxed]
    pub async fn of(observer: &Observer) -> Option<Silence> {
        let clusters = observer.topology().clusters();
        let mut asked: FuturesUnordered<_> =
            clusters.map(|region| async move { (region.name.clone(), observer.ask(region, &AdminCall::Lag).await) }).collect();
        let mut errors = vec![];
        while let Some((region, answer)) = asked.next().await {
            match answer.err()? {
                error if error.is_for_operators() => return Some(Silence(vec![(region, error)])),
                error => errors.push((region, error)),
            }
        }
        errors.sort_by(|one, other| one.0.cmp(&other.0));
        Some(Silence(errors))
    }

    /// Whether no cluster will answer, however long the command waits.
    pub fn is_final(&self) -> bool {
        self.0.iter().all(|(_, error)| !error.is_transient())
    }

    /// The first refusal by a cluster that has answered.
    fn refusal(&self) -> Option<String> {
        let (region, error) = self.0.iter().find(|(_, error)| matches!(error, AdminError::Failed { .. }))?;
        Some(format!("{region} refuses this command: {error}"))
    }

    pub fn error(&self) -> Error {
        let causes: Vec<String> = self.0.iter().map(|(region, error)| format!("{region}: {error}")).collect();
        match self.refusal() {
            Some(refusal) => Error::refused(refusal, ""),
            None => Error::unavailable(format!("no cluster answers; {}", causes.join("; ")), crate::error::IS_IT_UP),
        }
    }
}

/// The error for a command that cannot do without figures, and has got none.
#[boxed]
pub async fn cause(observer: &Observer) -> Error {
    let passed =
        || Error::unavailable("no cluster had figures of the volume a moment ago", "repeat the command; see `farshore status`");
    Silence::of(observer).await.map_or_else(passed, |silence| silence.error())
}

/// An observer for each volume that a check covers: the named one, or all that the caller may see. A token sees only its own, and does not
/// say which that is. The first volume stands in if none answers to it.
#[boxed]
pub async fn checked_volumes(deployment: &Deployment, volume: Option<&str>) -> Result<Vec<Observer>, Error> {
    if volume.is_some() {
        return Ok(vec![deployment.observer(volume)?]);
    }
    let names = deployment.topology.volumes().iter().map(|volume| Some(volume.name.as_str()));
    let mut all = names.map(|name| deployment.observer(name)).collect::<Result<Vec<_>, _>>()?;
    if all.len() == 1 || !deployment.token_file()?.is_some_and(|file| file.has_secret()) {
        return Ok(all);
    }
    let asked = all.iter().flat_map(|observer| observer.topology().clusters().map(move |region| (observer, region)));
    let asked: Vec<_> = asked
        .map(|(observer, region)| async move { observer.ask(region, &AdminCall::Volume).await.map(|_| observer.volume()) })
        .collect();
    let (mut answers, mut own) = (futures::stream::iter(asked).buffer_unordered(ASKED_AT_ONCE), None);
    while own.is_none()
        && let Some(answer) = answers.next().await
    {
        own = answer.ok().and_then(|name| all.iter().position(|observer| observer.volume() == name));
    }
    drop(answers);
    Ok(vec![all.swap_remove(own.unwrap_or(0))])
}

/// For a command that prints also what is unknown: reports a note if the clusters refuse the token that it was given. Fails if the token
/// is valid and no operator's, because the nodes would then seem to be down.
#[boxed]
pub async fn check_token(deployment: &Deployment, observer: &Observer) -> Result<(), Error> {
    if deployment.token_file().is_ok_and(|file| file.is_some_and(|file| file.has_secret()))
        && let Some(silence) = Silence::of(observer).await
        && let Some(refusal) = silence.refusal()
    {
        if silence.0.iter().any(|(_, error)| error.is_for_operators()) {
            return Err(Error::refused(printable(&refusal), "`farshore lag` works with any token of the volume"));
        }
        deployment.context.note(&printable(&refusal));
    }
    Ok(())
}
