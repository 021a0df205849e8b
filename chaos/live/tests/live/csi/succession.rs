//! What follows a mount's process: a mounter that takes it over, and the mounts that find what it has staged.

use super::*;
use farshore_live::process::{self, Running};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// The processes of the mounts below a directory.
fn mount_processes(below: &Path) -> Vec<u32> {
    let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let is_mount = |words: String| words.contains("\0mount\0") && words.contains(below.to_str().unwrap());
    pids.filter(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(is_mount)).collect()
}

/// Binds a mount as for a pod whose root is the host's user 100000. Returns who owns a file that this root creates, as the pod sees it.
fn create_with_mapped_ids(source: &Path, target: &Path, name: &str) -> u32 {
    let holder = Running(Command::new("unshare").args(["--user", "sleep", "600"]).spawn().unwrap());
    let proc = |file: &str| format!("/proc/{}/{file}", holder.0.id());
    wait_for("the namespace", SOON, || fs::read(proc("uid_map")).unwrap().is_empty().then_some(()));
    ["uid_map", "gid_map"].iter().for_each(|map| fs::write(proc(map), "0 100000 65536").unwrap());
    let (users, [from, to]) =
        (fs::File::open(proc("ns/user")).unwrap(), [source, target].map(|it| std::ffi::CString::new(text(it)).unwrap()));
    let attributes: [u64; 4] = [libc::MOUNT_ATTR_IDMAP, 0, 0, users.as_raw_fd() as u64];
    fs::create_dir_all(target).unwrap();
    // SAFETY: the strings and the array live until the calls return, and the array has the layout of `mount_attr`.
    unsafe {
        let tree =
            libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, from.as_ptr(), libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC);
        let mapped = libc::syscall(
            libc::SYS_mount_setattr,
            tree,
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            attributes.as_ptr(),
            size_of_val(&attributes),
        );
        assert_eq!(mapped, 0, "{}", std::io::Error::last_os_error());
        libc::syscall(libc::SYS_move_mount, tree, c"".as_ptr(), libc::AT_FDCWD, to.as_ptr(), libc::MOVE_MOUNT_F_EMPTY_PATH);
        libc::close(tree as i32);
    }
    let directory = fs::File::open(target).unwrap();
    let mut pod = Command::new("setpriv");
    pod.args(["--reuid", "100000", "--regid", "100000", "--clear-groups", "touch", name])
        .current_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    process::succeed(&mut pod, SOON);
    drop(directory);
    let owner = fs::metadata(target.join(name)).unwrap().uid();
    process::succeed(Command::new("umount").arg("--lazy").arg(target), SOON);
    owner
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_mounter_takes_the_mounts_over_and_ids_can_be_mapped_before_and_after() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    let start = |flags: &str| Driver::start(&world, "mounter", &format!("--node a --region us-east -o cache-size=0 {flags}"));
    let (old, driver) = (
        start("--takeover first"),
        Driver::start(&world, "driver", "--controller --node a --region us-east --mounter mounter/csi.sock"),
    );
    let claim = create(&driver, "claim", MIB, None).await.unwrap();
    let pod = Pod::start(&kubelet, (&driver, &driver), &claim, used(Mode::SingleNodeWriter, &["idmap"])).await;
    let mapped = |name: &str| {
        (create_with_mapped_ids(&pod.staging, &kubelet.0.join("mapped"), name), fs::metadata(pod.path.join(name)).unwrap().uid())
    };
    assert_eq!(mapped("before"), (100_000, 0));
    let (mut open, before) = (fs::File::create(pod.path.join("log")).unwrap(), mount_processes(&kubelet.0));
    open.write_all(b"before ").unwrap();

    // A mounter that is told to end stays for its mounts.
    let log = |words: &str| fs::read_to_string(world.scratch("logs").join("mounter.log")).unwrap().contains(words);
    old._process.signal(libc::SIGTERM);
    wait_for("the old mounter to wait", SOON, || log("ends when its 1 mounts").then_some(()));
    let _new = start("--takeover ready");
    wait_for("the new mounter to be ready", SOON, || world.scratch("").join("ready").exists().then_some(()));
    let state = format!("/proc/{}/status", old._process.id());
    wait_for("the old mounter to end", SOON, || fs::read_to_string(&state).unwrap().contains("zombie").then_some(()));
    wait_for("the old process to end", SOON, || {
        mount_processes(&kubelet.0).iter().all(|pid| !before.contains(pid)).then_some(())
    });
    open.write_all(b"after").and_then(|()| open.sync_all()).unwrap();
    drop(open);
    assert_eq!((fs::read_to_string(pod.path.join("log")).unwrap().as_str(), mapped("after")), ("before after", (100_000, 0)));
    // The kernel does not say that root asks for these.
    process::succeed(
        Command::new("sh").args(["-ec", "setfattr -n trusted.a log; getfattr -m - log | grep trusted.a"]).current_dir(&pod.path),
        SOON,
    );
    pod.end(&driver, &driver).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_that_has_outlasted_a_detachment_by_force_goes_on_with_the_next_attachment() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let (kubelet, driver) =
        (Kubelet(world.scratch("kubelet")), Driver::start(&world, "driver", "--controller --node a --region us-east"));
    let (claim, used) = (create(&driver, "claim", MIB, None).await.unwrap(), used(Mode::SingleNodeWriter, &[]));
    let pod = Pod::start(&kubelet, (&driver, &driver), &claim, used.clone()).await;
    let (mut controller, volume, node) = (ControllerClient::new(driver.channel()), claim.clone(), pod.node.clone());
    controller.controller_unpublish_volume(DetachRequest { volume: claim.clone(), node: node.clone() }).await.unwrap();
    let writes = || fs::write(pod.path.join("file"), "x").is_ok();
    wait_for("the revocation", SOON, || (!writes()).then_some(()));
    let attach = AttachRequest { volume, node, used: Some(used.clone()), is_read_only: false };
    let context = controller.controller_publish_volume(attach).await.unwrap().into_inner().context;
    let stage = StageRequest { volume: claim, context, staging_path: text(&pod.staging), used: Some(used) };
    NodeClient::new(driver.channel()).node_stage_volume(stage).await.unwrap();
    wait_for("the new token to be used", SOON, || writes().then_some(()));
    pod.end(&driver, &driver).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_killed_mount_has_staged_goes_into_its_own_claim_and_into_no_other() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let (kubelet, cache) = (Kubelet(world.scratch("kubelet")), world.scratch("cache"));
    let driver =
        Driver::start(&world, "driver", &format!("--controller --node a --region us-east -o cache-dir={}", cache.display()));
    let start = async |name: &str| {
        let claim = create(&driver, name, MIB, None).await.unwrap();
        Pod::start(&kubelet, (&driver, &driver), &claim, used(Mode::SingleNodeWriter, &[])).await
    };
    let pods = [start("one").await, start("two").await];
    pods.iter().for_each(|pod| fill(&pod.path.join("file"), 0).unwrap());
    world.kill_bucket(PRIMARY);
    let write = |pod: &Pod| {
        Running(
            Command::new("sh")
                .args(["-c", r#"echo $1 >>"$0/file"; sync "$0/file""#])
                .arg(&pod.path)
                .arg(&pod.volume)
                .spawn()
                .unwrap(),
        )
    };
    let writers = pods.each_ref().map(write);
    let staged = || farshore_client::internal::list_staged(&cache).unwrap().len();
    wait_for("the data to be staged", 2 * SOON, || (staged() == 2).then_some(()));
    mount_processes(&kubelet.0).into_iter().for_each(|pid| _ = process::signal(pid, libc::SIGKILL));
    drop(writers);
    for path in pods.iter().flat_map(|pod| [&pod.path, &pod.staging]) {
        process::succeed(Command::new("umount").arg("--lazy").arg(path), SOON);
    }
    world.start_bucket(PRIMARY);
    for (left, name) in [(1, "two"), (0, "one")] {
        let pod = start(name).await;
        let has_its_data = || fs::read_to_string(pod.path.join("file")).unwrap().trim() == pod.volume;
        wait_for("its own data, and only that, to be uploaded", SOON, || (has_its_data() && staged() == left).then_some(()));
        pod.end(&driver, &driver).await;
        assert_eq!(world.operate(PRIMARY, &format!("ls demo:/claims/{name}")).done().text(), "file\n");
    }
}
