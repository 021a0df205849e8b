//! Claims that are spread over the zones of a volume.

use super::{Driver, Kubelet, MIB, ONE_NODE, Pod, create, fill, tokens, used};
use crate::zones::with_zones;
use farshore_csi::proto::controller_client::ControllerClient;
use farshore_csi::proto::r#use::Mode;
use farshore_csi::proto::{Id, SnapshotRequest, source};
use farshore_live::world::PRIMARY;
use farshore_live::{World, fuse, topology};
use farshore_types::zone::spread;
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_in_another_zone_has_its_quota_snapshots_and_clones() {
    fuse::require_fuse();
    let world = World::start_from(|| with_zones(&topology::without_mirror(ONE_NODE), 2));
    let (kubelet, run) = (Kubelet(world.scratch("kubelet")), |line: &str| world.operate(PRIMARY, line).done());
    run("zone pin demo:/claims --to 0");
    run("zone pin demo:/claims --spread");
    let driver = Driver::start(&world, "driver", "--controller --node a --region us-east -o cache-size=0");
    let mut controller = ControllerClient::new(driver.channel());
    let start = async |volume: &str| Pod::start(&kubelet, (&driver, &driver), volume, used(Mode::SingleNodeWriter, &[])).await;
    assert_eq!(spread(b"1", 2).0, 1);
    let claim = create(&driver, "1", MIB, None).await.unwrap();
    let pod = start(&claim).await;
    fs::write(pod.path.join("file"), "first").unwrap();
    let request = SnapshotRequest { volume: claim.clone(), name: "snapshot".into() };
    let snapshot = controller.create_snapshot(request.clone()).await.unwrap().into_inner().snapshot.unwrap();
    assert_eq!(controller.create_snapshot(request).await.unwrap().into_inner().snapshot, Some(snapshot.clone()));
    fs::write(pod.path.join("file"), "later").unwrap();
    let clone = create(&driver, "2", MIB, Some(source::Of::Volume(Id { id: claim.clone() }))).await.unwrap();
    pod.end(&driver, &driver).await;
    controller.delete_volume(Id { id: claim }).await.unwrap();
    let restored = create(&driver, "3", MIB, Some(source::Of::Snapshot(Id { id: snapshot.id.clone() }))).await.unwrap();
    controller.delete_snapshot(Id { id: snapshot.id }).await.unwrap();

    for (id, content) in [(clone, "later"), (restored, "first")] {
        let pod = start(&id).await;
        assert_eq!(fs::read_to_string(pod.path.join("file")).unwrap(), content);
        assert_eq!(fs::read_dir(&pod.path).unwrap().count(), 1);
        assert_eq!(pod.path.metadata().unwrap().mode() & 0o777, 0o777);
        assert_eq!(fill(&pod.path.join("big"), 2 << 20), Err(Some(libc::EDQUOT)));
        pod.end(&driver, &driver).await;
        controller.delete_volume(Id { id }).await.unwrap();
    }
    assert_eq!((run("ls demo:/claims").text(), tokens(&world)), (String::new(), 0));
    assert_eq!(run("snapshot list demo --json").json()["snapshots"], json!([]));
}
