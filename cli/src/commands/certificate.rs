//! `farshore certificate init | node | client`: a CA and its certificates, for operators who have none.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE};
use crate::moment::positive_duration;
use crate::output::print;
use farshore_control::certificate::{CertificateOptions, Holder};
use farshore_types::rfc3339;
use std::path::PathBuf;
use std::time::Duration;

pub const HELP: &str = "\
`farshore up` does this by itself. A running process uses new files within a second. docs/concepts/SECURITY.md says what certificates of your own \
CA must have.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Make a CA and an operator's token in the deployment's directory; one that is there stays
    Init {
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Write ca.pem, node.pem and node.key for the host of a node
    Node(IssueArgs),
    /// Write ca.pem, client.pem and client.key, for `token create --certificate` on a machine without the CA's key
    Client {
        #[command(flatten)]
        issue: IssueArgs,
        /// Write operator.token instead, which has all rights and cannot be revoked
        #[arg(long)]
        operator: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct IssueArgs {
    /// Whose it is, for people
    name: String,
    /// The directory for the files
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// How long it is valid
    #[arg(long, default_value = "730d", value_name = "DURATION", value_parser = positive_duration)]
    expires: Duration,
    #[command(flatten)]
    world: DeploymentArgs,
}

pub fn run(action: Action) -> Done {
    match action {
        Action::Init { world } => {
            let world = world.location().declared()?;
            let state = if world.ensure_ca()? { "made" } else { "there already" };
            print(&format!("the CA of {} is {state}, in {}\n", world.topology.name, world.dir.tls().display()));
            Ok(EXIT_DONE)
        }
        Action::Node(args) => issue(&args, Holder::Node),
        Action::Client { issue: args, operator } => issue(&args, if operator { Holder::Operator } else { Holder::Client }),
    }
}

fn issue(IssueArgs { name, out, expires, world }: &IssueArgs, holder: Holder) -> Done {
    let world = world.location().declared()?;
    let options = CertificateOptions { holder, name: name.clone(), out: out.clone(), lifetime: *expires };
    let issued = world.issue_certificate(&options)?;
    print(&format!("the certificate of {name} is in {}, valid until {}\n", out.display(), rfc3339(issued.expires_us)));
    Ok(EXIT_DONE)
}
