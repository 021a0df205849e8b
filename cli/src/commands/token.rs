//! `farshore token create | list | revoke`: who may do what in a volume.

use crate::bucket_args::Source;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, note, print, print_json, seconds};
use crate::place::Place;
use farshore_control::Deployment;
use farshore_control::token::{CertificateFiles, TokenOptions, parse_lifetime};
use farshore_objects::Credentials;
use farshore_types::Access;
use farshore_wire::token::GatewayUser;
use std::path::PathBuf;
use std::time::Duration;

pub const HELP: &str = "\
A token file has all that a client needs: `farshore mount VOLUME DIR --token FILE`. It has no credentials of the buckets: the nodes sign each \
request, as far as the token allows it. See docs/concepts/SECURITY.md.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Make a token, and write its file
    Create(Box<CreateArgs>),
    /// List the tokens of a volume
    List {
        /// The volume [default: the topology's first one]
        volume: Option<String>,
        /// Ask the cluster of this region [default: the primary]
        #[arg(long)]
        region: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        world: DeploymentArgs,
    },
    /// Print the access key and the secret key with which a token is used at a gateway or a WebDAV server
    Keys {
        /// The token's file
        file: PathBuf,
    },
    /// Revoke a token; its clients get "permission denied" from now on
    Revoke {
        volume: String,
        /// The id that `list` shows
        id: String,
        #[command(flatten)]
        world: DeploymentArgs,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("access").required(true))]
pub struct CreateArgs {
    /// The volume, or its directory for --subdir as VOLUME:/PATH or as a path in a mount
    volume: String,
    /// It reads
    #[arg(long, group = "access")]
    read_only: bool,
    /// It reads, makes new files and appends; it removes, renames and overwrites nothing
    #[arg(long, group = "access")]
    append: bool,
    /// It reads and changes everything
    #[arg(long, group = "access")]
    read_write: bool,
    /// It also makes operators' calls, among them those that make tokens
    #[arg(long, group = "access", conflicts_with = "subdir")]
    operator: bool,
    /// The directory that its clients see as the root [default: /]
    #[arg(long, value_name = "/PATH")]
    subdir: Option<String>,
    /// A network from which it may be used, such as 10.1.0.0/16; may be repeated [default: any]
    #[arg(long, value_name = "CIDR")]
    from: Vec<String>,
    /// How long it is valid, such as 30d; with `never`, until it is revoked
    // The full path keeps clap from taking the value for an optional one.
    #[arg(long, value_name = "DURATION", default_value = "never", value_parser = parse_lifetime)]
    expires: std::option::Option<Duration>,
    /// Its clients neither copy blocks between regions nor merge small writes; only read-write tokens do either, and
    /// only those of the whole volume copy
    #[arg(long)]
    no_background_jobs: bool,
    /// At a gateway or a WebDAV server, its keys have the permissions of this user, who owns their new files; further groups follow
    /// after commas. It does not restrict whoever has the file [default: no permissions are checked]
    #[arg(long, value_name = "UID:GID", value_parser = |text: &str| GatewayUser::try_from(text.to_owned()))]
    gateway_user: Option<GatewayUser>,
    /// The token's purpose [default: the name of its file]
    #[arg(long)]
    name: Option<String>,
    /// The file to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Add credentials for a region's bucket, which reach all of it: a file, env=PREFIX, or `chain` for the client's own; may be repeated
    #[arg(long, value_name = "REGION=FILE")]
    keys: Vec<String>,
    /// The client's certificate, if this machine lacks the CA's key
    #[arg(long, value_name = "FILE", requires = "key")]
    certificate: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

pub async fn run(action: Action) -> Done {
    match action {
        Action::Create(args) => create(&args).await?,
        Action::List { volume, region, json, world } => {
            list(&world.location().with_volume(volume.as_deref()).await?, volume.as_deref(), region.as_deref(), json).await?
        }
        Action::Keys { file } => keys(&file)?,
        Action::Revoke { volume, id, world } => revoke(&world.location().with_volume(Some(&volume)).await?, &volume, &id).await?,
    }
    Ok(EXIT_DONE)
}

fn keys(file: &std::path::Path) -> Result<(), CliError> {
    let wrong = |what: String| CliError::usage(what, "name a file of `farshore token create`");
    let token = farshore_wire::token::TokenFile::read(file).map_err(|error| wrong(error.to_string()))?;
    let (access, secret) = token.access_keys().ok_or_else(|| wrong(format!("{} has no token", file.display())))?;
    print(&format!("AWS_ACCESS_KEY_ID={access}\nAWS_SECRET_ACCESS_KEY={secret}\n"));
    Ok(())
}

async fn create(args: &CreateArgs) -> Result<(), CliError> {
    let place = Place::of(Some(&args.volume), ("--subdir", args.subdir.as_ref()), args.world.clone()).await?;
    let created = place.world.location().running()?.create_token(&options(args, &place)?).await?;
    for region in &created.unconfirmed {
        note(&format!("{region} has not confirmed the token yet, and may deny it until it has caught up"));
    }
    if args.json {
        print_json(&created.token);
    } else {
        let (id, volume, out) = (&created.token.id, place.name(), args.out.display());
        print(&format!("token {id} is in {out}\nmount with: farshore mount {volume} DIR --token {out}\n"));
    }
    Ok(())
}

fn options(args: &CreateArgs, place: &Place) -> Result<TokenOptions, CliError> {
    let access = match (args.read_only, args.append) {
        (true, _) => Access::ReadOnly,
        (_, true) => Access::Append,
        _ => Access::ReadWrite,
    };
    let mut options = TokenOptions::new(place.name(), access, &args.out);
    options.is_operator = args.operator;
    options.subdir = place.text_or_root()?;
    options.from.clone_from(&args.from);
    options.expires = args.expires;
    options.background_jobs = !args.no_background_jobs;
    options.gateway_user.clone_from(&args.gateway_user);
    options.name.clone_from(&args.name);
    options.certificate =
        args.certificate.clone().zip(args.key.clone()).map(|(certificate, key)| CertificateFiles { certificate, key });
    options.credentials = credentials(&args.keys)?;
    Ok(options)
}

/// The values of `--keys`, by their regions.
pub fn credentials(words: &[String]) -> Result<Vec<(String, Credentials)>, CliError> {
    let mut all = Vec::new();
    for word in words {
        let wrong = || CliError::usage(format!("--keys: {word:?} names no region"), "write REGION=FILE or REGION=chain");
        let (region, source) = word.split_once('=').ok_or_else(wrong)?;
        all.push((region.to_owned(), Source::parse(source.as_ref()).read()?));
    }
    Ok(all)
}

async fn list(world: &Deployment, volume: Option<&str>, region: Option<&str>, json: bool) -> Result<(), CliError> {
    let list = world.tokens(volume, region).await?;
    if json {
        print_json(&list);
        return Ok(());
    }
    let mut table = Table::new(&["ID", "NAME", "ACCESS", "SUBDIR", "FROM", "JOBS", "EXPIRES"]);
    for token in list.tokens {
        let access = if token.operator { "operator".to_owned() } else { token.access.to_string() };
        let from = if token.from.is_empty() { "any".to_owned() } else { token.from.join(",") };
        let jobs = if token.background_jobs { "yes" } else { "no" }.to_owned();
        let expires = token.expires.unwrap_or_else(|| "never".to_owned());
        let expires = if token.expired { format!("{expires} (expired)") } else { expires };
        table.row(vec![token.id, token.name, access, token.subdir, from, jobs, expires]);
    }
    print(&table.render());
    match (region, list.age_seconds) {
        (Some(region), None) => print(&format!("{region} does not hear its primary, and does not know how old this list is\n")),
        (Some(region), Some(age)) if age > 0.0 => print(&format!("this list of {region} is up to {} old\n", seconds(age))),
        _ => {}
    }
    Ok(())
}

async fn revoke(world: &Deployment, volume: &str, id: &str) -> Result<(), CliError> {
    let revoked = world.revoke_token(volume, id).await?;
    print(&format!(
        "token {} is revoked; if its file has credentials of buckets, these work until you change them\n",
        revoked.token.id
    ));
    for region in &revoked.unconfirmed {
        note(&format!(
            "{region} has not confirmed it: there the token may work until it has caught up, and after a failover to it"
        ));
    }
    Ok(())
}
