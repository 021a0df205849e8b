//! This machine as one host of a deployment that `format --listen` has founded: its places, its address and its processes.

use super::process::{self, ProcessSpec};
use super::{registry, units};
use crate::commands::up;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, io_error};
use farshore_control::internal::deployment::dir::DEFAULT_DIR;
use farshore_control::internal::enrollment::Host;
use farshore_control::supervisor::Process;
use farshore_control::{Deployment, Directory};
use farshore_types::topology::{NodeSpec, is_address};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;

const PORT: u16 = 7411;
/// A node's metrics are on 127.0.0.1, at a port that is this much above its own.
const METRICS_OFFSET: u16 = 100;
/// The places that the package's units use.
const SYSTEM: [&str; 2] = ["/etc/farshore/topology.toml", "/var/lib/farshore"];

/// The host's description and its directory, at the places that the flags name or else at the usual ones. Changes nothing.
pub fn plan(world: &DeploymentArgs, node: &str, has_units: bool, is_first: bool) -> Result<(Host, Directory), CliError> {
    let topology = world.topology.clone().unwrap_or_else(|| if has_units { SYSTEM[0] } else { "topology.toml" }.into());
    let topology = std::path::absolute(&topology).map_err(|error| io_error("find", &topology, &error))?;
    let dir =
        world.dir.clone().unwrap_or_else(|| if has_units { SYSTEM[1].into() } else { topology.with_file_name(DEFAULT_DIR) });
    let (host, dir) = (Host::new(node.to_owned(), topology, has_units, is_first), Directory::new(dir));
    if has_units {
        units::check(&host, &dir.root().canonicalize().unwrap_or_else(|_| dir.root().to_owned()))?;
    }
    Ok((host, dir))
}

/// The node that listens at `HOST` or `HOST:PORT`. For a name in DNS it listens on all addresses.
pub fn node_at(name: &str, text: &str) -> Result<NodeSpec, CliError> {
    let node = |listen, advertise| NodeSpec { name: name.to_owned(), listen, advertise, metrics: free_metrics_address(listen) };
    let wrong = |why: String| {
        CliError::usage(format!("--listen: {why}"), "write the address or the name by which other machines reach this one")
    };
    let numeric =
        text.parse::<SocketAddr>().or_else(|_| text.trim_matches(['[', ']']).parse::<IpAddr>().map(|ip| (ip, PORT).into()));
    match numeric {
        Ok(address) if address.ip().is_unspecified() || address.port() == 0 => Err(wrong(format!("nobody can dial {address}"))),
        Ok(address) => Ok(node(address, None)),
        Err(_) => {
            let named = if is_address(text) { text.to_owned() } else { format!("{text}:{PORT}") };
            let found = named.to_socket_addrs().map_err(|error| wrong(format!("{text:?} has no address: {error}")))?;
            let found = found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| wrong(format!("{text:?} has no address")))?;
            let any: IpAddr = if found.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            Ok(node((any, found.port()).into(), Some(named)))
        }
    }
}

/// Metrics have no login, so other machines get them only if the operator says so. Nodes on loopback share a machine, and get none.
fn free_metrics_address(listen: SocketAddr) -> Option<SocketAddr> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, listen.port().checked_add(METRICS_OFFSET)?));
    (!listen.ip().is_loopback() && TcpListener::bind(address).is_ok()).then_some(address)
}

/// Fails unless a new node could listen.
pub fn check_free(node: &NodeSpec) -> Result<(), CliError> {
    TcpListener::bind(node.listen).map(drop).map_err(|error| {
        let fix = match error.kind() {
            std::io::ErrorKind::AddrInUse => "name a free port, as HOST:PORT",
            _ => "name an address of this machine, or its name in DNS if others reach it at another address",
        };
        CliError::failed(format!("--listen: cannot listen on {}: {error}", node.listen), fix)
    })
}

/// The node, its worker, and perhaps the region's console.
pub fn processes(host: &Host, deployment: &Deployment) -> Result<Vec<ProcessSpec>, CliError> {
    let own = [up::spec_of(&Process::Node(host.node.clone())), up::worker_of(&deployment.node(&host.node)?.region.name)];
    let has_console = host.runs_console(&deployment.topology);
    Ok(own.into_iter().chain(has_console.then(|| up::spec_of(&Process::Console))).collect())
}

/// Starts the processes that do not run, without a wait, and lets commands find the deployment from any directory.
pub fn start(host: &Host, deployment: &Deployment) -> Result<(), CliError> {
    let (dir, link) = (&deployment.dir, host.topology.with_file_name(DEFAULT_DIR));
    dir.create()?;
    if link.symlink_metadata().is_err() {
        std::os::unix::fs::symlink(dir.root(), &link).map_err(|error| io_error("make", &link, &error))?;
    }
    registry::add(deployment);
    if host.has_units {
        // Those that an earlier command has started without units would hold the ports.
        process::stop_all(dir)?;
        return units::start(host, deployment);
    }
    for spec in processes(host, deployment)?.iter().filter(|spec| process::alive(dir, &spec.name).is_none()) {
        let mut child = process::start(dir, spec)?;
        std::thread::spawn(move || child.wait());
    }
    Ok(())
}

/// Stops the units, if the host has some. With `for_good` they are removed.
pub fn stop_units(host: &Host, for_good: bool) -> Result<(), CliError> {
    if host.has_units { units::stop(host, for_good) } else { Ok(()) }
}

/// Renames the topology of a deployment that is gone, so that no command takes it for one that runs.
pub fn retire(topology: &Path) -> Result<(), CliError> {
    let link = topology.with_file_name(DEFAULT_DIR);
    if link.is_symlink() && !link.exists() {
        std::fs::remove_file(&link).map_err(|error| io_error("remove", &link, &error))?;
    }
    if topology.exists() {
        let old = topology.with_added_extension("old");
        std::fs::rename(topology, &old).map_err(|error| io_error("rename", topology, &error))?;
        crate::output::note(&format!("the topology is kept as {}", old.display()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_where_others_can_dial_it() {
        let at = |text| node_at("n", text).map(|node| format!("{} {}", node.listen, node.address())).map_err(|error| error.exit);
        assert_eq!(at("10.1.0.11").unwrap(), "10.1.0.11:7411 10.1.0.11:7411");
        assert_eq!(
            [at("fd00::1").unwrap(), at("[fd00::1]:9").unwrap()],
            ["[fd00::1]:7411 [fd00::1]:7411", "[fd00::1]:9 [fd00::1]:9"]
        );
        assert_eq!(at("localhost:9").unwrap(), "0.0.0.0:9 localhost:9");
        assert_eq!([at("0.0.0.0"), at("10.1.0.11:0")], [Err(2), Err(2)]);
    }
}
