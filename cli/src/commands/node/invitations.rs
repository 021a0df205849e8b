//! `farshore node invite | invitations | revoke | join`: how a deployment of `format --listen` gets further hosts.

use crate::bucket_args::{CredentialArgs, region_url};
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::moment::positive_duration;
use crate::output::{Table, note, print, print_json, print_outcome};
use crate::terminal;
use crate::world::shared_keys::Origin;
use crate::world::{host, unit_environment};
use farshore_control::internal::deployment::tls;
use farshore_control::internal::enrollment::{Host, Invitation, KEYS_SUFFIX, NewBucket};
use farshore_control::{Deployment, Error};
use farshore_disk::text;
use farshore_objects::BucketUrl;
use farshore_types::rfc3339;
use farshore_types::topology::Topology;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const INVITE_HELP: &str = "\
Run it on any host of a deployment that `farshore format --listen` has made. The invitation works once, and whoever has it until then can become a node with all rights. \
A region that gets its first node mirrors all volumes.";

pub const JOIN_HELP: &str = "\
This machine makes its own key, gets its certificate, the CA's key and the topology from the inviting host, starts its node and a worker, and waits until the \
cluster has the node. Voters are odd in number, so the second node of a region stands by until a third one joins. The command can be repeated.";

#[derive(Debug, clap::Args)]
pub struct InviteArgs {
    /// The name of the new node
    name: String,
    /// Its region, which may be a new one [default: the only one with nodes]
    #[arg(long)]
    region: Option<String>,
    /// The bucket of a new region: its URL, an address as in JuiceFS, or the path of a directory
    #[arg(long, value_name = "URL", requires = "region")]
    bucket: Option<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// How long the invitation is valid, at most 7d
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = positive_duration)]
    expires: Duration,
    /// Write it to this new file, which only its owner can read [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    world: DeploymentArgs,
}

#[derive(Debug, clap::Args)]
pub struct JoinArgs {
    /// The file with the invitation [default: standard input]
    file: Option<PathBuf>,
    /// The address or the name by which other machines reach this one, on port 7411 or as HOST:PORT
    #[arg(long, value_name = "HOST")]
    listen: String,
    /// Install units of systemd, which start the node at every boot. Its files are then in /etc/farshore and /var/lib/farshore
    #[arg(long)]
    systemd: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

fn new_bucket(args: &InviteArgs, own: Option<&Host>) -> Result<(Option<NewBucket>, Option<Origin>), CliError> {
    let Some((bucket, region)) = args.bucket.as_ref().zip(args.region.as_ref()) else {
        return args.credentials.check_unused().map(|()| (None, None));
    };
    let url = BucketUrl::parse(&region_url(bucket)?)
        .map_err(|error| CliError::usage(format!("--bucket: {}", error.rule), error.fix))?;
    let file = format!("{region}{KEYS_SUFFIX}");
    let source = args.credentials.get(&url)?;
    unit_environment::check_further(own, source.as_ref(), url.kind())?;
    let (credentials, keys) = source.as_ref().map(|source| source.declared(&url, file.as_ref(), true)).transpose()?.unzip();
    let bucket = NewBucket { url: url.to_string(), credentials, keys: keys.flatten() };
    let origin = Origin::of(source.as_ref(), bucket.keys.as_ref(), own.is_some_and(|own| own.has_units))?;
    Ok((Some(bucket), origin))
}

pub async fn invite(args: InviteArgs) -> Done {
    if let Some(file) = args.out.as_ref().filter(|file| file.exists()) {
        return Err(CliError::usage(format!("--out: {} exists", file.display()), "name a new file"));
    }
    let deployment = args.world.location().declared()?;
    let own = Host::load(&deployment.dir)?;
    let (bucket, origin) = new_bucket(&args, own.as_ref())?;
    let invitation = deployment.invite(&args.name, args.region.as_deref(), bucket, args.expires).await?;
    if let Some((own, origin)) = own.zip(origin).filter(|_| deployment.topology.region(&invitation.region).is_none()) {
        origin.follow(&deployment.dir, &own.topology.with_file_name(format!("{}{KEYS_SUFFIX}", invitation.region)))?;
    }
    let line = invitation.text() + "\n";
    match &args.out {
        Some(file) => tls::write(file, &line)?,
        None => print(&line),
    }
    let Invitation { id, node, region, expires_us, .. } = &invitation;
    if let Some(member) = deployment.topology.node(node) {
        note(&format!(
            "note: the topology has {node} already, so the invitation is only for a host at {}",
            member.node.address()
        ));
    }
    note(&format!(
        "invitation {id} lets one host join as {node} in {region} until {}, by `farshore node join`",
        rfc3339(*expires_us)
    ));
    Ok(EXIT_DONE)
}

pub async fn list(world: &DeploymentArgs, json: bool) -> Done {
    let all = world.location().declared()?.invitations().await?;
    if json {
        print_json(&all);
        return Ok(EXIT_DONE);
    }
    let mut table = Table::new(&["ID", "NODE", "REGION", "STATE", "EXPIRES", "USED"]);
    for it in all {
        let used = it.used.zip(it.used_from).map_or_else(|| "-".to_owned(), |(time, from)| format!("{time} by {from}"));
        table.row(vec![it.id, it.node, it.region, format!("{:?}", it.state).to_lowercase(), it.expires, used]);
    }
    print(&table.render());
    Ok(EXIT_DONE)
}

pub async fn revoke(world: &DeploymentArgs, id: &str) -> Done {
    let revoked = world.location().declared()?.revoke_invitation(id).await?;
    print(&format!("invitation {} for {} is revoked\n", revoked.id, revoked.node));
    Ok(EXIT_DONE)
}

fn read(file: Option<&Path>) -> Result<Invitation, CliError> {
    let bytes = match file.filter(|file| *file != "-") {
        // The error would repeat the word, which has the secret.
        Some(word) if word.to_string_lossy().starts_with("farshore-invitation:") => {
            let fix = "other users see arguments, so revoke this one; pass a new one in a file or on the standard input";
            return Err(CliError::usage("the argument is an invitation, and not the name of its file", fix));
        }
        Some(file) => text::read(file).map(String::into_bytes).map_err(|error| io_error("read", file, &error))?,
        None => {
            if std::io::stdin().is_terminal() {
                note("paste the invitation, and end with Ctrl-D");
            }
            let read = text::bytes(std::io::stdin().lock(), text::SETTINGS_BYTES_MAX);
            read.map_err(|error| io_error("read", "the standard input".as_ref(), &error))?
        }
    };
    Ok(Invitation::parse(&bytes)?)
}

pub async fn join(args: JoinArgs) -> Done {
    let invitation = read(args.file.as_deref())?;
    let node = host::node_at(&invitation.node, &args.listen)?;
    let (mut own, dir) = host::plan(&args.world, &node.name, args.systemd, false)?;
    match Host::load(&dir)? {
        Some(known) => own.has_units |= known.has_units,
        None => host::check_free(&node)?,
    }
    let failed = |error: CliError| Error::failed(error.what, error.mend);
    let prepare =
        |topology: &Topology| if own.has_units { unit_environment::write(&own, topology).map_err(failed) } else { Ok(()) };
    let start = |deployment: &Deployment| host::start(&own, deployment).map_err(failed);
    print_outcome(&invitation.join((&dir, &own), &node, &terminal::context(args.json), &prepare, &start).await?, args.json);
    Ok(EXIT_DONE)
}
