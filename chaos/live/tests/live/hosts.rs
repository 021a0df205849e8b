//! A world on hosts of its own, by the words of the first steps, with 80 ms each way between its regions.

use farshore_bucket::BucketConfig;
use farshore_live::hosts::{HostSpec, Hosts, MOUNT_LOGS};
use farshore_live::world::SOON;
use farshore_live::{LineSpec, binary, fuse, process, topology, wait_for};
use farshore_objects::Credentials;
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::Duration;
use tokio::task::AbortHandle;

/// `office` and `branch` have the regions' buckets and mounts. The operator is at `office`.
pub const HOSTS: [HostSpec; 10] = [
    ("office", "virginia", "10.1.0.20:9000"),
    ("va1", "virginia", "10.1.0.11:7411"),
    ("va2", "virginia", "10.1.0.12:7411"),
    ("va3", "virginia", "10.1.0.13:7411"),
    ("va4", "virginia", "10.1.0.14:7411"),
    ("branch", "europe", "10.2.0.20:9000"),
    ("eu1", "europe", "10.2.0.11:7411"),
    ("eu2", "europe", "10.2.0.12:7411"),
    ("eu3", "europe", "10.2.0.13:7411"),
    ("ap1", "asia", "10.3.0.11:7411"),
];

/// The lines of the first steps, with slower elections for a machine that runs other worlds too.
pub fn readme() -> String {
    let (_, rest) = include_str!("../../../../docs/start/FIRST_STEPS.md").split_once("<!-- real machines -->\n```\n").unwrap();
    rest.split_once("```").unwrap().0.replace("[volume.", &format!("{}[volume.", topology::RAFT))
}

/// The loop of the first steps, for one more node.
fn deploy(node: &str) -> String {
    let script = readme();
    let (_, body) = script.split_once("; do\n").unwrap();
    format!("node={node}\n{}", body.split_once("done\n").unwrap().0)
}

/// Starts the bucket of `office` or `branch`, which serves until `end`. Returns the variables that name it.
pub fn bucket(hosts: &Hosts, host: &str, end: impl Future<Output = ()> + Send + 'static) -> String {
    let (variable, (_, _, address)) = if host == "office" { ("FIRST", HOSTS[0]) } else { ("SECOND", HOSTS[5]) };
    serve(hosts, (host, "bucket"), (variable, address), end).0
}

/// Serves a host's directory at an address. Returns the variables for its URL and its keys, and the server's task.
pub fn serve(
    hosts: &Hosts,
    (host, directory): (&str, &str),
    (variable, address): (&str, &str),
    end: impl Future<Output = ()> + Send + 'static,
) -> (String, AbortHandle) {
    let keys = hosts.dir("office").join("keys");
    if !keys.exists() {
        fs::write(&keys, "access_key=a\nsecret_key=b\n").unwrap();
    }
    let (directory, credentials) = (hosts.dir(host).join(directory), Credentials::new("a", "b"));
    let config = BucketConfig { directory, listen: address.parse().unwrap(), bucket_name: host.to_owned(), credentials };
    let task = hosts.namespace(host).runtime().spawn(farshore_bucket::serve(config, end));
    (format!("{variable}=s3+http://{address}/{host} {variable}_KEYS={}\n", keys.display()), task.abort_handle())
}

/// Starts the two buckets, and returns the variables that name them.
pub fn buckets(hosts: &Hosts) -> String {
    ["office", "branch"].map(|host| bucket(hosts, host, std::future::pending())).concat()
}

pub fn json(hosts: &Hosts, host: &str, line: &str) -> Value {
    let ended = hosts.try_run(host, &format!("farshore {line} --json"));
    serde_json::from_slice(&ended.stdout).unwrap_or_else(|error| panic!("{line}: {error}: {}", ended.stderr))
}

fn edit(hosts: &Hosts, from: &str, to: &str) {
    let path = hosts.dir("office").join("topology.toml");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(from), "{text}");
    fs::write(path, text.replace(from, to)).unwrap();
}

pub fn wait_complete(hosts: &Hosts, region: &str) {
    wait_for(&format!("{region} to have everything"), 2 * SOON, || {
        let lag = json(hosts, "office", "lag");
        let line = lag["regions"].as_array()?.iter().find(|line| line["region"] == region)?;
        (line["recoverable"].is_u64() && line["recoverable"] == line["committed"]).then_some(())
    });
}

/// Waits until a node leads or follows.
pub fn wait_back(hosts: &Hosts, node: &str) {
    let is_back =
        |view: &&Value| view["name"] == node && ["leader", "follower"].iter().any(|role| view["role"].to_string().contains(role));
    wait_for(&format!("{node} to be back"), SOON, || {
        json(hosts, "office", "status")["nodes"].as_array()?.iter().find(is_back).map(drop)
    });
}

#[test]
fn the_readme_founds_a_world_on_hosts_which_outlives_a_cut_and_a_lost_host_and_gets_a_mirror() {
    fuse::require_fuse();
    let hosts = Hosts::start(&HOSTS, LineSpec { bytes_per_second: None, delay: Duration::from_millis(80) });
    hosts.run("office", &(buckets(&hosts) + &readme() + "echo one >near/one"));
    let near = fuse::Watchdog::over(fuse::mounted_on(&hosts.dir("office").join("near")).unwrap().connection, 15 * SOON);
    assert_eq!(hosts.run("office", "farshore apply"), "the deployment is as declared\n");
    let status = json(&hosts, "office", "status");
    assert!(status["nodes"].as_array().unwrap().iter().all(|node| node["certificate_expires"].is_u64()), "{status}");

    // The other region's client has the token file and nothing else, and mounts as /etc/fstab would.
    hosts.run("office", "farshore token create files --read-only --keys virginia=keys --keys europe=keys --out ../branch/token");
    wait_complete(&hosts, "europe");
    let options = "ro,_netdev,region=europe,token=token,cache-size=0";
    let said = hosts.run("branch", &format!("mkdir far && mount.farshore farshore://10.2.0.12:7411/files far -o {options}"));
    let (_, log) = said.trim().split_once("it logs to ").unwrap();
    assert!(log.starts_with(MOUNT_LOGS) && fs::exists(log).unwrap(), "{said}");
    let far = fuse::Watchdog::over(fuse::mounted_on(&hosts.dir("branch").join("far")).unwrap().connection, 15 * SOON);

    hosts.set_cut(true);
    hosts.run("office", "echo two >near/two");
    assert_eq!(hosts.run("branch", "ls far; cat far/one"), "one\none\n");
    let list = "ssh root@eu1 'farshore token list --region europe --json --topology /etc/farshore/topology.toml'";
    let age = || serde_json::from_str::<Value>(&hosts.run("branch", list)).unwrap()["age_seconds"].as_f64();
    wait_for("the mirror to say that its list of tokens is old", SOON, || age().filter(|age| *age > 2.0));
    hosts.set_cut(false);
    wait_complete(&hosts, "europe");
    assert_eq!(hosts.run("branch", "cat far/two"), "two\n");

    a_lost_host_is_replaced_from_another_host(&hosts);
    a_mirror_joins_whose_node_was_started_first(&hosts);
    edit(&hosts, "\"200ms\"", "\"210ms\"");
    let refused = hosts.try_run("office", "farshore apply").stderr;
    assert!(refused.contains("declared settings: ap1, va4, va2") && refused.contains("systemctl restart"), "{refused}");
    nodes_restart_in_turn_and_no_call_fails(&hosts);
    a_second_volume_lives_in_the_far_region_and_is_destroyed_although_a_mirror_is_lost(&hosts);
    hosts.run("office", "farshore umount near && farshore umount ../branch/far");
    assert!(!near.has_fired() && !far.has_fired());
}

fn a_second_volume_lives_in_the_far_region_and_is_destroyed_although_a_mirror_is_lost(hosts: &Hosts) {
    let table = "[volume.more]\ninitial_primary = \"europe\"\nmirrors = { virginia = {}, asia = {} }\n";
    let copy = "for node in ap1 eu1 eu2 eu3 va2 va3 va4; do cp topology.toml ../$node/etc/farshore; done";
    hosts.run("office", &format!("cat >>topology.toml <<END\n{table}END\n{copy}; farshore apply"));
    hosts.run("office", "echo four >four; farshore cp four more:/; farshore snapshot create more kept; farshore rm more:/four");
    assert_eq!(hosts.run("office", "farshore cat more:/.snapshots/kept/four"), "four\n");
    let plan = hosts.run("office", "ssh root@eu1 'farshore plan --json --topology /etc/farshore/topology.toml'");
    assert_eq!(serde_json::from_str::<Value>(&plan).unwrap()["steps"], serde_json::json!([]), "every host knows both volumes");

    hosts.kill("ap1");
    let destroy = "farshore destroy more --confirm more --force";
    let halted = hosts.try_run("office", &format!("{destroy} --timeout 10s")).stderr;
    assert!(halted.contains("ap1"), "{halted}");
    hosts.run("office", "sed -i '/^.region.asia/,+2d; s/ asia = {},//' topology.toml; farshore apply --destroyed asia");
    hosts.run("office", destroy);
    assert_eq!(hosts.run("office", "cat near/three; find bucket ../branch/bucket -type f -path '*/more/*'"), "three\n");
}

/// Brings changed settings to the nodes.
fn nodes_restart_in_turn_and_no_call_fails(hosts: &Hosts) {
    let load =
        "n=0; while [ ! -e enough ]; do n=$((n + 1)); echo $n >near/count; [ $(cat near/count) = $n ]; sleep 0.1; done; echo $n";
    std::thread::scope(|scope| {
        let restarts = scope.spawn(|| {
            for node in ["ap1", "eu1", "eu2", "eu3", "va2", "va3", "va4"] {
                let restart = format!("tar x -C /etc/farshore && systemctl restart farshore-node@{node}");
                hosts.run("office", &format!("tar c topology.toml | ssh root@{node} '{restart}'"));
                wait_back(hosts, node);
            }
        });
        let load = scope.spawn(|| hosts.run("office", load));
        let restarted = restarts.join();
        fs::write(hosts.dir("office").join("enough"), "").unwrap();
        assert!(load.join().unwrap().trim().parse::<u32>().unwrap() > 1 && restarted.is_ok());
    });
    hosts.run("office", "farshore apply");
}

fn a_lost_host_is_replaced_from_another_host(hosts: &Hosts) {
    hosts.kill("va1");
    edit(hosts, "\"va1\", listen = \"10.1.0.11", "\"va4\", listen = \"10.1.0.14");
    hosts.run("office", &format!("{}cp topology.toml ../va2/etc/farshore", deploy("va4")));
    let done = hosts.run("office", "ssh root@va2 'farshore apply --topology /etc/farshore/topology.toml'");
    assert!(done.contains("add node va4") && done.contains("remove node va1"), "{done}");
    assert_eq!(json(hosts, "office", "plan")["steps"], serde_json::json!([]), "every host knows what was applied");
    hosts.run("office", "echo three >near/three");
}

/// It stands first in the file, which must not give it the first number (law 23).
fn a_mirror_joins_whose_node_was_started_first(hosts: &Hosts) {
    let bucket = format!("bucket = {{ url = \"file://{}/bucket\" }}", hosts.dir("ap1").display());
    edit(
        hosts,
        "[region.virginia]",
        &format!("[region.asia]\nnodes = [{{ name = \"ap1\", listen = \"10.3.0.11:7411\" }}]\n{bucket}\n[region.virginia]"),
    );
    edit(hosts, "mirrors = {", "mirrors = { asia = {},");
    hosts.run("office", &deploy("ap1"));
    let log = || fs::read_to_string(hosts.dir("ap1").join("log")).unwrap_or_default();
    wait_for("the node to wait for its number", SOON, || log().contains("which number asia has").then_some(()));
    // The mount gets the new bucket with a new token in its file.
    hosts.run("office", "farshore apply && farshore token create files --read-write --out app.token");
    wait_complete(hosts, "asia");
    assert_eq!(hosts.run("office", "farshore cat files:/three --region asia --consistency region --token app.token"), "three\n");
}

#[test]
fn the_package_is_installed_used_and_removed() {
    let root = tempfile::tempdir().unwrap();
    let script = format!(
        "package=$({}/../packaging/deb .)
         mkdir -p root/var/lib/dpkg/updates && touch root/var/lib/dpkg/status
         dpkg='dpkg --root=root --log=/dev/null --force-depends --path-include=*'
         $dpkg --install \"$package\"
         root/usr/bin/farshore --version && readlink root/sbin/mount.farshore && ls root/lib/systemd/system root/etc/farshore
         zcat root/usr/share/man/man1/farshore-token-create.1.gz | grep subdir
         bash -c '. root/usr/share/bash-completion/completions/farshore && complete -p farshore'
         $dpkg --purge farshore
         [ ! -e root/usr ] && [ ! -e root/sbin ] && [ ! -e root/lib ]",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut command = Command::new("sh");
    command.args(["-ec", &script]).current_dir(root.path()).env("FARSHORE_BIN", binary::farshore());
    let ended = process::run(command.env("FARSHORE_DEB_COMPRESSION", "none"), 3 * SOON);
    let said = String::from_utf8_lossy(&ended.stdout).into_owned() + &ended.stderr;
    let expected = [
        concat!("farshore ", env!("CARGO_PKG_VERSION"), " (commit ", env!("FARSHORE_COMMIT"), ")"),
        "/usr/bin/farshore\n",
        "farshore-node@.service",
    ];
    assert!(ended.status.success() && expected.iter().all(|text| said.contains(text)), "{said}");
}

#[test]
fn the_manifests_for_kubernetes_fit_its_schemas() {
    let validate = |text: &str| {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
        fs::write(file.path(), text).unwrap();
        Command::new("kubernetes-validate").arg("--strict").arg(file.path()).output()
    };
    let all = [
        include_str!("../../../../packaging/kubernetes/cluster.yaml"),
        include_str!("../../../../packaging/kubernetes/workers.yaml"),
    ];
    let all = all.join("---\n");
    let checked = validate(&all).unwrap_or_else(|error| farshore_clouds::missing("kubernetes-validate", error));
    assert!(checked.status.success() && String::from_utf8_lossy(&checked.stdout).matches("INFO").count() == 4, "{checked:?}");
    assert_eq!(
        all.matches("seccompProfile: { type: RuntimeDefault }").count(),
        2,
        "the restricted standard for pods asks for it"
    );
    assert!(!validate(&all.replace("replicas: 2", "replica: 2")).unwrap().status.success());
}
