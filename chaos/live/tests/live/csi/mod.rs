//! `farshore csi`, called as Kubernetes calls it, with real mounts. A real cluster takes part only in `kubernetes`.

mod credentials;
mod outages;
mod packaging;
mod succession;
mod zones;

use crate::compression::metric;
use crate::disaster;
use farshore_csi::proto::controller_client::ControllerClient;
use farshore_csi::proto::node_client::NodeClient;
use farshore_csi::proto::r#use::{Access, FileSystem, Mode};
use farshore_csi::proto::*;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Daemon, Random, World, WorldOptions, fuse, wait_for};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
const MIB: i64 = 1 << 20;

/// A process of the driver, which is killed when this is dropped.
struct Driver {
    _process: Daemon,
    socket: PathBuf,
}

impl Driver {
    fn start(world: &World, name: &str, flags: &str) -> Driver {
        Driver::of(world, name, world.command(&["csi", "demo"]), flags)
    }

    /// Completes a command that names its verb and its volume. Drivers share one file of credentials unless `flags` names another.
    fn of(world: &World, name: &str, mut command: Command, flags: &str) -> Driver {
        if !flags.contains("--node-credentials") {
            command.arg("--node-credentials").arg(world.scratch("").join("shared.json"));
        }
        Driver::run(world, name, command.arg(world.scratch(name).join("csi.sock")).args(flags.split_whitespace()))
    }

    fn run(world: &World, name: &str, command: &mut Command) -> Driver {
        let process = Daemon::start(world, command, name, "is served at unix://");
        Driver { socket: process.said.clone().into(), _process: process }
    }

    fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("unix://{}", self.socket.display())).unwrap().connect_lazy()
    }
}

/// Removes the mounts below a directory when it is dropped, which ends their processes.
struct Kubelet(PathBuf);

impl Drop for Kubelet {
    fn drop(&mut self) {
        for mount in fuse::mounts().iter().filter(|mount| mount.point.starts_with(&self.0)) {
            let _ = Command::new("umount").arg("--lazy").arg(&mount.point).status();
        }
    }
}

fn used(mode: Mode, options: &[&str]) -> Use {
    let file_system = FileSystem { kind: String::new(), options: options.iter().map(|it| it.to_string()).collect() };
    Use { file_system: Some(file_system), access: Some(Access { mode: mode.into() }) }
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

async fn create(controller: &Driver, name: &str, bytes: i64, source: Option<source::Of>) -> Result<String, Status> {
    let (capacity, uses) = (Some(ByteRange { least: bytes, most: 0 }), vec![used(Mode::MultiNodeMultiWriter, &[])]);
    let request = CreateRequest {
        name: name.into(),
        capacity,
        uses,
        source: source.map(|of| Source { of: Some(of) }),
        ..Default::default()
    };
    Ok(ControllerClient::new(controller.channel()).create_volume(request).await?.into_inner().volume.unwrap().id)
}

/// A volume on a node, with one pod.
struct Pod {
    volume: String,
    node: String,
    staging: PathBuf,
    path: PathBuf,
}

impl Pod {
    async fn start(kubelet: &Kubelet, (controller, node): (&Driver, &Driver), volume: &str, used: Use) -> Pod {
        let mut of_node = NodeClient::new(node.channel());
        let (volume, node) = (volume.to_owned(), of_node.node_get_info(Empty {}).await.unwrap().into_inner().id);
        let place = kubelet.0.join(format!("{node} {volume}").replace('/', "-"));
        let (staging, path, used) = (place.join("staging"), place.join("pod"), Some(used));
        fs::create_dir_all(&staging).unwrap();
        let attach = AttachRequest { volume: volume.clone(), node: node.clone(), used: used.clone(), is_read_only: false };
        let context =
            ControllerClient::new(controller.channel()).controller_publish_volume(attach).await.unwrap().into_inner().context;
        assert!(context.values().all(|value| value.len() <= 32 && !value.contains("fst_")), "an attachment holds no secret");
        let stage = StageRequest { volume: volume.clone(), context, staging_path: text(&staging), used: used.clone() };
        let publish =
            PublishRequest { volume: volume.clone(), staging_path: text(&staging), path: text(&path), used, is_read_only: false };
        assert_eq!(of_node.node_publish_volume(publish.clone()).await.unwrap_err().code(), Code::FailedPrecondition);
        for _ in 0..2 {
            of_node.node_stage_volume(stage.clone()).await.unwrap();
            of_node.node_publish_volume(publish.clone()).await.unwrap();
        }
        Pod { volume, node, staging, path }
    }

    async fn end(self, controller: &Driver, node: &Driver) {
        let (mut of_node, at) =
            (NodeClient::new(node.channel()), |path| VolumeAt { volume: self.volume.clone(), path: text(path) });
        for _ in 0..2 {
            of_node.node_unpublish_volume(at(&self.path)).await.unwrap();
            of_node.node_unstage_volume(at(&self.staging)).await.unwrap();
            let detach = DetachRequest { volume: self.volume.clone(), node: self.node.clone() };
            ControllerClient::new(controller.channel()).controller_unpublish_volume(detach).await.unwrap();
        }
        assert!(!self.path.exists() && fs::read_dir(&self.staging).unwrap().next().is_none());
    }
}

fn fill(path: &Path, bytes: usize) -> Result<(), Option<i32>> {
    let mut file = fs::File::create(path).unwrap();
    file.write_all(&vec![1; bytes]).and_then(|()| file.sync_all()).map_err(|error| error.raw_os_error())
}

fn tokens(world: &World) -> usize {
    world.operate(PRIMARY, "token list demo --json").done().json()["tokens"].as_array().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_has_a_quota_and_outlasts_its_drivers_and_a_switchover() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let (kubelet, metrics) = (Kubelet(world.scratch("kubelet")), format!("127.0.0.1:{}", world.free_port()));
    let controller = Driver::start(&world, "controller", &format!("--controller --metrics {metrics}"));
    let _mounter = Driver::start(&world, "mounter", "--node a --region us-east -o cache-size=0");
    let start_near = || Driver::start(&world, "near", "--node a --region us-east --mounter mounter/csi.sock");
    let start_far = || Driver::start(&world, "far", "--node b --region eu-west -o cache-size=0");
    let (near, far) = (start_near(), start_far());

    let claim = create(&controller, "pvc-1", MIB, None).await.unwrap();
    assert_eq!(create(&controller, "pvc-1", MIB, None).await.unwrap(), claim);
    assert_eq!(create(&controller, "pvc-1", 2 * MIB, None).await.unwrap_err().code(), Code::AlreadyExists);
    assert_eq!(world.operate(PRIMARY, "stat demo:/claims --json").done().json()["mode"], "0700");
    let writer = Pod::start(&kubelet, (&controller, &near), &claim, used(Mode::MultiNodeMultiWriter, &[])).await;
    let reader =
        Pod::start(&kubelet, (&controller, &far), &claim, used(Mode::MultiNodeReaderOnly, &["cache-group=g", "no-sharing"]))
            .await;
    assert_eq!(fill(&writer.path.join("big"), 2 << 20), Err(Some(libc::EDQUOT)));
    let expand = ExpandRequest { volume: claim.clone(), capacity: Some(ByteRange { least: 8 * MIB, most: 0 }) };
    ControllerClient::new(controller.channel()).controller_expand_volume(expand).await.unwrap();
    wait_for("the larger quota", SOON, || fill(&writer.path.join("big"), 2 << 20).ok());
    let at = VolumeAt { volume: claim.clone(), path: text(&writer.path) };
    let bytes = NodeClient::new(near.channel()).node_get_volume_stats(at).await.unwrap().into_inner().usages[0];
    assert!(bytes.total == 8 * MIB && (2 * MIB..3 * MIB).contains(&bytes.used), "{bytes:?}");
    assert_eq!(fs::write(reader.path.join("no"), "").unwrap_err().raw_os_error(), Some(libc::EROFS));
    assert!(metric(&metrics, &["farshore_server_requests_total", "protocol=\"csi\"", "AlreadyExists"]) == 1);

    let mut open = fs::File::create(writer.path.join("log")).unwrap();
    open.write_all(b"before ").unwrap();
    drop((near, far));
    world.worker(MIRROR);
    world.operate(PRIMARY, "switchover demo --to eu-west --timeout 2m").done();
    let (near, far) = (start_near(), start_far());
    open.write_all(b"after").and_then(|()| open.sync_all()).unwrap();
    drop(open);
    wait_for("the other region to read it", SOON, || fs::read(reader.path.join("log")).ok().filter(|it| it == b"before after"));

    assert_eq!(tokens(&world), 2);
    writer.end(&controller, &near).await;
    reader.end(&controller, &far).await;
    assert_eq!(tokens(&world), 0);
    assert_eq!(fs::read_dir(world.scratch("mounter")).unwrap().count(), 1, "only the socket is left");
    ControllerClient::new(controller.channel()).delete_volume(Id { id: claim }).await.unwrap();
    assert!(!world.operate(MIRROR, "stat demo:/claims/pvc-1").status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_clones_and_static_volumes_have_their_content() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    // As in the chart, the controller has an operator's token and no key of the CA.
    world.operate(PRIMARY, "token create demo --operator --out operator.token").done();
    world.operate(PRIMARY, "certificate client claims --out .").done();
    fs::remove_file(world.dir().join("tls/ca.key")).unwrap();
    let flags =
        "--controller --token operator.token --certificate client.pem --key client.key --node a --region us-east -o cache-size=0";
    let driver = Driver::start(&world, "driver", flags);
    let mut controller = ControllerClient::new(driver.channel());
    let start = async |volume: &str| Pod::start(&kubelet, (&driver, &driver), volume, used(Mode::SingleNodeWriter, &[])).await;
    let claim = create(&driver, "source", MIB, None).await.unwrap();
    let source = start(&claim).await;
    fs::write(source.path.join("file"), vec![1; 100_000]).unwrap();
    let request = SnapshotRequest { volume: claim.clone(), name: "snapshot-1".into() };
    let snapshot = controller.create_snapshot(request.clone()).await.unwrap().into_inner().snapshot.unwrap();
    assert!(
        snapshot.is_ready && controller.create_snapshot(request).await.unwrap().into_inner().snapshot == Some(snapshot.clone())
    );
    fs::write(source.path.join("file"), "later").unwrap();

    let of_snapshot = source::Of::Snapshot(Id { id: snapshot.id.clone() });
    assert_eq!(create(&driver, "small", 8192, Some(of_snapshot.clone())).await.unwrap_err().code(), Code::OutOfRange);
    let clone = create(&driver, "clone", MIB, Some(source::Of::Volume(Id { id: claim.clone() }))).await.unwrap();
    source.end(&driver, &driver).await;
    controller.delete_volume(Id { id: claim }).await.unwrap();
    let restored = create(&driver, "restored", MIB, Some(of_snapshot)).await.unwrap();
    controller.delete_snapshot(Id { id: snapshot.id }).await.unwrap();
    for (volume, file, content) in [
        (&*clone, "file", b"later".to_vec()),
        (&restored, "file", vec![1; 100_000]),
        ("/claims", "clone/file", b"later".to_vec()),
    ] {
        let pod = start(volume).await;
        assert!(fs::read(pod.path.join(file)).unwrap() == content, "{volume}");
        pod.end(&driver, &driver).await;
    }
    assert_eq!(controller.delete_volume(Id { id: "/claims".into() }).await.unwrap_err().code(), Code::FailedPrecondition);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_loses_no_claim_and_no_write_and_a_pod_reads_through_its_cache_group() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 3, ..ONE_NODE });
    let (kubelet, metrics) = (Kubelet(world.scratch("kubelet")), format!("127.0.0.1:{}", world.free_port()));
    let mut member = world.command(&["cache", "demo", "--cache-group", "g", "--metrics", &metrics, "--cache-dir", "member"]);
    let _member = Daemon::start(&world, &mut member, "member", "is cached here");
    let driver = Driver::start(&world, "a", "--controller --node a --region us-east -o cache-size=0");
    let claim = create(&driver, "before", 8 * MIB, None).await.unwrap();
    let writer = Pod::start(&kubelet, (&driver, &driver), &claim, used(Mode::MultiNodeMultiWriter, &[])).await;
    let content = Random::new(1).bytes(3 << 20);
    let mut file = fs::File::create(writer.path.join("model")).unwrap();
    file.write_all(&content[..1 << 20]).and_then(|()| file.sync_all()).unwrap();
    world.kill_node(&world.wait_leader(PRIMARY));
    file.write_all(&content[1 << 20..]).and_then(|()| file.sync_all()).unwrap();
    drop(file);
    assert_eq!(create(&driver, "before", 9 * MIB, None).await.unwrap_err().code(), Code::AlreadyExists);
    create(&driver, "after", MIB, None).await.unwrap();

    let (other, of_reader) =
        (Driver::start(&world, "b", "--node b --region us-east"), format!("127.0.0.1:{}", world.free_port()));
    let options = ["cache-group=g", "no-sharing", "cache-size=0", &format!("metrics={of_reader}")];
    let reader = Pod::start(&kubelet, (&driver, &other), &claim, used(Mode::MultiNodeReaderOnly, &options)).await;
    wait_for("the pod to see the member", SOON, || (metric(&of_reader, &["farshore_group_members"]) == 1).then_some(()));
    assert!(fs::read(reader.path.join("model")).unwrap() == content);
    assert!(metric(&metrics, &["farshore_group_served_bytes_total"]) > 0);
    reader.end(&driver, &other).await;
    writer.end(&driver, &driver).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_in_a_far_region_outlasts_a_failover_and_comes_back_from_a_backup() {
    const ALL: &str = "--controller --node a --region eu-west -o cache-size=0";
    fuse::require_fuse();
    let world = disaster::far_world();
    let kubelet = Kubelet(world.scratch("kubelet"));
    let driver = Driver::of(&world, "driver", world.command_in(MIRROR, &["csi", "demo", disaster::WITHOUT_PROXIES]), ALL);
    let claim = create(&driver, "pvc-1", MIB, None).await.unwrap();
    let pod = Pod::start(&kubelet, (&driver, &driver), &claim, used(Mode::SingleNodeWriter, &[])).await;
    fill(&pod.path.join("file"), 500_000).unwrap();

    let moment = disaster::lose_the_primary(&world);
    assert!(fs::read(pod.path.join("file")).unwrap() == vec![1; 500_000]);
    fill(&pod.path.join("file"), 1000).unwrap();
    assert_eq!(fill(&pod.path.join("big"), 2 << 20), Err(Some(libc::EDQUOT)));
    create(&driver, "pvc-2", MIB, None).await.unwrap();
    pod.end(&driver, &driver).await;

    let old = disaster::restore(&world, &moment);
    let driver = Driver::of(&world, "restored", old.command_in(MIRROR, "csi old"), &format!("{ALL} --node-credentials old.json"));
    assert_eq!(create(&driver, "pvc-1", 2 * MIB, None).await.unwrap_err().code(), Code::AlreadyExists);
    let pod = Pod::start(&kubelet, (&driver, &driver), &claim, used(Mode::SingleNodeWriter, &[])).await;
    assert!(fs::read(pod.path.join("file")).unwrap() == vec![1; 500_000]);
    pod.end(&driver, &driver).await;
}
