//! `farshore import`: the objects of a bucket as files of a volume.

use super::paths::{self, Where};
use crate::bucket_args::{self, KeyPairArgs, Source};
use crate::deployment_args::KeyArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::files::{self, Drafts};
use crate::mounting::path::LastLink;
use crate::output::{note, print_json};
use crate::progress::{Progress, Unit};
use farshore_client::internal::imported::ImportCredentials;
use farshore_objects::{BucketUrl, Credentials, as_url};
use farshore_treesync::import::{Counts, Options, Outcome, import};
use farshore_treesync::{Error, ErrorKind, VolumeDirectory, umask};
use std::cell::OnceCell;
use std::ffi::OsString;

const THREADS_MAX: i64 = 1000;

pub const HELP: &str = "\
It only lists the bucket, and never changes it. Repeat the command to pick up new, changed and removed objects. Imported files are not \
replicated unless --copy takes them in; it then also waits until every mirror has them. Each machine that reads them needs a line for the bucket in /etc/farshore/import-credentials, or in \
the file that FARSHORE_IMPORT_CREDENTIALS names: the URL, a space, and a file of credentials, `chain` or `anonymous`.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A bucket, or a prefix in it
    url: String,
    /// VOLUME:/PATH, or a path in a mount; a missing directory is created
    path: OsString,
    /// Copy the bytes into the volume, also those of files that were imported before
    #[arg(long)]
    copy: bool,
    /// The mode of new files, in octal [default: 444 without the bits of the umask]
    #[arg(long, value_parser = mode)]
    mode: Option<u16>,
    /// Handle so many files at once
    #[arg(short = 'p', long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=THREADS_MAX))]
    threads: u16,
    /// The bucket's credentials for this command: a file, env=PREFIX, chain or anonymous [default: those that this machine reads imported files with]
    #[arg(long, value_name = "SOURCE", value_parser = bucket_args::source(), conflicts_with_all = ["access_key", "secret_key"])]
    credentials: Option<Source>,
    #[command(flatten)]
    keys: KeyPairArgs,
    /// Print the counts as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    at: Where,
}

fn mode(text: &str) -> Result<u16, &'static str> {
    u16::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777).ok_or("write an octal number up to 777")
}

pub async fn run(mut args: Args) -> Done {
    args.at.resolve(std::slice::from_mut(&mut args.path), LastLink::Followed).await?;
    let url = BucketUrl::parse(&as_url(&args.url)).map_err(|error| CliError::usage(error.to_string(), ""))?;
    if url.directory().is_some() {
        return Err(CliError::usage("a directory has no objects that other machines could read", "use `farshore sync`"));
    }
    if args.key.encrypt_rsa_key.is_some() && !args.copy {
        return Err(CliError::usage("an encrypted volume takes only copies", "add --copy, or leave --encrypt-rsa-key out"));
    }
    let (path, credentials) = (files::parse(&args.path)?, credentials(&args, &url)?);
    let options = Options { copy: args.copy, mode: args.mode.unwrap_or(0o444 & !umask()), threads: args.threads.into() };
    let (progress, mut counts) = (Progress::new(Unit::Steps, false), Counts::default());
    let report = |outcome: Outcome| {
        counts.add(&outcome);
        progress.advance(1);
        if let Outcome::Failed(error) = outcome {
            progress.print_error(&failed(error));
        }
    };
    let deployment = OnceCell::new();
    let connecting = async {
        let (found, volume) = paths::connect_in_deployment(&args.at, args.copy.then_some(&args.key), &path.volume, true).await?;
        deployment.get_or_init(|| found);
        Ok(volume)
    };
    let done = paths::with_client(connecting, &Drafts::default(), async |volume| {
        progress.begin("importing", None);
        let destination = VolumeDirectory::new(volume.clone(), &path.volume, &path.parts);
        let destination = destination.of_deployment(deployment.get().expect("the connection has set it").clone());
        import((&url, credentials), destination, options, report).await.map_err(failed)
    })
    .await;
    progress.finish();
    let Counts { added, replaced, unchanged, removed, failed } = counts;
    match done.is_ok() || counts != Counts::default() {
        true if args.json => print_json(&counts),
        true => note(&format!("{added} added, {replaced} replaced, {unchanged} unchanged, {removed} removed, {failed} failed")),
        false => {}
    }
    done.map(|()| if failed == 0 { EXIT_DONE } else { EXIT_FAILED })
}

fn credentials(args: &Args, url: &BucketUrl) -> Result<Credentials, CliError> {
    let listed = ImportCredentials::find(url).map(|listed| listed.credentials);
    let Some(source) = args.keys.get()?.or(args.credentials.clone()) else {
        return listed.map_err(|error| CliError::usage(error.to_string(), ""));
    };
    if let (Err(error), false) = (listed, args.copy) {
        note(&format!("warning: this machine cannot read the imported files yet: {error}"));
    }
    Ok(source.read()?)
}

fn failed(error: Error) -> CliError {
    if error.kind == ErrorKind::Usage { CliError::usage(error.message, "") } else { CliError::failed(error.message, "") }
}
