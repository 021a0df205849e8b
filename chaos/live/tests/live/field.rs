//! Buckets that answer, and take or give nothing: they refuse the keys, ask to slow down, or are full. Programs wait until that is
//! over.

use farshore_live::world::PRIMARY;
use farshore_live::{MountSpec, World, WorldOptions, fuse, process, wait_for};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SMALL: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

#[test]
fn a_buckets_keys_are_exchanged_while_it_is_used() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let data = vec![7u8; 200_000];
    for (count, access) in ["second", "third"].into_iter().enumerate() {
        fs::write(mount.join(format!("before-{count}")), &data).unwrap();
        // The bucket's server and the mount read it again, in any order.
        let keys = format!("{{\"access_key\": \"{access}\", \"secret_key\": \"secret-of-{access}\"}}");
        fs::write(world.dir().join("secrets").join(format!("{PRIMARY}.json")), keys).unwrap();
        let mut file = fs::File::create(mount.join(format!("after-{count}"))).unwrap();
        file.write_all(&data).unwrap();
        file.sync_all().unwrap();
        let read = world.cli(&["cat", &format!("demo:/after-{count}")]).done();
        assert!(read.stdout == data, "a command that begins now uses the new keys");
    }
    assert!(!world.client_logs().contains("secret-of-"), "law 31");
    mount.unmount();
}

/// Copies a file in a process of its own.
fn cp(from: &Path, to: &Path) -> Command {
    let mut command = Command::new("cp");
    command.arg(from).arg(to).env("LC_ALL", "C");
    command
}

#[test]
fn writers_wait_for_a_bucket_that_refuses_their_keys_or_is_full_and_status_says_so() {
    fuse::require_fuse();
    let world = World::start_with_bucket_proxies(SMALL);
    let (source, data) = (world.scratch("source").join("data"), vec![1; 100_000]);
    fs::write(&source, &data).unwrap();
    let hard = world.mount(MountSpec { name: "hard", ..MountSpec::default() });
    // The limit also holds for every call to the cluster.
    let soft = world.mount(MountSpec { name: "soft", flags: &["--soft", "10s"], ..MountSpec::default() });
    let cases = [
        (403, "it refuses their credentials", "refuses the key", "Input/output error"),
        (503, "throttled", "throttles requests", "Input/output error"),
        (507, "it is full", "no room", "No space left on device"),
    ];
    for (status, shown, logged, error) in cases {
        world.bucket_answers_to(PRIMARY, &["PUT"], Some(status));
        // This process's written data waits for the bucket. The programs that it starts must not wait: they close their copy of the file first, and
        // until they have done so nobody on the machine can list processes.
        let mut held = fs::File::create(hard.join(format!("held-{status}"))).unwrap();
        held.write_all(&data).unwrap();
        let (patient, impatient) = (format!("hard-{status}"), format!("soft-{status}"));
        let mut writer = cp(&source, &hard.join(&patient)).spawn().unwrap();
        let told = process::run(&mut cp(&source, &soft.join(&impatient)), SOON);
        assert!(!told.status.success() && told.stderr.contains(error), "{status}: {told:?}");
        wait_for(&format!("`status` to say {shown:?} and to fail"), SOON, || {
            let status = world.cli(&["status"]);
            (status.text().contains(shown) && status.status.code() == Some(1)).then_some(())
        });
        wait_for(&format!("the log to say {logged:?}"), SOON, || world.client_logs().contains(logged).then_some(()));
        assert!(writer.try_wait().unwrap().is_none(), "{status}: a hard mount waits");
        world.bucket_answers_to(PRIMARY, &[], None);
        held.sync_all().unwrap();
        assert!(wait_for("the writer to end", SOON, || writer.try_wait().unwrap()).success());
        assert!(fs::read(soft.join(&patient)).unwrap() == data);
        let arrived = || fs::read(hard.join(&impatient)).ok().filter(|found| *found == data);
        wait_for("the soft mount to commit what it had all the same", SOON, arrived);
    }
}

#[test]
fn a_read_waits_for_a_bucket_that_has_too_much_to_do_for_a_moment() {
    fuse::require_fuse();
    let world = World::start_with_bucket_proxies(SMALL);
    // No other bucket gets the block.
    world.cli(&["replication", "pause", "demo", "--for", "1h", "--reason", "test"]).done();
    let data = vec![5; 50_000];
    fs::write(world.mount(MountSpec { name: "writer", ..MountSpec::default() }).join("data"), &data).unwrap();
    let reader = world.mount(MountSpec { name: "reader", ..MountSpec::default() });
    world.bucket_answers_to(PRIMARY, &["GET"], Some(503));
    let path = reader.join("data");
    let reading = std::thread::spawn(move || fs::read(path));
    // One attempt has four tries.
    let asked_again = || (reading.is_finished() || world.bucket_refused(PRIMARY) > 12).then_some(());
    wait_for("the read to ask again and again", SOON, asked_again);
    world.bucket_answers_to(PRIMARY, &[], None);
    assert!(reading.join().unwrap().unwrap() == data);
}

#[test]
fn the_kernel_reads_a_stream_in_long_requests() {
    fuse::require_fuse();
    let world = World::start(SMALL);
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    let readahead = format!("/sys/class/bdi/0:{}/read_ahead_kb", mount.connection());
    assert_eq!(fs::read_to_string(readahead).unwrap(), "1024\n");
}
