//! A program that links only this library runs a node of a topology.

use farshore_control::internal::deployment::tls;
use farshore_node::{Deployment, Directory, ErrorKind, configure};
use farshore_types::topology::Topology;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::doctor::Severity;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_from_a_topology_and_examines_its_machine_without_the_command_line() {
    let temp = tempfile::tempdir().unwrap();
    let (_reserved, address) = crate::reserve_address();
    let text = format!(
        "format = 1\nname = \"demo\"\n[region.here]\nnodes = [{{ name = \"one\", listen = \"{address}\" }}]\n\
         bucket = {{ url = \"file://{}/bucket\" }}\n[volume.demo]\ninitial_primary = \"here\"\n",
        temp.path().display()
    );
    let (topology, dir) = (Topology::parse(&text, "built-in topology").unwrap(), Directory::new(temp.path().join("data")));
    dir.create().unwrap();
    tls::ensure(&dir, &topology).unwrap();
    let deployment = Deployment::new(topology, dir, None);
    assert_eq!(configure(&deployment, "two").await.err().map(|error| error.kind), Some(ErrorKind::Invalid));
    let config = configure(&deployment, "one").await.unwrap();
    assert!(config.companion.is_some(), "it writes backups");
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let running = tokio::spawn(farshore_node::run(config, Box::pin(async { stopped.await.unwrap_or_default() })));
    let (client, call) = (deployment.admin(WITHIN).unwrap(), AdminCall::Examine);
    let answer = deployment.context.wait("the node", WITHIN).retry(|| client.call(&address, &call)).await.unwrap();
    let AdminAnswer::Examined { findings } = answer else { panic!("{answer:?}") };
    assert!(findings.iter().any(|finding| finding.subject == "bucket here"), "{findings:?}");
    assert!(findings.iter().any(|finding| finding.check == "flush" && finding.severity < Severity::Failed), "{findings:?}");
    stop.send(()).unwrap();
    tokio::time::timeout(WITHIN, running).await.unwrap().unwrap().unwrap();
}
