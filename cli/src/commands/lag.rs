//! `farshore lag`: all watermarks of all regions.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED, EXIT_LATE, EXIT_UNKNOWN};
use crate::output::{CLEAR, note, print, print_json};
use crate::render;
use farshore_control::internal::observe::{CALL_DEADLINE, Observer, overall, why_not_serving};
use farshore_control::internal::silence;
use farshore_types::counted_with;
use farshore_wire::health::Level;
use farshore_wire::view::LagView;
use futures::future::join_all;
use std::time::{Duration, Instant};

/// Pause between two refreshes of `--watch`.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Volumes whose clusters a check asks at once.
const VOLUMES_AT_ONCE: usize = 32;
/// A check that fails anyway asks no further volumes after this time, because each may wait for a silent region.
const FAILING_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one; the exit code then covers all]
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
    let (world, volume) = match &args.volume {
        Some(volume) => {
            args.world.location().of_observer(volume, CALL_DEADLINE).await.map(|(world, name)| (world, Some(name)))?
        }
        None => (args.world.location().running()?, None),
    };
    let observers = silence::checked_volumes(&world, volume.as_deref()).await?;
    let observers = Vec::from_iter(observers.into_iter().map(Observer::for_any_token));
    let (observer, further) = observers.split_first().expect("every topology has a volume");
    silence::check_token(&world, observer).await?;
    loop {
        let view = observer.poll_lag().await;
        match (args.json, args.watch) {
            (true, true) => print(&(serde_json::to_string(&view).expect("views always serialise") + "\n")),
            (true, false) => print_json(&view),
            (false, true) => print(&format!("{CLEAR}{}", render::lag(&view))),
            (false, false) => print(&render::lag(&view)),
        }
        if !args.watch {
            let check = async |observer: &Observer| {
                let view = observer.poll_lag().await;
                (exit_code(&view, args.check), concern(&view))
            };
            return Ok(with_further_volumes("lag", (exit_code(&view, args.check), further), check).await);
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

/// The exit code for all volumes, of which the first has ended with `code`. `check` gives that of a further volume, and what is wrong with
/// it. A failure outweighs what is unknown.
pub(super) async fn with_further_volumes(
    verb: &str,
    (code, further): (u8, &[Observer]),
    check: impl AsyncFn(&Observer) -> (u8, Option<String>),
) -> u8 {
    let (mut codes, began) = (vec![code], Instant::now());
    for observers in further.chunks(VOLUMES_AT_ONCE) {
        if began.elapsed() > FAILING_WITHIN && codes.iter().any(|code| *code != EXIT_DONE) {
            note(&format!(
                "{} not asked, because that takes too long",
                counted_with((further.len() + 1 - codes.len()) as u64, "further volume", ["was", "were"])
            ));
            break;
        }
        for (observer, (code, why)) in observers.iter().zip(join_all(observers.iter().map(|it| check(it))).await) {
            if let (name, Some(why)) = (observer.volume(), why.filter(|_| code != EXIT_DONE)) {
                note(&format!("volume {name}: {why}; see `farshore {verb} {name}`"));
            }
            codes.push(code);
        }
    }
    [EXIT_FAILED, EXIT_LATE, EXIT_UNKNOWN].into_iter().find(|code| codes.contains(code)).unwrap_or(code)
}

/// The first thing that is wrong with a volume's regions.
pub(super) fn concern(view: &LagView) -> Option<String> {
    let level = overall(view);
    let mut concerns = view.verdicts.iter().filter_map(|it| Some(format!("{} {}", it.region, it.concerns.first()?.text)));
    why_not_serving(view).or_else(|| (level != Level::Well).then(|| concerns.next().unwrap_or_else(|| level.word().to_owned())))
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
