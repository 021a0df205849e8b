//! Several volumes behind one listener: each has its own group, which starts, fails and is removed alone.

use farshore_control::internal::deployment::tls;
use farshore_node::{Deployment, Directory, configure_volumes, run_volumes};
use farshore_types::topology::Topology;
use farshore_types::{Grant, Token, TokenId, Uuid};
use farshore_wire::admin::{AdminAnswer, AdminCall, Health, NewMember};
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::tls::{Holder, Identity, Material};
use farshore_wire::token;
use std::fs;
use std::panic::Location;
use std::path::PathBuf;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const WITHIN: Duration = Duration::from_secs(60);

/// What stops a node, and its task.
type Running = (oneshot::Sender<()>, JoinHandle<()>);

/// The nodes `n0`, `n1` and so on of one region, in this process.
struct Nodes {
    temp: tempfile::TempDir,
    addresses: Vec<String>,
    _reserved: Vec<TcpSocket>,
    running: Vec<Running>,
}

impl Nodes {
    async fn start(count: usize, volumes: &[&str]) -> Nodes {
        let (reserved, addresses) = (0..count).map(|_| crate::reserve_address()).unzip();
        let mut nodes = Nodes { temp: tempfile::tempdir().unwrap(), addresses, _reserved: reserved, running: vec![] };
        nodes.declare(volumes, "");
        let deployment = nodes.deployment();
        deployment.dir.create().unwrap();
        tls::ensure(&deployment.dir, &deployment.topology).unwrap();
        nodes.run().await;
        nodes
    }

    fn file(&self) -> PathBuf {
        self.temp.path().join("topology.toml")
    }

    /// Writes the topology. `last` has further keys of the last volume.
    fn declare(&self, volumes: &[&str], last: &str) {
        let node = |(at, address): (usize, &String)| format!("{{ name = \"n{at}\", listen = \"{address}\" }}");
        let nodes = self.addresses.iter().enumerate().map(node).collect::<Vec<_>>().join(", ");
        let bucket = format!("bucket = {{ url = \"file://{}/bucket\" }}", self.temp.path().display());
        let volumes: Vec<_> = volumes.iter().map(|name| format!("[volume.{name}]\ninitial_primary = \"here\"\n")).collect();
        let text = format!("format = 1\nname = \"demo\"\n[region.here]\nnodes = [{nodes}]\n{bucket}\n{}{last}", volumes.concat());
        fs::write(self.file(), text).unwrap();
    }

    fn deployment(&self) -> Deployment {
        let topology = Topology::parse(&fs::read_to_string(self.file()).unwrap(), self.file()).unwrap();
        Deployment::new(topology, Directory::new(self.temp.path().join("data")), None)
    }

    async fn run(&mut self) {
        let (deployment, names) = (self.deployment(), (0..self.addresses.len()).map(|at| format!("n{at}")).collect::<Vec<_>>());
        for volumes in futures::future::join_all(names.iter().map(|name| configure_volumes(&deployment, name))).await {
            let (stop, stopped) = oneshot::channel::<()>();
            let shutdown = Box::pin(async { stopped.await.unwrap_or_default() });
            let run = run_volumes(volumes.unwrap(), shutdown);
            // A node that does not start shows only as a wait that never ends, so its error is printed at once.
            self.running.push((stop, tokio::spawn(async { run.await.unwrap() })));
        }
    }

    async fn stop(&mut self) {
        for (stop, task) in std::mem::take(&mut self.running) {
            stop.send(()).unwrap();
            tokio::time::timeout(WITHIN, task).await.unwrap().unwrap();
        }
    }

    fn operator(&self, volume: &str) -> AdminClient {
        AdminClient::new(self.deployment().identity().unwrap(), volume, WITHIN)
    }

    async fn call(&self, volume: &str, call: AdminCall) -> Result<AdminAnswer, AdminError> {
        self.operator(volume).call(&self.addresses[0], &call).await
    }

    async fn health(&self, volume: &str, at: usize) -> Health {
        let client = self.operator(volume);
        until(async || client.health(&self.addresses[at]).await.ok()).await
    }

    /// Waits until one of these nodes leads the volume's group, and returns its position.
    async fn leader(&self, volume: &str, among: &[usize]) -> usize {
        let client = self.operator(volume);
        until(async || {
            let health = client.health_of_all(&self.addresses).await;
            among.iter().copied().find(|at| health[*at].as_ref().is_ok_and(|health| health.is_leader))
        })
        .await
    }

    async fn initialize(&self, volume: &str) {
        let mut members = vec![];
        for (at, address) in self.addresses.iter().enumerate() {
            let Health { node: id, name, .. } = self.health(volume, at).await;
            members.push(NewMember { id, name, address: address.clone() });
        }
        until(async || self.call(volume, AdminCall::Initialize { members: members.clone() }).await.ok()).await;
    }

    /// Makes a volume on a single node.
    async fn format(&self, volume: &str, uuid: Uuid) {
        self.initialize(volume).await;
        let record = self.deployment().topology.record(volume, uuid, |_| uuid).unwrap();
        until(async || self.call(volume, AdminCall::Format { volume: record.clone() }).await.ok()).await;
    }

    async fn groups(&self) -> Vec<String> {
        let AdminAnswer::Groups { volumes } = self.call("any", AdminCall::Groups).await.unwrap() else { panic!("no groups") };
        volumes
    }
}

#[track_caller]
fn until<T>(attempt: impl AsyncFn() -> Option<T>) -> impl Future<Output = T> {
    let caller = Location::caller();
    let repeated = async move {
        loop {
            if let Some(found) = attempt().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    async move { tokio::time::timeout(WITHIN, repeated).await.unwrap_or_else(|_| panic!("the wait at {caller} has not ended")) }
}

#[track_caller]
fn assert_refused(answer: Result<AdminAnswer, AdminError>, says: &str) {
    let error = answer.unwrap_err().to_string();
    assert!(error.contains(says), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_gains_a_volume_and_loses_its_first() {
    let mut nodes = Nodes::start(1, &["one"]).await;
    let root = nodes.deployment().dir.node("n0");
    nodes.format("one", Uuid([1; 16])).await;
    assert_refused(nodes.call("two", AdminCall::GroupStart).await, "declares no volume");
    nodes.declare(&["one", "two"], "delete_protection = true\n");
    for _ in 0..2 {
        assert_eq!(nodes.call("two", AdminCall::GroupStart).await, Ok(AdminAnswer::Done));
    }
    nodes.format("two", Uuid([2; 16])).await;
    assert_eq!(nodes.groups().await, ["one", "two"]);
    let files = fs::read_dir(root.join("volumes/two/log/segments")).unwrap();
    assert!(files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() < 2 << 20);

    assert_refused(nodes.call("two", AdminCall::GroupRemove { uuid: None }).await, "delete_protection");
    assert_refused(nodes.call("one", AdminCall::GroupRemove { uuid: Some(Uuid([2; 16])) }).await, "check --dir");
    assert_refused(nodes.call("..", AdminCall::GroupRemove { uuid: None }).await, "a volume's name has only");
    for _ in 0..2 {
        assert_eq!(nodes.call("one", AdminCall::GroupRemove { uuid: Some(Uuid([1; 16])) }).await, Ok(AdminAnswer::Done));
    }
    assert_eq!(nodes.groups().await, ["two"]);
    assert_eq!(fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["volumes"]);
    assert!(nodes.health("two", 0).await.formatted);

    assert_eq!(nodes.call("one", AdminCall::GroupStart).await, Ok(AdminAnswer::Done));
    assert!(!nodes.health("one", 0).await.initialized, "a volume of the same name begins empty");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_reaches_only_its_own_volume_and_learns_no_other_name() {
    let mut nodes = Nodes::start(1, &["mine", "theirs"]).await;
    nodes.format("mine", Uuid([1; 16])).await;
    nodes.format("theirs", Uuid([2; 16])).await;
    let id = TokenId([7; 8]);
    let secret = token::secret(id, [9; 32]);
    let (name, subdir, hash) = ("test".to_owned(), "/".to_owned(), token::hash(secret.as_bytes()));
    let token = Token { id, hash, name, grant: Grant::ALL, subdir, from: vec![], expires: None };
    until(async || nodes.call("mine", AdminCall::TokenAdd { token: token.clone() }).await.ok()).await;
    let material = tls::issue(&nodes.deployment().dir, "demo", Holder::Client, "test", Duration::from_secs(3600)).unwrap();
    let identity = Identity::fixed(Material { token: secret, ..material }).unwrap();
    let [mine, theirs, none] = ["mine", "theirs", "none"].map(|volume| AdminClient::new(identity.clone(), volume, WITHIN));
    let address = nodes.addresses[0].clone();
    assert!(matches!(mine.call(&address, &AdminCall::Tokens).await, Ok(AdminAnswer::Tokens { tokens, .. }) if tokens.len() == 1));
    assert_refused(theirs.call(&address, &AdminCall::Tokens).await, "has never had it");
    for call in [AdminCall::Groups, AdminCall::GroupStart, AdminCall::GroupRemove { uuid: None }] {
        assert_refused(mine.call(&address, &call).await, "cannot list, start or remove");
    }
    let unknown = none.health(&address).await.unwrap_err().to_string();
    assert!(unknown.contains("no volume `none`") && !unknown.contains("theirs"), "{unknown}");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_cannot_start_says_why_and_stops_no_other() {
    let mut nodes = Nodes::start(1, &["one"]).await;
    nodes.format("one", Uuid([1; 16])).await;
    let directory = nodes.deployment().dir.node("n0").join("volumes/two");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("node.json"), "damaged").unwrap();
    nodes.declare(&["one", "two"], "");
    assert_refused(nodes.call("two", AdminCall::GroupStart).await, "node.json cannot be read");
    assert!(nodes.health("one", 0).await.formatted);
    assert_eq!(nodes.groups().await, ["one"]);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resting_groups_hear_their_leader_and_replace_a_lost_one() {
    let mut nodes = Nodes::start(3, &["one", "two", "three"]).await;
    for volume in ["one", "two", "three"] {
        nodes.initialize(volume).await;
    }
    let two = nodes.operator("two");
    let rests = |health: &Result<Health, AdminError>| health.as_ref().is_ok_and(|health| health.is_resting);
    until(async || two.health_of_all(&nodes.addresses).await.iter().all(rests).then_some(())).await;
    let leader = nodes.leader("two", &[0, 1, 2]).await;
    let (client, address) = (nodes.operator("two"), nodes.addresses[leader].clone());
    let answer = |health: Health| health.members.iter().all(|member| member.answers != Some(false)).then_some(());
    until(async || client.health(&address).await.ok().and_then(answer)).await;
    // The node keeps sending the heartbeats of its other groups, which must not count for this one.
    assert_eq!(client.call(&address, &AdminCall::GroupRemove { uuid: None }).await, Ok(AdminAnswer::Done));
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    assert_ne!(nodes.leader("two", &others).await, leader);
    nodes.stop().await;
}
