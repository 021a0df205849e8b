//! `farshore console`: the operator's pages, their API, and `/metrics`.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, io_error};
use crate::output::{print, seconds};
use crate::{shutdown, world::process};
use axum::http::Request;
use farshore_console::{ConsoleOptions, LINK_PATH, Login, OPERATOR_CODE, Post, last_poll_us};
use farshore_control::Deployment;
use farshore_control::Directory;
use farshore_control::internal::deployment::secrets;
use farshore_control::internal::deployment::tls;
use farshore_objects::remote::{Http, causes};
use farshore_types::topology::CONSOLE_PROCESS;
use farshore_wire::parts::STOPPED_SECONDS;
use farshore_wire::token::hash;
use farshore_wire::wall_us;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only print a link to the running console; it works once, and the previous link expires
    #[arg(long)]
    pub link: bool,
    /// Allow actions to everyone who has the link: pause, limit, restart, change the primary or the target regions
    #[arg(long, requires = "link")]
    pub operator: bool,
    #[command(flatten)]
    pub metrics: crate::exporter::MetricsArgs,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

/// Records the path of the topology's file before a console starts on the world's copy of it.
pub fn record_origin(world: &Deployment) -> Result<(), CliError> {
    let (origin, note) = (std::path::absolute(&world.topology.origin).ok(), world.dir.console_origin());
    let Some(origin) = origin.filter(|origin| origin.is_file() && *origin != world.dir.topology()) else { return Ok(()) };
    farshore_disk::write_durably(&note, origin.as_os_str().as_bytes(), 0o600).map_err(|error| io_error("write", &note, &error))
}

/// Changes of the regions go to the operator's own file. If they went to the deployment's copy, the next `apply` would undo them.
pub fn origin(given: &DeploymentArgs, world: &Deployment) -> Option<PathBuf> {
    let is_on_copy = given.topology.as_ref() == Some(&world.dir.topology());
    let origin = std::fs::read(world.dir.console_origin()).ok().filter(|_| is_on_copy);
    origin.map(|path| PathBuf::from(OsString::from_vec(path)))
}

pub async fn run(args: Args) -> Done {
    let world = args.world.location().running()?;
    let Some(address) = world.topology.console else {
        return Err(CliError::usage("the topology has no console", "add [console] listen = \"127.0.0.1:7400\""));
    };
    if args.link {
        if !world.dir.console_secret("cookie").exists() {
            let what = format!("no console has run in {}", world.dir.root().display());
            return Err(CliError::failed(what, "name its directory with --dir; that of the package's unit is /var/lib/farshore"));
        }
        print(&(link(&world.dir, address, args.operator)? + "\n"));
        return Ok(EXIT_DONE);
    }
    let failed = |error: std::io::Error| {
        CliError::failed(format!("`console.listen`: cannot listen on {address}: {error}"), "free the port, or change the key")
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    args.metrics.relay(address).await?;
    let dir = world.dir.clone();
    let pid_of = Arc::new(move |name: &str| process::alive(&dir, name).map(|file| file.pid));
    let login = login(&world.dir, address)?;
    let webhook = world.topology.webhook.as_ref().map(|file| webhook(world.topology.base_dir().join(file))).transpose()?;
    let (location, topology_to_edit) = (args.world.location(), origin(&args.world, &world));
    let options = ConsoleOptions { location, topology_to_edit, login, pid_of, webhook };
    tracing::info!(%address, "the console listens");
    farshore_console::serve_deployment(options, listener, shutdown::requested()).await?;
    Ok(EXIT_DONE)
}

/// Reads the URL from the file for each post. Errors never include the URL, which may be a secret (law 31).
fn webhook(file: PathBuf) -> Result<Post, CliError> {
    let http = Http::for_keys().map_err(|why| CliError::failed(format!("no client for the webhook: {why}"), ""))?;
    Ok(Box::new(move |body| {
        let (http, file) = (http.clone(), file.clone());
        Box::pin(async move {
            let path = file.clone();
            let url = tokio::task::spawn_blocking(move || farshore_disk::text::read(&path))
                .await
                .unwrap_or_else(|error| Err(error.into()));
            let url = url.map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            let request =
                Request::post(url.trim()).header("content-type", "application/json").header("content-length", body.len());
            let request = request.body(body.into()).map_err(|_| format!("{} has no URL", file.display()))?;
            let status = http.send(request).await.map_err(|error| causes(&*error))?.status();
            if status.is_success() { Ok(()) } else { Err(format!("it answers {status}")) }
        })
    }))
}

/// Returns a warning if a console has run on this machine and has stopped polling.
pub fn silence(world: &Deployment) -> Option<String> {
    let polled_us = last_poll_us(&world.dir.console()).filter(|_| world.topology.console.is_some())?;
    let age = wall_us().saturating_sub(polled_us) as f64 / 1e6;
    let started = std::fs::metadata(world.dir.pid_file(CONSOLE_PROCESS)).and_then(|file| file.modified());
    let is_new = started.is_ok_and(|at| at.elapsed().is_ok_and(|since| since.as_secs_f64() < STOPPED_SECONDS));
    (age >= STOPPED_SECONDS && !is_new)
        .then(|| format!("the console has finished no poll for {}, so its pages and events miss what happens", seconds(age)))
}

/// Makes the link with which a browser gets the console's cookie, and an operator also the key for actions.
pub fn link(dir: &Directory, address: SocketAddr, is_operator: bool) -> Result<String, CliError> {
    let code = [if is_operator { OPERATOR_CODE } else { "" }, &secrets::draw_code()].concat();
    tls::write(&dir.console_secret("link"), &code)?;
    Ok(format!("http://{address}{LINK_PATH}{code}"))
}

/// The cookie outlives the process, because `apply` restarts the console. Removing its file and restarting the console ends all logins.
fn login(dir: &Directory, address: SocketAddr) -> Result<Login, CliError> {
    let (file, link) = (dir.console_secret("cookie"), dir.console_secret("link"));
    let value = std::fs::read_to_string(&file).ok().filter(|value| !value.is_empty()).unwrap_or_else(secrets::draw_code);
    tls::write(&file, &value)?;
    // Of two requests with the same code, only one removes the file.
    let redeem = move |code: &str| {
        std::fs::read(&link).is_ok_and(|known| hash(&known) == hash(code.as_bytes())) && std::fs::remove_file(&link).is_ok()
    };
    Ok(Login { cookie: format!("farshore-{}={value}", address.port()), redeem: Box::new(redeem) })
}
