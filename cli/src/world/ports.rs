//! Checks that the topology's addresses are free, and finds free ports for the demonstration.

use crate::error::CliError;
use farshore_types::topology::{Listener, Topology, TopologyError};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};

/// Ports for the demonstration. They are below Linux's range for outgoing connections, because such a connection could take a
/// listener's port while its process is down.
const DRAWN: std::ops::Range<u16> = 12_000..32_000;

/// Fails at the first address that cannot be bound. Skips the listeners of processes that already run.
pub fn check_free(topology: &Topology, runs: impl Fn(&str) -> bool) -> Result<(), CliError> {
    topology.listeners().iter().filter(|listener| !runs(&listener.process)).try_for_each(check)
}

fn check(listener: &Listener) -> Result<(), CliError> {
    let Listener { key, process, address } = listener;
    match TcpListener::bind(address) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            let what =
                format!("`{key}`: port {} is held by something else ({process} is to listen on {address})", address.port());
            let mend = format!("stop what holds it (`ss -ltnp 'sport = :{}'` names it), or change the key", address.port());
            Err(CliError::failed(what, mend))
        }
        Err(error) => {
            let what = format!("`{key}`: {process} cannot listen on {address}: {error}");
            Err(CliError::failed(what, "change the key to an address of this machine"))
        }
    }
}

/// Moves a topology to ports that are free now, so that a demonstration can run beside other worlds.
pub fn on_free_ports(topology: &Topology) -> Result<Topology, TopologyError> {
    // Keeps every port bound until all are chosen, so that none is chosen twice.
    let mut bound: Vec<TcpListener> = Vec::new();
    // Starts at a random port, so that two demonstrations that begin together do not choose the same ports.
    let mut next = rand::random_range(DRAWN);
    topology.readdressed(|old| {
        for _ in DRAWN {
            next = if next + 1 < DRAWN.end { next + 1 } else { DRAWN.start };
            let address = SocketAddr::new(old.ip(), next);
            if let Ok(listener) = TcpListener::bind(address) {
                bound.push(listener);
                return address;
            }
        }
        old
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that another test is starting has copies of this one's sockets for a moment, also of those that were just closed.
    fn soon<T, E>(attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
        let pause = |_: &E| std::thread::sleep(std::time::Duration::from_millis(50));
        (0..200).find_map(|_| attempt().inspect_err(pause).ok()).map_or_else(&attempt, Ok)
    }

    #[test]
    fn a_held_port_is_named_with_its_key_and_our_own_process_is_no_obstacle() {
        let topology = Topology::parse(include_str!("../../../topology.toml"), "t").unwrap();
        let topology = on_free_ports(&topology).unwrap();
        soon(|| check_free(&topology, |_| false)).unwrap();
        let address = topology.node("euw-b").unwrap().node.listen;
        let _held = soon(|| TcpListener::bind(address)).unwrap();
        let error = check_free(&topology, |name| name != "euw-b").unwrap_err();
        assert!(error.what.contains("region.eu-west.nodes[1].listen"), "{error}");
        assert!(error.what.contains(&address.port().to_string()) && !error.mend.is_empty(), "{error}");
        soon(|| check_free(&topology, |name| name == "euw-b")).unwrap();
    }
}
