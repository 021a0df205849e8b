//! `farshore volume list`: all volumes of a deployment, the worst first.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, bytes, known, print, print_json, seconds};
use farshore_control::volumes::VolumeVerdict;

const HELP: &str = "\
LAG is that of the slowest region. SIZE counts the data that one bucket stores, before compression: also that of the trash and of snapshots, and shared data once. \
The exit code is 1 if a volume is down or broken.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Show all volumes with their verdicts, the worst first
    #[command(after_help = HELP)]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

pub async fn run(Action::List { json, world }: Action) -> Done {
    let all = world.location().running()?.volume_summaries().await?;
    if json {
        print_json(&all);
    } else {
        let mut table = Table::new(&["VOLUME", "VERDICT", "PRIMARY", "REGIONS", "LAG", "SIZE", "CLIENTS", "WHY"]);
        let or = |text: String, otherwise: &str| if text.is_empty() { otherwise.to_owned() } else { text };
        for it in &all {
            let (verdict, primary) = (format!("{:?}", it.verdict).to_lowercase(), or(it.primary.clone(), "unknown"));
            let lag = if it.regions.len() == 1 { "-".to_owned() } else { known(it.lag_seconds, seconds) };
            let (size, clients) = (known(it.used_bytes, bytes), known(it.clients, |count| count.to_string()));
            table.row(vec![it.name.clone(), verdict, primary, it.regions.join(","), lag, size, clients, or(it.why(), "-")]);
        }
        print(&table.render());
    }
    Ok(if all.iter().any(|it| it.verdict <= VolumeVerdict::Broken) { EXIT_FAILED } else { EXIT_DONE })
}
