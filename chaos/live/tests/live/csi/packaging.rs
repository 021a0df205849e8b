//! The chart, its manifest, the commands of the page, and the driver's conformance.

use super::{Driver, Kubelet, MIB, ONE_NODE, Pod, create, fill, used};
use farshore_csi::proto::r#use::Mode;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{World, binary, fuse, pages, process};
use farshore_types::topology::Topology;
use std::fs;
use std::path::Path;
use std::process::Command;

const MANIFEST: &str = include_str!("../../../../../packaging/kubernetes/csi.yaml");

const PAGE: &str = "access/KUBERNETES.md";

#[track_caller]
fn output(command: &mut Command) -> String {
    process::succeed(command, 10 * SOON)
}

#[test]
#[ignore = "needs csi-sanity, which `./verify --all csi` installs"]
fn csi_sanity_passes_whole() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    let driver = Driver::start(&world, "driver", "--controller --node a --region us-east -o cache-size=0");
    let mut command = Command::new("csi-sanity");
    command.args(["--ginkgo.no-color", "--csi.endpoint"]).arg(&driver.socket);
    command.arg("--csi.mountdir").arg(kubelet.0.join("pod")).arg("--csi.stagingdir").arg(kubelet.0.join("staging"));
    let said = output(&mut command);
    let summary = said.lines().find_map(|line| line.strip_prefix("SUCCESS! -- ")).unwrap();
    assert!(pages::text(PAGE).contains(summary), "the page must say: {summary}");
}

#[test]
#[ignore = "needs Helm, which `./verify --all csi` installs"]
fn the_manifest_is_what_the_chart_gives() {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging");
    let values = ["--set", "sidecars=SIDECARS,regions.virginia=us-east-1", "--namespace", "farshore"];
    output(Command::new("helm").args(["lint", "--strict"]).args(values).arg(packaging.join("helm/farshore-csi")));
    let rendered =
        output(Command::new("helm").args(["template", "farshore"]).args(values).arg(packaging.join("helm/farshore-csi")));
    assert!(rendered == MANIFEST, "write this into csi.yaml:\n{rendered}");

    let mut helm = Command::new("helm");
    helm.args([
        "template",
        "farshore",
        "--set",
        "defaultRegion=virginia,regions.europe=eu-west-1",
        "--set",
        "importSecret=photos,quota=true,seLinux=true",
    ])
    .args(values)
    .arg(packaging.join("helm/farshore-csi"));
    let with_secret = output(&mut helm);
    assert_fits_the_schemas(&with_secret);
    assert_eq!(with_secret.matches("secretName: \"photos\"").count(), 2, "only the mounters of the two regions get it");
}

#[test]
fn the_manifest_and_the_example_of_the_page_fit_the_schemas_of_kubernetes() {
    assert_fits_the_schemas(&format!("{MANIFEST}\n---\n{}", pages::blocks(PAGE, "claims")));
}

fn assert_fits_the_schemas(all: &str) {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    fs::write(file.path(), all).unwrap();
    let said = output(Command::new("kubernetes-validate").arg("--strict").arg(file.path()));
    assert_eq!(said.matches("INFO").count(), all.matches("\nkind: ").count(), "{said}");
}

/// Runs the commands of the page in the directory `operator`, with these shell functions for the two that would need a cluster.
fn install(world: &World, functions: &str) {
    let secret = world.scratch("operator");
    let mut text = fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    // As with a cloud's buckets, the topology names the files of their credentials.
    for region in Topology::parse(&text.clone(), "topology.toml").unwrap().regions() {
        let keys = format!("{}.keys", region.name);
        let embedded = text.lines().find(|line| line.contains(&format!("embedded://{}", region.name))).unwrap();
        let named = format!("bucket = {{ url = {:?}, credentials = {{ file = {keys:?} }} }}", region.bucket.url.to_string());
        text = text.replace(embedded, &named);
        fs::copy(world.dir().join("secrets").join(&keys).with_extension("json"), secret.join(&keys)).unwrap();
    }
    fs::write(secret.join("topology.toml"), text).unwrap();
    std::os::unix::fs::symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging"), secret.join("packaging")).unwrap();
    let script = format!("{functions}\n{}", as_tested(&pages::blocks(PAGE, "example")));
    output(world.script(PRIMARY, &script).current_dir(secret));
}

fn as_tested(text: &str) -> String {
    text.replace("files", "demo").replace("virginia", PRIMARY)
}

/// Starts the containers of a manifest as plain processes, with their arguments and without a deployment's directory, and lets a pod write.
async fn run_containers(world: &World, manifest: &str) {
    fuse::require_fuse();
    let kubelet = Kubelet(world.scratch("kubelet"));
    world.scratch("plugins/csi.farshore");
    let place = |path: &str| world.scratch(path).to_str().unwrap().to_owned();
    let filled = [
        ("/var/lib/kubelet/plugins", place("plugins")),
        ("/run/csi", place("run")),
        ("--node-secret=farshore-nodes", format!("--node-credentials={}/credentials.json", place("nodes"))),
        ("/etc/farshore-nodes", place("nodes")),
        ("/tmp/ready", place("run") + "/ready"),
        ("/etc/farshore", place("operator/secret")),
        ("=/cache", format!("={}", place("cache"))),
        ("$(NODE)", "a".to_owned()),
    ];
    let command = |list: &str| {
        let arguments = list.lines().map_while(|line| line.trim().strip_prefix("- ")).map(|it| as_tested(it.trim_matches('"')));
        let metrics = format!("127.0.0.1:{}", world.free_port());
        let arguments = arguments.map(|argument| argument.replace("0.0.0.0:7600", &metrics));
        let mut command = Command::new(binary::farshore());
        command
            .args(arguments.map(|argument| filled.iter().fold(argument, |argument, (path, ours)| argument.replace(path, ours))));
        command.current_dir(world.scratch("empty"));
        command
    };
    let mut commands: Vec<Command> = manifest.split(" args:\n").skip(1).map(command).collect();
    let _worker = tokio::process::Command::from(commands.pop().unwrap()).kill_on_drop(true).spawn().unwrap();
    let containers: Vec<Driver> = commands.iter_mut().map(|command| Driver::run(world, "containers", command)).collect();
    let [_mounter, node, controller] = &containers[..] else { panic!("{manifest}") };
    let claim = create(controller, "pvc-1", MIB, None).await.unwrap();
    let pod = Pod::start(&kubelet, (controller, node), &claim, used(Mode::SingleNodeWriter, &[])).await;
    fill(&pod.path.join("file"), 3).unwrap();
    pod.end(controller, node).await;
    assert_eq!(world.operate(PRIMARY, "cat demo:/claims/pvc-1/file").done().stdout, [1; 3]);
    world.wait_recoverable();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_containers_of_the_manifest_serve_a_pod_with_the_secret_of_the_page() {
    let world = World::start(ONE_NODE);
    // In place of kubectl and Helm, this checks that the files which they are given exist.
    install(
        &world,
        r#"kubectl() { while [ $# != 0 ]; do [ "$1" != --from-file ] || test -d "$2"; shift; done; }; helm() { test -d "$3"; }"#,
    );
    run_containers(&world, MANIFEST).await;
}
