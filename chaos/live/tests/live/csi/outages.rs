//! Pods and claims that end while the volume does not answer.

use super::*;
use farshore_live::world::SOON;
use farshore_live::{process, wait_for};

#[test]
fn a_program_that_the_mount_cannot_see_is_killed_in_an_outage() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    let mount = world.command(&["mount", "demo", &text(&kubelet.0)]);
    let mut apart = Command::new("unshare");
    apart.args(["--pid", "--fork", "--kill-child"]).arg(mount.get_program()).args(mount.get_args());
    apart.envs(mount.get_envs().filter_map(|(name, value)| Some((name, value?)))).current_dir(world.scratch(""));
    let mut apart = apart.spawn().unwrap();
    wait_for("the mount", SOON, || fuse::mounted_on(&kubelet.0));
    fs::write(kubelet.0.join("file"), "text").unwrap();
    world.pause("use-a");
    let mut pod = Command::new("mkdir").arg(kubelet.0.join("waits")).spawn().unwrap();
    let is_waiting = || fs::read_to_string(format!("/proc/{}/wchan", pod.id())).is_ok_and(|at| at.contains("request_wait"));
    wait_for("the program to wait for the mount", SOON, || is_waiting().then_some(()));
    process::signal(pod.id(), libc::SIGKILL);
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| wait_for("its end", SOON, || pod.try_wait().unwrap())));
    world.resume("use-a");
    apart.kill().and_then(|()| apart.wait()).unwrap();
    pod.wait().unwrap();
    ended.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn law_38_a_claim_is_not_unstaged_while_its_journal_has_changes() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    let options = format!("-o cache-dir={}", world.scratch("cache").display());
    let driver = Driver::start(&world, "driver", &format!("--controller --node a --region us-east {options}"));
    let volume = create(&driver, "claim", 1024 * MIB, None).await.unwrap();
    let pod = Pod::start(&kubelet, (&driver, &driver), &volume, used(Mode::MultiNodeMultiWriter, &["writeback"])).await;
    fill(&pod.path.join("early"), 1).unwrap();
    world.kill_bucket(PRIMARY);
    fs::write(pod.path.join("kept"), "kept").unwrap();
    let (mut node, at) = (NodeClient::new(driver.channel()), |path: &Path| VolumeAt { volume: volume.clone(), path: text(path) });
    node.node_unpublish_volume(at(&pod.path)).await.unwrap();
    for _ in 0..2 {
        node.node_unstage_volume(at(&pod.staging)).await.unwrap_err();
    }
    world.start_bucket(PRIMARY);
    pod.end(&driver, &driver).await;
    let again = Pod::start(&kubelet, (&driver, &driver), &volume, used(Mode::MultiNodeMultiWriter, &[])).await;
    assert_eq!(fs::read_to_string(again.path.join("kept")).unwrap(), "kept");
    again.end(&driver, &driver).await;
}
