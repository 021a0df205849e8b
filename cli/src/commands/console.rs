//! `farshore console`: the lag page, its API, and `/metrics`.

use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::print;
use crate::topology_file::{World, WorldArgs};
use crate::world::{WorldDir, secrets, tls};
use crate::{shutdown, world::process};
use farshore_console::{ConsoleConfig, LINK_PATH, Login};
use farshore_types::topology::CONSOLE_PROCESS;
use farshore_wire::token::hash;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only print a link to the running console; it works once, and ends the link before
    #[arg(long)]
    pub link: bool,
    #[command(flatten)]
    pub world: WorldArgs,
}

/// Restarts the console of a world on this machine, if it runs.
pub async fn restart(world: &World) -> Result<(), CliError> {
    if process::alive(&world.dir, CONSOLE_PROCESS).is_some() {
        process::stop_one(&world.dir, CONSOLE_PROCESS)?;
        super::up::start_console(world).await?;
    }
    Ok(())
}

pub async fn run(args: Args) -> Done {
    let world = args.world.running()?;
    let Some(address) = world.topology.console else {
        return Err(CliError::usage("the topology has no console", "add [console] listen = \"127.0.0.1:7400\""));
    };
    if args.link {
        print(&(link(&world.dir, address)? + "\n"));
        return Ok(EXIT_DONE);
    }
    let failed = |error: std::io::Error| {
        CliError::failed(format!("`console.listen`: cannot listen on {address}: {error}"), "free the port, or change the key")
    };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let dir = world.dir.clone();
    let volume = world.volume(None)?.name.clone();
    let pid_of = Arc::new(move |name: &str| process::alive(&dir, name).map(|file| file.pid));
    let (identity, login) = (world.identity()?, login(&world.dir, address)?);
    let config = ConsoleConfig { identity, login, topology: world.topology, volume, pid_of };
    tracing::info!(%address, "the console listens");
    farshore_console::serve(config, listener, shutdown::requested()).await.map_err(failed)?;
    Ok(EXIT_DONE)
}

/// Makes the link with which a browser gets the console's cookie.
pub fn link(dir: &WorldDir, address: SocketAddr) -> Result<String, CliError> {
    let code = secrets::draw_code();
    tls::write(&dir.console_secret("link"), &code)?;
    Ok(format!("http://{address}{LINK_PATH}{code}"))
}

/// The cookie outlives the process, because `apply` restarts that. Removing its file and restarting the console ends all logins.
fn login(dir: &WorldDir, address: SocketAddr) -> Result<Login, CliError> {
    let (file, link) = (dir.console_secret("cookie"), dir.console_secret("link"));
    let value = std::fs::read_to_string(&file).ok().filter(|value| !value.is_empty()).unwrap_or_else(secrets::draw_code);
    tls::write(&file, &value)?;
    // Of two requests with the same code, only one removes the file.
    let redeem = move |code: &str| {
        std::fs::read(&link).is_ok_and(|known| hash(&known) == hash(code.as_bytes())) && std::fs::remove_file(&link).is_ok()
    };
    Ok(Login { cookie: format!("farshore-{}={value}", address.port()), redeem: Box::new(redeem) })
}
