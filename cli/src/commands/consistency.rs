//! `farshore consistency DIR [MODE]`: shows or changes the consistency of a running mount. It asks the mount's process and never touches
//! the mount itself, whose calls may be waiting for a primary that cannot be reached.

use crate::error::{CliError, Done, EXIT_DONE};
use crate::mounting::socket;
use crate::output::print;
use farshore_client::Consistency;
use farshore_client::internal::fuse;
use farshore_client::internal::streams::Source;
use farshore_types::name::quoted;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Where the volume is mounted
    directory: PathBuf,
    /// The new consistency, which lasts until the mount's process ends [default: change nothing]
    #[arg(value_enum)]
    mode: Option<Mode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// An open sees all that was closed before in any region, and waits while the primary cannot be reached
    CloseToOpen,
    /// An open sees all that was closed before in this region, and reads go on without the primary
    Region,
}

impl From<Mode> for Consistency {
    fn from(mode: Mode) -> Consistency {
        match mode {
            Mode::CloseToOpen => Consistency::CloseToOpen,
            Mode::Region => Consistency::Region,
        }
    }
}

pub async fn run(args: Args) -> Done {
    let shown = quoted(args.directory.as_os_str().as_bytes());
    let not_mounted = || CliError::usage(format!("no volume is mounted on {shown}"), "name the directory of the mount itself");
    let mount = fuse::mount_on(&args.directory).ok_or_else(not_mounted)?;
    let answer = socket::consistency(&mount, args.mode.map(Into::into)).await;
    let Some(reading) = answer.map_err(|why| CliError::failed(format!("{shown}: {why}"), "see the mount's log"))? else {
        let mend = "mount it read-write with --region, without --flip; --takeover does that without unmounting";
        return Err(CliError::failed(format!("{shown} always reads at one cluster, so its consistency is fixed"), mend));
    };
    let source = match reading.source {
        Source::Primary => "the primary",
        Source::Region => "the region",
    };
    print(&format!("consistency: {}\nreads at: {source}\n", reading.consistency));
    Ok(EXIT_DONE)
}
