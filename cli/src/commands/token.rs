//! `farshore token create | list | revoke`: who may do what in a volume.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::moment::positive_duration;
use crate::output::{Table, note, print, print_json, seconds};
use farshore_control::Deployment;
use farshore_control::deployment::running::call_primary;
use farshore_control::deployment::secrets;
use farshore_control::deployment::tls;
use farshore_control::observe::{CALL_DEADLINE, addresses};
use farshore_objects::Credentials;
use farshore_types::topology::RegionSpec;
use farshore_types::{Access, Grant, Ino, LogTime, Token, TokenId, rfc3339};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::unexpected;
use farshore_wire::authority::LIFETIME_MAX;
use farshore_wire::tls::{Holder, Identity, Material};
use farshore_wire::token::{self, BucketKeys, TokenFile};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A token's certificate outlives the token by this much, so that the client can still connect and learn that its token has expired.
const CERTIFICATE_SPARE: Duration = Duration::from_secs(7 * 86_400);
/// How long a command waits for the mirrors to apply its change, and the pause between two questions.
const MIRROR_WAIT: Duration = Duration::from_secs(5);
const MIRROR_POLL: Duration = Duration::from_millis(50);

pub const HELP: &str = "\
A token file has all that a client needs: `farshore mount VOLUME DIR --token FILE`. It has keys of the buckets too, and these reach every \
block, whatever --subdir says. Revoking a token does not change them. See docs/SECURITY.md.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Make a token, and write its file
    Create(Box<CreateArgs>),
    /// List the tokens of a volume
    List {
        /// The volume [default: the topology's only one]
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
    /// End a token; its clients get "permission denied" from now on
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
    /// The directory that its clients see as the root
    #[arg(long, value_name = "/PATH", default_value = "/")]
    subdir: String,
    /// A network from which it may be used, such as 10.1.0.0/16; may be repeated [default: any]
    #[arg(long, value_name = "CIDR")]
    from: Vec<String>,
    /// How long it is valid, such as 30d [default: until it is revoked]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    expires: Option<Duration>,
    /// Its clients neither copy blocks between regions nor merge small writes; only read-write tokens do either, and
    /// only those of the whole volume copy
    #[arg(long)]
    no_background_jobs: bool,
    /// The token's purpose [default: the name of its file]
    #[arg(long)]
    name: Option<String>,
    /// The file to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Other keys for a region's bucket than the topology's; `chain` instead of a file means the client's own; may be repeated
    #[arg(long, value_name = "REGION=FILE")]
    keys: Vec<String>,
    /// The client's certificate, if this machine lacks the authority's key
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
            list(&world.location().running()?, volume.as_deref(), region.as_deref(), json).await?
        }
        Action::Revoke { volume, id, world } => revoke(&world.location().running()?, &volume, &id).await?,
    }
    Ok(EXIT_DONE)
}

async fn create(args: &CreateArgs) -> Result<(), CliError> {
    let world = args.world.location().running()?;
    world.volume(Some(&args.volume))?;
    if args.out.exists() && !TokenFile::read(&args.out).is_ok_and(|file| file.has_secret()) {
        return Err(CliError::usage(
            format!("--out: {} exists, but is not a client's token file", args.out.display()),
            "name another file",
        ));
    }
    let id = TokenId(rand::random());
    let secret = token::secret(id, rand::random());
    let token = describe(args, id, &secret)?;
    let mut file = TokenFile::of(Material { token: secret, ..certificate(&world, args, &token.name)? });
    file.nodes = world.topology.clusters().flat_map(addresses).collect();
    (file.access, file.background_jobs) = (Some(token.grant.access), Some(token.grant.background_jobs));
    file.buckets = bucket_keys(&world, args)?;
    call_primary(&world, &AdminCall::TokenAdd { token: token.clone() }).await?;
    if let Err(error) = tls::write(&args.out, &file.text()) {
        // Nobody has the token's secret, so a failed revocation does no harm.
        let _ = call_primary(&world, &AdminCall::TokenRevoke { id }).await;
        return Err(error.into());
    }
    for region in mirrors_behind(&world, id, true).await {
        note(&format!("{region} does not know the token yet, and denies it until it has caught up"));
    }
    if args.json {
        print_json(&view(&token));
    } else {
        let (volume, out) = (&args.volume, args.out.display());
        print(&format!("token {id} is in {out}\nmount with: farshore mount {volume} DIR --token {out}\n"));
    }
    Ok(())
}

/// Builds the token's record for the clusters. The primary resolves `subdir` to the root inode.
fn describe(args: &CreateArgs, id: TokenId, secret: &str) -> Result<Token, CliError> {
    if let Some(wrong) = args.from.iter().find(|text| token::network(text).is_none()) {
        return Err(CliError::usage(format!("--from: {wrong:?} is no network"), "write for example 10.1.0.0/16"));
    }
    if !args.subdir.starts_with('/') {
        return Err(CliError::usage(format!("--subdir: {:?} is not absolute", args.subdir), "write for example /projects/ada"));
    }
    let access = match (args.read_only, args.append) {
        (true, _) => Access::ReadOnly,
        (_, true) => Access::Append,
        _ => Access::ReadWrite,
    };
    let background_jobs = !args.no_background_jobs && access == Access::ReadWrite;
    let ends = |lifetime: Duration| LogTime(now().0.saturating_add(lifetime.min(LIFETIME_MAX).as_micros() as u64));
    Ok(Token {
        id,
        hash: token::hash(secret.as_bytes()),
        name: args.name.clone().unwrap_or_else(|| args.out.file_stem().unwrap_or_default().to_string_lossy().into_owned()),
        grant: Grant { access, root: Ino::ROOT, background_jobs, is_operator: args.operator },
        subdir: args.subdir.clone(),
        from: args.from.clone(),
        expires: args.expires.map(ends),
    })
}

fn now() -> LogTime {
    LogTime(farshore_wire::wall_us())
}

fn certificate(world: &Deployment, args: &CreateArgs, name: &str) -> Result<Material, CliError> {
    let (Some(certificate), Some(key)) = (&args.certificate, &args.key) else {
        let lifetime = args.expires.map_or(LIFETIME_MAX, |lifetime| lifetime.saturating_add(CERTIFICATE_SPARE));
        let issued = tls::issue(&world.dir, &world.topology.name, Holder::Client, name, lifetime);
        return issued
            .map_err(|error| CliError { mend: format!("{}; or give --certificate and --key", error.fix), ..error.into() });
    };
    let read = |path: &Path| farshore_control::input::text(path).map_err(|error| crate::error::io_error("read", path, &error));
    let material = Material { certificate: read(certificate)?, key: read(key)?, ..world.identity()?.material() };
    // Any other certificate would have all rights without the token.
    match Identity::fixed(material.clone()).map(|identity| identity.holder()) {
        Ok(Holder::Client) => Ok(material),
        other => {
            let why = other.err().unwrap_or_else(|| format!("it is not for {}", Holder::Client.name(&world.topology.name)));
            Err(CliError::usage(format!("--certificate: {why}"), "see docs/SECURITY.md"))
        }
    }
}

fn bucket_keys(world: &Deployment, args: &CreateArgs) -> Result<Vec<BucketKeys>, CliError> {
    let mut given = vec![];
    for word in &args.keys {
        let wrong = || CliError::usage(format!("--keys: {word:?} names no region"), "write REGION=FILE or REGION=chain");
        let (region, source) = word.split_once('=').ok_or_else(wrong)?;
        let file = farshore_objects::key_file("".as_ref(), source.as_ref());
        let keys = if source == "chain" { Ok(Credentials::chain()) } else { Credentials::from_file(&file) };
        given.push((&world.region(region)?.name, keys.map_err(|error| CliError::usage(error.to_string(), ""))?));
    }
    let of_region = |region: &RegionSpec| {
        if let Some((_, keys)) = given.iter().find(|(name, _)| **name == region.name) {
            return Ok(keys.clone());
        }
        let own = secrets::of_region(&world.dir, &world.topology, region)?;
        if !args.read_only || own.is_chain() {
            return Ok(own);
        }
        region.bucket.embedded.as_ref().map(|_| farshore_bucket::read_only_keys(&own)).ok_or_else(|| {
            let what = format!("the topology's keys for the bucket of {} can write, and the token is read-only", region.name);
            CliError::usage(what, format!("give keys that can only read with --keys {}=FILE", region.name))
        })
    };
    let entry = |region: &RegionSpec| Ok(BucketKeys { url: region.bucket.url.to_string(), keys: of_region(region)?.text() });
    world.topology.regions().iter().map(entry).collect()
}

/// The tokens of a cluster, and how old that list may be.
async fn tokens(world: &Deployment, region: Option<&str>) -> Result<(Vec<Token>, Option<f64>), CliError> {
    let client = world.admin(CALL_DEADLINE)?;
    let answer = match region {
        Some(name) => client.call_leader(&addresses(world.region(name)?), &AdminCall::Tokens).await?.1,
        None => call_primary(world, &AdminCall::Tokens).await?,
    };
    match answer {
        AdminAnswer::Tokens { tokens, age_seconds } => Ok((tokens, age_seconds)),
        other => Err(unexpected(region.unwrap_or("the primary"), &other).into()),
    }
}

fn view(token: &Token) -> serde_json::Value {
    let Token { id, name, grant, subdir, from, expires, .. } = token;
    serde_json::json!({
        "id": id.to_string(), "name": name, "access": grant.access, "operator": grant.is_operator, "subdir": subdir, "from": from,
        "background_jobs": grant.background_jobs, "expires": expires.map(|at| rfc3339(at.0)), "expired": token.has_expired(now()),
    })
}

async fn list(world: &Deployment, volume: Option<&str>, region: Option<&str>, json: bool) -> Result<(), CliError> {
    world.volume(volume)?;
    let (tokens, age) = tokens(world, region).await?;
    if json {
        print_json(&serde_json::json!({ "tokens": tokens.iter().map(view).collect::<Vec<_>>(), "age_seconds": age }));
        return Ok(());
    }
    let mut table = Table::new(&["ID", "NAME", "ACCESS", "SUBDIR", "FROM", "JOBS", "EXPIRES"]);
    for token in &tokens {
        let access = if token.grant.is_operator { "operator".to_owned() } else { token.grant.access.to_string() };
        let from = if token.from.is_empty() { "any".to_owned() } else { token.from.join(",") };
        let jobs = if token.grant.background_jobs { "yes" } else { "no" }.to_owned();
        let expires = token.expires.map_or("never".to_owned(), |at| rfc3339(at.0));
        let expires = if token.has_expired(now()) { format!("{expires} (expired)") } else { expires };
        table.row(vec![token.id.to_string(), token.name.clone(), access, token.subdir.clone(), from, jobs, expires]);
    }
    print(&table.render());
    match (region, age) {
        (Some(region), None) => print(&format!("{region} does not hear its primary, and does not know how old this list is\n")),
        (Some(region), Some(age)) if age > 0.0 => print(&format!("this list of {region} is up to {} old\n", seconds(age))),
        _ => {}
    }
    Ok(())
}

async fn revoke(world: &Deployment, volume: &str, text: &str) -> Result<(), CliError> {
    world.volume(Some(volume))?;
    let (known, _) = tokens(world, None).await?;
    let Some(id) = TokenId::parse(text).filter(|id| known.iter().any(|token| token.id == *id)) else {
        // The error omits the argument, which may be a secret that was pasted by mistake.
        return Err(CliError::failed(format!("{volume} has no token with this id"), "`farshore token list` shows the ids"));
    };
    call_primary(world, &AdminCall::TokenRevoke { id }).await?;
    print(&format!("token {id} is revoked; the bucket keys in its file work until you change them\n"));
    for region in mirrors_behind(world, id, false).await {
        note(&format!(
            "{region} has not confirmed it: there the token may work until it has caught up, and after a failover to it"
        ));
    }
    Ok(())
}

/// Waits briefly until every cluster has the token (`has`) or has dropped it. Returns the regions that have not confirmed that.
async fn mirrors_behind(world: &Deployment, id: TokenId, has: bool) -> Vec<&str> {
    let is_behind = async |region: &str| {
        let agreed = async {
            while !tokens(world, Some(region)).await.is_ok_and(|(known, _)| known.iter().any(|token| token.id == id) == has) {
                tokio::time::sleep(MIRROR_POLL).await;
            }
        };
        tokio::time::timeout(MIRROR_WAIT, agreed).await.is_err()
    };
    let asked = world.topology.clusters().map(async |region| is_behind(&region.name).await.then_some(region.name.as_str()));
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
