//! Worlds whose network the harness controls: each region in a network namespace of its own with a [`Line`] between them, and a
//! proxy in front of each bucket.
//!
//! Clients get a second topology, which names the proxies instead of the buckets' servers. Nodes never talk to buckets, and run on
//! the first one.

use crate::bucket_proxy::BucketProxy;
use crate::faults::Faults;
use crate::line::{End, Line, LineSpec};
use crate::namespace::Namespace;
use crate::world::{MIRROR, PRIMARY, Preloaded, UP_WITHIN};
use crate::{Output, World, WorldOptions, topology};
use farshore_types::topology::{Topology, bucket_process};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

const REGIONS: [&str; 2] = [PRIMARY, MIRROR];
/// The key of a namespace that all regions share.
const EVERYWHERE: &str = "*";

/// The network of a world.
pub(crate) struct Network {
    /// The topology of clients.
    clients: PathBuf,
    /// The home directory of all commands, by which a stored topology can name files of the world.
    home: Option<PathBuf>,
    /// `None` if all processes share the harness's own network.
    line: Option<Line>,
    buckets: BTreeMap<&'static str, BucketProxy>,
    namespaces: BTreeMap<&'static str, Namespace>,
}

impl Network {
    /// Puts proxies in front of the buckets of the topology in `text`, and a line in front of each.
    pub fn shared(text: &str, root: &Path) -> Network {
        Network::make(text, root, Namespace::own, BucketProxy::start_behind_line, |_, _, _| None)
    }

    /// Gives each region a namespace, and connects them by a line.
    pub fn apart(text: &str, root: &Path, spec: LineSpec) -> Network {
        Network::make(text, root, Namespace::create, BucketProxy::start, |servers, clients, namespaces| {
            let end = |region| {
                // The checks that nodes run for `farshore doctor` know the servers of the buckets, and not their proxies.
                let server = (format!("server-{region}"), bucket_address(servers, region));
                End { region, namespace: &namespaces[region], listeners: [listeners(clients, region), vec![server]].concat() }
            };
            Some(Line::between(REGIONS.map(end), spec))
        })
    }

    /// Puts the whole world into one namespace, in which every port is free.
    pub fn private(root: &Path) -> Network {
        let namespaces = [(EVERYWHERE, Namespace::create())].into();
        Network {
            clients: root.join("topology.toml"),
            home: Some(root.to_owned()),
            line: None,
            buckets: BTreeMap::new(),
            namespaces,
        }
    }

    fn make(
        text: &str,
        root: &Path,
        namespace: impl Fn() -> Namespace,
        proxy: impl Fn(&Namespace, SocketAddr, SocketAddr) -> BucketProxy,
        line: impl FnOnce(&Topology, &Topology, &BTreeMap<&'static str, Namespace>) -> Option<Line>,
    ) -> Network {
        let servers = Topology::parse(text, root).expect("the harness writes correct topologies");
        let served = REGIONS.map(|region| bucket_address(&servers, region));
        let moved = |old| if served.contains(&old) { SocketAddr::new(old.ip(), topology::free_port()) } else { old };
        let topology = servers.readdressed(moved).expect("a topology with other ports is correct");
        let clients = root.join("clients.toml");
        std::fs::write(&clients, &topology.text).expect("the temporary directory can be written");
        let namespaces: BTreeMap<_, _> = REGIONS.map(|region| (region, namespace())).into();
        let bucket = |region| {
            let (address, server) = (bucket_address(&topology, region), bucket_address(&servers, region));
            (region, proxy(&namespaces[region], address, server))
        };
        let buckets = REGIONS.map(bucket).into();
        let line = line(&servers, &topology, &namespaces);
        Network { clients, home: None, line, buckets, namespaces }
    }

    /// Makes a client's command run in a region.
    pub fn place(&self, region: &str, command: &mut Command) {
        command.env("FARSHORE_TOPOLOGY", &self.clients).envs(self.home.iter().map(|home| ("HOME", home)));
        self.namespace(region).enter(command);
    }

    fn namespace(&self, region: &str) -> &Namespace {
        self.namespaces
            .get(region)
            .or(self.namespaces.get(EVERYWHERE))
            .unwrap_or_else(|| panic!("the world has no region {region}"))
    }
}

/// Makes a namespace for each region of a topology, the primary's first, and a line between them. The caller starts the processes.
pub fn connect_regions(topology: &Topology, spec: LineSpec) -> ([Namespace; 2], Line) {
    let namespaces = REGIONS.map(|_| Namespace::create());
    let end = |at: usize| End { region: REGIONS[at], namespace: &namespaces[at], listeners: listeners(topology, REGIONS[at]) };
    let line = Line::between([end(0), end(1)], spec);
    (namespaces, line)
}

fn bucket_address(topology: &Topology, region: &str) -> SocketAddr {
    let bucket = topology.region(region).and_then(|region| region.bucket.embedded.as_ref());
    bucket.expect("each region of a test has an embedded bucket").listen
}

/// The processes that run in a region, and where they listen. The console runs in the first region.
fn listeners(topology: &Topology, region: &str) -> Vec<(String, SocketAddr)> {
    let home = |process: &str| {
        let of_node = topology.node(process).map(|place| place.region.name.as_str());
        let of_bucket = || REGIONS.into_iter().find(|region| process == bucket_process(region));
        of_node.or_else(of_bucket).unwrap_or(REGIONS[0])
    };
    let all = topology.listeners().into_iter().filter(|listener| home(&listener.process) == region);
    all.map(|listener| (listener.process, listener.address)).collect()
}

impl World {
    /// Starts a world whose regions reach each other only by a line. Its tests need root. Commands, mounts and workers run in
    /// their region; what a test itself connects to must be in [`World::inside`].
    pub fn start_apart(options: WorldOptions, line: LineSpec) -> World {
        World::start_apart_with(options, "", line)
    }

    /// The same with additional sections at the end of the topology.
    pub fn start_apart_with(options: WorldOptions, sections: &str, line: LineSpec) -> World {
        World::start_apart_from(|| topology::made(options) + sections, line)
    }

    /// The same with any topology of these two regions.
    pub fn start_apart_from(topology: impl Fn() -> String, line: LineSpec) -> World {
        let network = |text: &str, root: &Path| Some(Network::apart(text, root, line));
        World::begin_in(topology, |_| Preloaded::Nothing, network)
    }

    /// Starts the world of a topology in which tests can cause faults. With a line its regions are apart.
    pub fn start_faulty(topology: impl Fn() -> String, line: Option<LineSpec>) -> World {
        let network = |text: &str, root: &Path| line.map(|line| Network::apart(text, root, line));
        World::begin_in(topology, |root| Preloaded::Faults(Faults::build(root)), network)
    }

    /// Starts an ordinary world with a proxy in front of each bucket, for [`World::bucket_answers`] and [`World::bucket_line`].
    pub fn start_with_bucket_proxies(options: WorldOptions) -> World {
        World::start_with_bucket_proxies_and(options, "")
    }

    /// The same with additional sections.
    pub fn start_with_bucket_proxies_and(options: WorldOptions, sections: &str) -> World {
        let network = |text: &str, root: &Path| Some(Network::shared(text, root));
        World::begin_in(|| topology::made(options) + sections, |_| Preloaded::Nothing, network)
    }

    /// Runs `up`, once for each region that has a network of its own. Returns the first output that reports a failure, or the last.
    pub(crate) fn try_up(&self) -> Output {
        let is_apart = self.network.as_ref().is_some_and(|network| network.line.is_some());
        let up = |region: &str| {
            let flags: &[&str] = if is_apart { &["--region", region] } else { &[] };
            let mut command = self.command_in(region, &[&["up", "--json"][..], flags].concat());
            self.run(command.env("FARSHORE_TOPOLOGY", &self.topology), UP_WITHIN)
        };
        // A mirror starts with a question to its primary.
        let first = up(PRIMARY);
        if is_apart && first.status.success() { up(MIRROR) } else { first }
    }

    fn network(&self) -> &Network {
        self.network.as_ref().expect("the test asked for a world with a line or with proxies")
    }

    /// The line between the regions.
    pub fn line(&self) -> &Line {
        self.network().line.as_ref().expect("the test asked for a world with a line")
    }

    /// Makes any command run in a region.
    pub fn enter(&self, region: &str, command: &mut Command) {
        self.network.iter().for_each(|network| network.namespace(region).enter(command));
    }

    /// Runs `work` on a thread in a region, so that it reaches the processes there.
    pub fn inside<T: Send>(&self, region: &str, work: impl FnOnce() -> T + Send) -> T {
        match &self.network {
            Some(network) => network.namespace(region).run(work),
            None => work(),
        }
    }

    /// The line between a region's bucket and its clients, in a world that was started with proxies. Its ends are `clients` and `bucket`. It
    /// has no limits until a test sets some.
    pub fn bucket_line(&self, region: &str) -> &Line {
        self.network().buckets[region].line().expect("the test asked for a world with proxies")
    }

    /// Makes a bucket answer every request with an HTTP status, for example 503 ("slow down"), or serve again (`None`).
    pub fn bucket_answers(&self, region: &str, status: Option<u16>) {
        self.bucket_answers_to(region, &[], status);
    }

    /// The same for requests of these methods, for example `["PUT"]`.
    pub fn bucket_answers_to(&self, region: &str, methods: &[&str], status: Option<u16>) {
        self.network().buckets[region].answer(methods, status);
    }

    /// The number of requests that a bucket has answered with an error because of [`World::bucket_answers`].
    pub fn bucket_refused(&self, region: &str) -> u64 {
        self.network().buckets[region].refused()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_process_listens_in_one_region() {
        let text = topology::made(WorldOptions { nodes: 1, ..WorldOptions::default() });
        let topology = Topology::parse(&text, "t").unwrap();
        let names = |region| listeners(&topology, region).into_iter().map(|(process, _)| process).collect::<Vec<_>>();
        assert_eq!(names(PRIMARY), ["console", "use-a", "use-a", "bucket-us-east"]);
        assert_eq!(names(MIRROR), ["euw-a", "euw-a", "bucket-eu-west"]);
    }
}
