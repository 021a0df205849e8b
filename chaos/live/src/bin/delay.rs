//! Provides an emulated link with a delay to the scripts in `bench`, until it is killed. `ROUND_TRIP` is in milliseconds.
//!
//! - `delay ROUND_TRIP TOPOLOGY` makes a network namespace for each of the topology's two regions, and connects them. It prints the
//!   paths of both, the primary's first.
//! - `delay ROUND_TRIP FRONT SERVER` leads from one address to a server at another. It prints the first address when it listens there.

use farshore_live::namespace::Namespace;
use farshore_live::{Line, LineSpec, connect_regions};
use farshore_types::topology::Topology;
use std::net::SocketAddr;
use std::time::Duration;

const USAGE: &str = "usage: delay ROUND_TRIP TOPOLOGY, or delay ROUND_TRIP FRONT SERVER";

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (round_trip_ms, ends) = arguments.split_first().expect(USAGE);
    let spec = LineSpec { bytes_per_second: None, delay: Duration::from_millis(round_trip_ms.parse().expect(USAGE)) / 2 };
    match ends {
        [file] => {
            let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{file} cannot be read: {error}"));
            let topology = Topology::parse(&text, file).unwrap_or_else(|error| panic!("{error}"));
            let (namespaces, _line) = connect_regions(&topology, spec);
            serve(&namespaces.each_ref().map(Namespace::path).join(" "));
        }
        [front, server] => {
            let address = |text: &str| text.parse::<SocketAddr>().expect(USAGE);
            let namespace = Namespace::own();
            let line = Line::before("server", &namespace, address(front), address(server));
            line.set(spec);
            serve(front);
        }
        _ => panic!("{USAGE}"),
    }
}

/// Says that the link is ready, and waits while the namespaces' threads carry its bytes.
fn serve(ready: &str) {
    println!("{ready}");
    loop {
        std::thread::park();
    }
}
