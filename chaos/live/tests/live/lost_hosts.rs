//! The deployment of the README's commands, with a far link and with clients that have only a token, loses hosts and regions.

use crate::first_hour::{README, json, soon};
use crate::hosts::{HOSTS, bucket, buckets};
use farshore_live::machines::Machines;
use farshore_live::{LineSpec, pages};
use std::time::Duration;

const NODES: [&str; 4] = ["va1", "va2", "va3", "eu1"];
const METRICS: &str =
    r#"bash -c 'exec 3<>/dev/tcp/ADDRESS; printf "GET /metrics HTTP/1.0\r\n\r\n" >&3; grep -q farshore_disk_free <&3'"#;

const FAR: LineSpec = LineSpec { bytes_per_second: None, delay: Duration::from_millis(40) };

fn start() -> Machines {
    Machines::start(&HOSTS[..7], FAR)
}

fn reboot(machines: &Machines, name: &str) {
    machines.power_off(name);
    machines.boot(name);
}

/// The regions of the buckets to which the mounts write, in the order of their names.
fn regions_of_mounts(machines: &Machines, host: &str) -> Vec<String> {
    let sessions = json(machines, host, "status")["sessions"].as_array().unwrap().clone();
    let mounts = sessions.iter().filter(|it| it["mount"] == "/mnt/files" && it["kind"] == "writer" && it["pid"] != 0);
    let mut regions = Vec::from_iter(mounts.map(|it| it["region"].as_str().unwrap().to_owned()));
    regions.sort();
    regions
}

fn await_mounts(machines: &Machines, host: &str, regions: &[&str]) {
    let what = format!("the mounts to write to {regions:?}");
    farshore_live::wait_for(&what, 2 * farshore_live::world::SOON, || {
        (regions_of_mounts(machines, host) == regions).then_some(())
    });
}

#[test]
fn clients_and_operators_go_on_without_any_one_host() {
    let machines = start();
    let (commands, mount) = (pages::blocks(README, "first hour"), pages::blocks(README, "first hour's mount"));
    let (variables, (found, grow)) = (buckets(&machines.hosts), commands.split_once('\n').unwrap());
    machines.run("va1", &format!("{variables}{found}"));
    // This token names the first host alone.
    machines.run("office", &format!("{mount}echo one >/mnt/files/one"));
    machines.run("va1", &(variables + grow));
    machines.run("branch", &mount);
    await_mounts(&machines, "va1", &["europe", "main"]);

    for (at, lost) in NODES.into_iter().enumerate() {
        let other = NODES[(at + 1) % NODES.len()];
        machines.power_off(lost);
        for client in ["office", "branch"] {
            assert_eq!(
                machines.run(client, "farshore ls files:/ --token files.token --timeout 30s | grep -c one"),
                "1\n",
                "{lost}"
            );
        }
        machines.run(other, &format!("farshore token create files --read-write --out {lost}.token"));
        machines.run(other, &format!("farshore node invite for-{lost} --region main >/dev/null"));
        if lost == "va1" {
            reboot(&machines, "office");
            assert!(machines.run("office", "mount -a && echo two >/mnt/files/two && cat /mnt/files/one").ends_with("one\n"));
        }
        // A client that boots while its region's nodes are down still belongs there.
        if lost == "eu1" {
            reboot(&machines, "branch");
            machines.run("branch", "mount -a && echo three >/mnt/files/three");
            await_mounts(&machines, "va1", &["europe", "main"]);
        }
        machines.boot(lost);
        soon(&machines, other, "farshore status");
    }

    // Any host knows the invitations of all, and a later one for a name ends the earlier one.
    machines.run("va3", "farshore node revoke for-va1 && farshore node invite for-va3 --region main >/dev/null");
    let all = json(&machines, "va1", "node invitations");
    let states =
        |node: &str| Vec::from_iter(all.as_array().unwrap().iter().filter(|it| it["node"] == node).map(|it| &it["state"]));
    assert_eq!(states("for-va1"), ["revoked"]);
    assert_eq!(states("for-va3"), ["open", "revoked"]);
    machines.run("va1", "key=$(sed -n 2p /var/lib/farshore/tls/ca.key); ! grep -F \"$key\" /etc/farshore/files.token eu1.token");

    let said =
        machines.run("eu1", "farshore format more --primary europe; farshore config more; farshore node list; farshore version");
    assert!(["--token more.token", "packing on", "main-3", "(commit "].iter().all(|words| said.contains(words)), "{said}");
    // An invitation comes by a chat.
    let fenced = "(echo Here you go; echo '```text'; farshore node invite fenced --region main; echo '```')";
    machines.run("va3", &format!("{fenced} | ssh 10.1.0.14 farshore node join --listen 10.1.0.14"));

    machines.run("va2", "farshore token create files --operator --out ../branch/operator.token");
    let commands = [
        "status files",
        "lag files",
        "wait files:/one --region europe",
        "info files:/one",
        "quota set files:/ --capacity 1TiB",
        "quota list files",
        "snapshot create files one",
        "snapshot list files",
        "snapshot delete files one",
        "trash list files",
        "trash empty files --yes",
        "token list files",
        "session list files",
        "worker list files",
        "replication status files",
        "zone list files",
        "fsck files",
    ];
    for command in commands {
        machines.run("branch", &format!("farshore {command} --token operator.token"));
    }
    for command in ["status", "lag", "switchover files --to europe"] {
        machines.refused("branch", &format!("farshore {command} --token operator.token"), "no topology was found");
    }
    machines.refused("branch", "farshore quota list files --token files.token", "this is for operators");
    machines.run("va1", "farshore token create files --append --out ../branch/append.token");
    for command in ["rm files:/one", "cp append.token files:/one", "clone files:/one files:/two"] {
        let said = machines.try_run("branch", &format!("farshore {command} --token append.token")).stderr;
        assert!(said.starts_with("error: ") && !said.contains("ERROR"), "{command}: {said}");
    }
}

#[test]
fn any_host_restarts_all_nodes_which_keep_their_states_and_take_new_settings() {
    let machines = start();
    machines.run("va1", &(buckets(&machines.hosts) + &pages::blocks(README, "first hour")));
    for name in NODES {
        machines.run(name, &METRICS.replace("ADDRESS", "127.0.0.1/7511"));
        // A rebuild removes the whole directory.
        machines.run(name, "cd /var/lib/farshore/nodes/*/state && touch kept");
    }
    soon(&machines, "eu1", "farshore events | grep 'is the primary'");
    let other_change = "flock /var/lib/farshore/apply.lock ssh eu1 farshore node restart --all";
    machines.refused("va2", other_change, "runs on the host of main-2");
    let restarted = json(&machines, "eu1", "node restart --all")["restarted"].clone();
    assert_eq!(
        Vec::from_iter(restarted.as_array().unwrap().iter().map(|it| &it["name"])),
        ["main-1", "main-2", "main-3", "europe-1"]
    );
    // After a boot, as under systemd, the directory is reached through other mounts.
    machines.run("va2", "farshore down");
    reboot(&machines, "va2");
    soon(&machines, "va2", "farshore status");
    for name in NODES {
        machines.run(name, "ls /var/lib/farshore/nodes/*/state/kept");
    }

    // A host that is away takes the settings when it is back.
    machines.power_off("va3");
    machines.run("eu1", "sed -i 's/127.0.0.1:7511/0.0.0.0:7512/' /etc/farshore/topology.toml");
    machines.refused("eu1", "farshore apply --timeout 5s", "main-3");
    machines.boot("va3");
    soon(&machines, "va3", &METRICS.replace("ADDRESS", "10.1.0.13/7512"));
    machines.run("eu1", "farshore apply");
    for name in NODES {
        machines.run(name, &METRICS.replace("ADDRESS", "127.0.0.1/7512"));
    }
}

/// Asks this host's console for the action in its argument, and prints the job when it has ended.
const ACT: &str = r#"
api() { sed -n 's/^token = "\(.*\)"$/Authorization: Bearer \1/p' op.token | curl -fsS --noproxy '*' -H @- "$@"; }
id=$(api --json "$1" http://127.0.0.1:7400/api/v1/actions | tr -dc 0-9)
until api "http://127.0.0.1:7400/api/v1/actions/$id" | grep -v '"exit":null'; do sleep 0.1; done
"#;

#[test]
fn the_consoles_of_two_regions_run_no_actions_together_that_conflict() {
    let machines = start();
    machines.run("va1", &(buckets(&machines.hosts) + &pages::blocks(README, "first hour")));
    let dry_run = r#"sh -e act '{"action": "dry_run", "verb": "switchover", "region": "europe"}'"#;
    machines.run("eu1", &format!("farshore token create files --operator --out op.token; cat >act <<'END'{ACT}END"));
    soon(&machines, "eu1", &format!("{dry_run} | grep '\"exit\":0'"));
    let switchover = r#"sh -e act '{"action": "switchover", "region": "europe"}'"#;
    let beside = |lock: &str, script: &str| {
        machines.run("eu1", &format!("cat >script <<'END'\n{script}\nEND"));
        machines.run("va2", &format!("flock /var/lib/farshore/{lock} ssh eu1 sh script 2>&1 || true"))
    };
    for (lock, script, words) in [
        ("apply.lock", switchover, "a restart or another change of the deployment runs on the host of main-2"),
        ("action-files.lock", switchover, "the losses of files runs on the host of main-2"),
        ("action-files.lock", "farshore node restart --all", "the losses of files runs on the host of main-2"),
    ] {
        let said = beside(lock, script);
        assert!(said.contains(words), "{lock}, {script}: {said}");
    }
    let said = beside("action-other.lock", switchover);
    assert!(said.contains(r#""exit":0"#), "the handovers of different volumes run together: {said}");
    machines.run("eu1", "cd /var/lib/farshore && test -e action-files.lock && flock --nonblock action-files.lock true");
}

#[test]
fn the_first_region_is_lost_with_its_bucket_and_is_rebuilt_by_the_runbook() {
    let machines = start();
    let (lose_bucket, lost) = futures::channel::oneshot::channel::<()>();
    let first = bucket(&machines.hosts, "office", async { lost.await.unwrap_or_default() });
    let variables = first + &bucket(&machines.hosts, "branch", std::future::pending());
    machines.run("va1", &format!("{variables}{}", pages::blocks(README, "first hour")));
    machines.run("office", &format!("{}echo one >/mnt/files/one", pages::blocks(README, "first hour's mount")));
    machines.run("office", "farshore wait files:/one --region europe --token files.token");
    soon(&machines, "eu1", "farshore backup --json | grep europe && farshore backup");

    ["va1", "va2", "va3"].into_iter().for_each(|name| machines.power_off(name));
    drop(lose_bucket);
    machines.run("eu1", "farshore failover files --to europe --confirm-dead main");
    machines.run("office", "echo two >/mnt/files/two && sync /mnt/files/two");
    reboot(&machines, "office");
    machines.run("office", "mount -a && echo three >/mnt/files/three && sync /mnt/files/three");
    machines.run("eu1", "farshore token create files --read-write --out ../branch/new.token");
    assert_eq!(
        machines.run("branch", "for it in one two three; do farshore cat files:/$it --token new.token; done"),
        "one\ntwo\nthree\n"
    );

    std::fs::remove_dir_all(machines.hosts.dir("office").join("bucket")).unwrap();
    bucket(&machines.hosts, "office", std::future::pending());
    machines.run("eu1", &(variables + &pages::blocks("../runbooks/region-lost.md", "rebuild")));
    soon(&machines, "va4", "farshore status --check");
    await_mounts(&machines, "va4", &["main"]);
    machines.power_off("eu1");
    assert_eq!(machines.run("va4", "for it in one two three; do farshore cat files:/$it; done"), "one\ntwo\nthree\n");
}

#[test]
fn after_a_recovery_the_lost_voters_are_missed_until_new_hosts_take_their_places() {
    let machines = Machines::start(&[&HOSTS[..7], &[("va5", "virginia", "10.1.0.15:7411")]].concat(), FAR);
    // A mirror may get an entry that the survivor lacks, and the recovery is then rightly refused.
    let without_mirror = Vec::from_iter(pages::blocks(README, "first hour").lines().take(3)).join("\n");
    machines.run("va1", &(buckets(&machines.hosts) + &without_mirror));
    ["va1", "va2"].into_iter().for_each(|name| machines.power_off(name));
    soon(&machines, "va3", "farshore node recover main-3 --confirm-dead main-1,main-2");
    soon(&machines, "va3", "(farshore status --check || echo exit $?) | grep -z 'lack: main-1, main-2.*exit 3'");
    assert!(machines.run("va3", "farshore plan").contains("clusters lack: main-1, main-2"));
    let join =
        |name: &str, at: &str| format!("farshore node invite {name} --region main | ssh {at} farshore node join --listen {at}");
    assert!(machines.run("va3", &join("d", "10.1.0.14")).contains("whose voters are main-3, d"));
    assert!(machines.run("va4", "farshore plan").contains("clusters lack: main-2;"));
    machines.run("va4", &join("e", "10.1.0.15"));
    soon(&machines, "va4", "farshore status --check");
    machines.power_off("va3");
    soon(&machines, "va4", "farshore ls files:/");
}

#[test]
fn the_only_node_of_each_region_moves_to_another_address() {
    let movers = [("va1", "virginia", "10.1.0.11:7411 10.1.0.11:7419"), ("eu1", "europe", "10.2.0.11:7411 10.2.0.11:7419")];
    let machines = Machines::start(&[movers[0], movers[1], HOSTS[0], HOSTS[2], HOSTS[5]], FAR);
    let commands = pages::blocks(README, "first hour");
    let commands = Vec::from_iter(commands.lines().filter(|line| !line.contains("invite main-"))).join("\n");
    machines.run("va1", &(buckets(&machines.hosts) + &commands));
    for (host, other, address) in [("va1", "eu1", "10.1.0.11"), ("eu1", "va1", "10.2.0.11")] {
        let edit = format!("sed -i 's/{address}:7411/{address}:7419/' /etc/farshore/topology.toml");
        let said = machines.run(host, &format!("farshore down && {edit} && farshore up && farshore apply 2>&1"));
        assert!(said.contains(&format!("to {address}:7419")) && !said.contains("--purge"), "{said}");
        machines.run(other, &format!("farshore token create files --read-write --out ../office/{host}.token"));
        machines.run("office", &format!("echo text >{host} && farshore cp {host} files:/ --token {host}.token"));
        machines.run("office", &format!("farshore wait files:/{host} --region europe --token {host}.token --timeout 1m"));
        soon(&machines, other, "farshore status --check");
    }
    machines.run("va1", "farshore node invite b --region main | ssh 10.1.0.12 farshore node join --listen 10.1.0.12");
}
