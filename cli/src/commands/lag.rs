//! `farshore lag`: all watermarks of all regions.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED, EXIT_LATE, EXIT_UNKNOWN};
use crate::output::{CLEAR, note, print, print_json};
use crate::render;
use farshore_control::Deployment;
use farshore_control::observe::{Observer, overall, why_not_serving};
use farshore_wire::health::Level;
use farshore_wire::view::LagView;
use futures::future::join_all;
use std::time::Duration;

/// Pause between two refreshes of `--watch`.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Volumes whose clusters a check asks at once.
const VOLUMES_AT_ONCE: usize = 32;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one; --check then covers all]
    pub volume: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Refresh every second until Ctrl-C
    #[arg(long, conflicts_with = "check")]
    pub watch: bool,
    /// Exit with 0 when all is well, 3 when a region is late, damaged or its bucket fails, 4 when something is not known
    #[arg(long)]
    pub check: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub async fn run(args: Args) -> Done {
    let world = args.world.location().running()?;
    let observer = world.observer(args.volume.as_deref())?;
    farshore_control::silence::note_refused_token(&world, &observer).await;
    loop {
        let view = observer.poll_lag().await;
        match (args.json, args.watch) {
            (true, true) => print(&(serde_json::to_string(&view).expect("views always serialise") + "\n")),
            (true, false) => print_json(&view),
            (false, true) => print(&format!("{CLEAR}{}", render::lag(&view))),
            (false, false) => print(&render::lag(&view)),
        }
        if !args.watch {
            let code = exit_code(&view, args.check);
            return if args.check && args.volume.is_none() { with_further_volumes(&world, code).await } else { Ok(code) };
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}

fn exit_code(view: &LagView, check: bool) -> u8 {
    match check {
        true => checked(overall(view)),
        false if why_not_serving(view).is_some() => EXIT_FAILED,
        false => EXIT_DONE,
    }
}

/// Extends a check of the first volume, which has ended with `code`, to all others, and names those that are not well. One that is known to
/// be late outweighs one that is unknown. A token sees only its own volume.
pub(super) async fn with_further_volumes(world: &Deployment, code: u8) -> Done {
    let is_confined = world.token_file()?.is_some_and(|file| file.has_secret());
    let further = world.topology.volumes().iter().skip(1).filter(|_| !is_confined);
    let observers = further.map(|volume| world.observer(Some(&volume.name))).collect::<Result<Vec<_>, _>>()?;
    let mut codes = vec![code];
    for observers in observers.chunks(VOLUMES_AT_ONCE) {
        for view in join_all(observers.iter().map(Observer::poll_lag)).await {
            let (level, name) = (overall(&view), &view.volume);
            if level != Level::Well {
                let mut concerns =
                    view.verdicts.iter().filter_map(|it| Some(format!("{} {}", it.region, it.concerns.first()?.text)));
                let why = why_not_serving(&view).or_else(|| concerns.next()).unwrap_or_else(|| level.word().to_owned());
                note(&format!("volume {name}: {why}; see `farshore lag {name}`"));
            }
            codes.push(checked(level));
        }
    }
    Ok([EXIT_LATE, EXIT_UNKNOWN].into_iter().find(|code| codes.contains(code)).unwrap_or(code))
}

/// The exit code of `--check`.
pub(super) fn checked(level: Level) -> u8 {
    match level {
        Level::Well => EXIT_DONE,
        Level::Late => EXIT_LATE,
        Level::Unknown => EXIT_UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::health::RegionVerdict;

    #[test]
    fn check_tells_well_late_and_unknown_apart() {
        let view = |level| LagView {
            observer: "us-east".into(),
            primary: "us-east".into(),
            regions: vec![farshore_wire::view::RegionLag { region: "us-east".into(), ..Default::default() }],
            verdicts: vec![RegionVerdict { level, ..RegionVerdict::default() }],
            ..LagView::default()
        };
        let codes = [Level::Well, Level::Late, Level::Unknown].map(|level| exit_code(&view(level), true));
        assert_eq!(codes, [EXIT_DONE, EXIT_LATE, EXIT_UNKNOWN]);
        assert_eq!(exit_code(&view(Level::Late), false), EXIT_DONE);
        assert_eq!(exit_code(&LagView { stale: true, ..view(Level::Unknown) }, false), EXIT_FAILED);
        assert_eq!(exit_code(&LagView { observer: "none".into(), ..LagView::default() }, false), EXIT_FAILED);
    }
}
