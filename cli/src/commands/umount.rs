//! `farshore umount DIR`: unmounts, and ends with the result of the mount's process.

use crate::error::{CliError, Done, EXIT_DONE};
use crate::mounting::socket::Peer;
use farshore_client::internal::fuse;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Where the volume is mounted
    pub directory: PathBuf,
    /// Unmount even while files are open; what was written to them is kept, and further calls fail
    #[arg(long, short)]
    pub force: bool,
}

pub async fn run(args: Args) -> Done {
    let process = match fuse::mount_on(&args.directory) {
        Some(mount) => Peer::before_unmount(&mount).await,
        None => None,
    };
    let done = tokio::task::spawn_blocking(move || fuse::unmount_dir(&args.directory, args.force)).await;
    match done {
        Ok(Ok(())) => match process {
            Some(process) => process.wait_for_end().await.map(|()| EXIT_DONE),
            None => Ok(EXIT_DONE),
        },
        Ok(Err(error)) => Err(CliError::failed(error.to_string(), "")),
        Err(error) => Err(CliError::failed(format!("the unmount was cut short: {error}"), "repeat it")),
    }
}
