//! A deployment that `format --listen` founds and that grows by invitations, on machines that are namespaces.

use crate::hosts::{HOSTS, buckets};
use farshore_live::interface::Outputs;
use farshore_live::machines::Machines;
use farshore_live::world::SOON;
use farshore_live::{LineSpec, pages, wait_for};
use serde_json::Value;
use std::fs;
use std::time::Duration;

pub const README: &str = "../README.md";
const NODES: [&str; 4] = ["va1", "va2", "va3", "eu1"];
const FOUND: &str = r#"farshore format files --bucket "$FIRST" --credentials "$FIRST_KEYS" --listen 10.1.0.11"#;

/// The machines, and the variables that name their buckets.
fn start(delay: Duration) -> (Machines, String) {
    let machines = Machines::start(&HOSTS[..7], LineSpec { bytes_per_second: None, delay });
    let variables = buckets(&machines.hosts);
    (machines, variables)
}

pub fn json(machines: &Machines, name: &str, line: &str) -> Value {
    let ended = machines.try_run(name, &format!("farshore {line} --json"));
    serde_json::from_slice(&ended.stdout).unwrap_or_else(|error| panic!("{line}: {error}: {}", ended.stderr))
}

/// Waits until a script succeeds, and returns what it has printed.
pub fn soon(machines: &Machines, name: &str, script: &str) -> String {
    let passed = || {
        Some(machines.try_run(name, script)).inspect(|ended| eprint!("{}", ended.stderr)).filter(|ended| ended.status.success())
    };
    String::from_utf8(wait_for(script, 2 * SOON, passed).stdout).unwrap()
}

fn objects(machines: &Machines, name: &str) -> String {
    machines.run(name, "find bucket -type f -path '*files*'")
}

#[test]
fn the_readme_s_commands_make_three_nodes_and_a_mirror_which_come_back_after_a_loss_of_power() {
    let (machines, variables) = start(Duration::from_millis(40));
    let (first, mount) = (pages::blocks(README, "first hour"), pages::blocks(README, "first hour's mount"));
    assert!(format!("{first}{mount}").matches("farshore ").count() + mount.matches("scp ").count() <= 10);
    let said = machines.run("va1", &(variables + &first));
    assert!(said.contains(&mount) && said.contains("console: http://127.0.0.1:7400/"), "{said}");
    assert!(said.contains("main-2 has joined") && said.contains("voters are main-1, main-2, main-3"), "{said}");
    machines.run("office", &format!("{mount}echo one >/mnt/files/one"));
    machines.run("va3", "cd / && farshore wait files:/one --region europe --data");

    let topology = machines.run("va1", "cat /etc/farshore/topology.toml");
    let keys = NODES.map(|name| machines.run(name, "cat /var/lib/farshore/tls/node.key"));
    for (at, name) in NODES.into_iter().enumerate() {
        assert_eq!(machines.run(name, "cat /etc/farshore/topology.toml"), topology, "{name}");
        assert!(!keys[..at].contains(&keys[at]), "{name} has the key of another host");
        machines.run(name, "cmp /var/lib/farshore/tls/ca.key ../va1/var/lib/farshore/tls/ca.key");
    }
    assert_eq!(machines.run("eu1", "farshore apply"), "the deployment is as declared\n");

    let all = || NODES.into_iter().chain(["office"]);
    all().for_each(|name| machines.power_off(name));
    all().for_each(|name| machines.boot(name));
    let script = "[ ! -e /mnt/files/one ] && mount -a && echo two >/mnt/files/two && cat /mnt/files/one";
    assert!(machines.run("office", script).ends_with("one\n"));
    machines.run("eu1", "farshore wait files:/two --region europe --data");
    soon(&machines, "va1", "farshore status --check && farshore events | grep 'is the primary'");

    machines.power_off("va1");
    machines.run("office", "echo three >/mnt/files/three && farshore umount /mnt/files");
    machines.boot("va1");

    assert!(!objects(&machines, "office").is_empty() && !objects(&machines, "branch").is_empty());
    soon(&machines, "va1", "farshore status --check");
    // The session of the mount that has lost its power is still there.
    machines.run("va1", "farshore destroy files --confirm files --force");
    assert_eq!([objects(&machines, "office"), objects(&machines, "branch")], ["", ""]);
    machines.refused("va2", "farshore down --purge", "add --dir");
    machines.run("va2", "farshore down --purge --dir /var/lib/farshore");
    for name in ["va1", "va2"] {
        assert_eq!(machines.run(name, "find /etc/systemd /var/lib -type f"), "", "{name}");
        assert_eq!(machines.run(name, "find /etc/farshore/ -name '*.keys'"), "", "{name}");
    }
}

#[test]
fn an_invitation_works_once_until_it_expires_or_is_revoked_and_all_of_that_is_audited() {
    let (machines, variables) = start(Duration::ZERO);
    let found = |port: u16| format!("{variables}{FOUND} --console-port {port}\n");
    machines.refused("va1", &found(7411), "is not available");
    let said = machines.run("va1", &found(7500).repeat(2));
    assert!(said.contains("console: http://127.0.0.1:7500/"), "{said}");
    machines.refused("va1", &found(7501), "no console on this port");
    machines.run("office", &format!("{}\necho one >files/one", said.lines().last().unwrap()));
    let invite = |line: &str, to: &str| machines.run("va1", &format!("farshore node invite {line} --out ../{to}"));
    let join = |last: u8, file: &str| format!("farshore node join {file} --listen 10.1.0.{last}");
    invite("late --expires 1s", "va2/late");
    invite("unwanted", "va2/unwanted");
    invite("second", "va2/second");
    machines.run("va1", "farshore node revoke unwanted");
    soon(&machines, "va1", "farshore node invitations | grep expired");
    machines.refused("va2", &join(12, "late"), "expired at");
    machines.refused("va2", &join(12, "unwanted"), "was revoked");
    machines.refused("va2", &format!("head -c 900 second | {}", join(12, "")), "this is no invitation");
    machines.refused("va2", &join(12, "$(cat late)"), "other users see arguments");
    machines.refused("va1", "farshore node invite main-9 --region mian", "did you mean \"main\"");
    machines.refused("va1", "farshore node invite main-9 --expires 8d", "from 1s to 7d");

    // Each machine takes all of this network for its own, and the first host reaches only some of it on others.
    machines.refused("va2", &join(99, "second"), "does not reach this one at 10.1.0.99:7411");

    // The file has passed through Windows.
    machines.run("va2", "fold second | sed 's/$/\\r/' | iconv -t UTF-16 >saved");
    let mut outputs = Outputs::default();
    outputs.record("node join", &json(&machines, "va2", "node join saved --listen 10.1.0.12"));
    assert!(machines.run("va2", &join(12, "second")).contains("hot standby"), "the same host may repeat it");
    machines.refused("va3", &join(13, "../va2/second"), "was used by");
    machines.refused("va1", "farshore node revoke second", "has a node's certificate");
    machines.run("va1", "farshore token create files --operator --out operator.token");
    machines.refused("va1", "farshore node invite third --token operator.token", "the token of a volume cannot do this");

    let all = json(&machines, "va1", "node invitations");
    assert_eq!(Vec::from_iter(all.as_array().unwrap().iter().map(|it| &it["state"])), ["expired", "revoked", "used"]);
    outputs.record("node invitations", &all);
    outputs.check("json-invitations.txt");
    let audit = soon(&machines, "va1", "farshore audit files >audit && grep -q 'cannot do this' audit && cat audit");
    for words in
        [["node invite", "second in main"], ["node revoke", "unwanted"], ["node join", "expired"], ["node join", "was used by"]]
    {
        assert!(audit.lines().any(|line| words.iter().all(|word| line.contains(word))), "{words:?}\n{audit}");
    }
    let secrets = machines.run("va1", "cut -d: -f2 ../va2/second | cut -c400-460 >secret; grep -rlFf secret .farshore || true");
    assert_eq!(secrets, "");

    // Without units, `up` brings a host back.
    machines.power_off("va1");
    machines.boot("va1");
    assert_eq!(machines.run("va1", "farshore up >&2 && cd / && farshore cat files:/one"), "one\n");

    machines.run("va1", "farshore node remove second && ! grep second topology.toml");
    machines.refused("va1", "farshore down --purge", "the CA's key");
    machines.power_off("office");
    let again = format!("farshore destroy files --confirm files --force && [ ! -e files.token ] && {FOUND}");
    machines.run("va1", &format!("{variables}{again} && farshore ls files:/ --token files.token"));
}

#[test]
fn hosts_join_at_once_and_a_change_on_any_of_them_reaches_all_files_but_replaces_no_edit() {
    let (machines, variables) = start(Duration::ZERO);
    let join = |last: u8| format!("farshore node invite n{last} | ssh 10.1.0.{last} farshore node join --listen 10.1.0.{last}");
    machines.run("va1", &format!("{variables}{FOUND}\n{} &\n{}\nwait $!", join(12), join(13)));
    soon(&machines, "va3", "cmp topology.toml ../va1/topology.toml && cmp topology.toml ../va2/topology.toml");
    assert_eq!(json(&machines, "va2", "status")["nodes"].as_array().unwrap().len(), 3);

    machines.run("va2", "farshore format more && echo one >one && farshore cp one more:/");
    assert_eq!(machines.run("va3", "cmp topology.toml ../va2/topology.toml && farshore cat more:/one"), "one\n");

    // One host is away, and another has an edit that is not applied.
    machines.power_off("va3");
    machines.run("va2", "echo '# mine' >>topology.toml");
    machines.run("va1", "sed -i 's/^.volume.more.$/&\\ntrash_days = 9/' topology.toml && farshore apply");
    machines.run("va2", "grep '# mine' topology.toml && cmp topology.toml.newer ../va1/topology.toml");
    machines.refused("va2", "farshore apply", "topology.toml.newer");
    machines.run("va2", "echo '# mine' >>topology.toml.newer && mv topology.toml.newer topology.toml && farshore apply");
    machines.boot("va3");
    machines.run("va3", "farshore up");
    soon(&machines, "va3", "grep 'trash_days = 9' topology.toml && grep '# mine' topology.toml");
    assert_eq!(json(&machines, "va3", "trash list more")["trash_days"], 9);

    soon(&machines, "va1", "farshore status --check");
    machines.run("va3", "farshore destroy more --confirm more");
    let text = fs::read_to_string(machines.hosts.dir("va1").join("topology.toml")).unwrap();
    assert!(!text.contains("volume.more") && text.contains("volume.files"), "{text}");

    // The topology has a node that never comes, and an edit puts another in its place.
    let gone = r#"standby = [{ name = "gone", listen = "10.1.0.77:7411", kind = "hot" }]"#;
    machines.refused("va1", &format!("sed -i 's/^worker = true/&\\n{gone}/' topology.toml; farshore apply --timeout 1s"), "gone");
    machines.refused("va1", "sed -i 's/gone/n14/; s/0.77/0.14/' topology.toml; farshore apply --timeout 1s", "n14");
    machines.run("va1", &format!("{} && farshore apply", join(14)));

    // A later volume is audited too, and the console goes on with it when the first is gone.
    machines.run("va1", "farshore format last && farshore destroy files --confirm files && [ ! -e files.token ]");
    soon(
        &machines,
        "va1",
        "farshore snapshot create last && farshore events | grep 'snapshot create' && farshore audit | grep snapshot",
    );
    assert_eq!(machines.run("va1", "farshore apply"), "the deployment is as declared\n");
}

/// Leaves the node `lost` in all topologies. The first attempt makes its directory, and in the second it cannot open its log.
fn lose_during_join(machines: &Machines, flags: &str) {
    machines.run("va1", &format!("farshore node invite lost {flags} >../va4/lost"));
    machines.refused("va4", "farshore node join lost --listen 10.1.0.99", "does not reach this one");
    machines.refused("va4", "mkdir -p .farshore/logs/lost.log; farshore node join lost --listen 10.1.0.14", "lost.log");
    machines.refused("va4", "farshore down --purge", "add --dir");
    machines.run("va4", "farshore down --purge --dir .farshore && grep lost ../va1/topology.toml");
}

#[test]
fn the_first_host_is_replaced_and_a_mirror_joins_two_volumes() {
    let (machines, variables) = start(Duration::ZERO);
    let join = |name: &str, at: &str| format!("farshore node invite {name} | ssh {at} farshore node join --listen {at}\n");
    machines.run("va1", &format!("{variables}{FOUND}\n{}farshore format more", join("b", "10.1.0.12")));
    lose_during_join(&machines, "--region far --bucket $PWD/far");
    machines.refused("va1", "farshore node remove lost", "apply --destroyed far");
    machines.run("va1", r#"sed -i '/^\[.*far\]$/,/^$/d; s/, "far"//' topology.toml && farshore apply --destroyed far"#);
    lose_during_join(&machines, "");
    assert!(machines.run("va2", "farshore node remove lost").contains("its voters are main-1\n"));
    assert_eq!(machines.run("va1", "! grep lost topology.toml && farshore plan"), "the deployment is as declared\n");
    // This time the standby node gets its vote.
    lose_during_join(&machines, "");
    machines.refused("va1", "farshore apply --timeout 5s", "farshore node remove lost");
    machines.refused("va1", "farshore node remove lost", "b votes already");
    assert!(machines.run("va1", &(join("c", "10.1.0.13") + "! grep lost topology.toml")).contains("voters are main-1, b, c"));

    machines.power_off("va1");
    soon(&machines, "va2", "farshore ls files:/ && farshore ls more:/");
    machines.refused("va2", "farshore format third --timeout 5s", "a new volume needs all its nodes");
    machines.refused("va2", "farshore node remove main-1", "no hot standby node");
    machines.run("va2", &join("d", "10.1.0.14"));
    assert!(machines.run("va3", "farshore node remove main-1").contains("d votes in main in place of main-1"));
    machines.run("va4", "! grep main-1 topology.toml && farshore format third && farshore destroy third --confirm third");

    let mirror = |keys: &str| join(&format!("e --region europe --bucket $SECOND --credentials {keys}"), "10.2.0.11");
    let wrong = format!("{variables}printf 'access_key=a\\nsecret_key=wrong\\n' >wrong\n{}", mirror("wrong"));
    machines.refused("va2", &wrong, "make a new one");
    machines.run("va2", &format!("{variables}{}", mirror("$SECOND_KEYS")));
    soon(&machines, "va4", "farshore status --check");
    assert_eq!(machines.run("va3", "cat .farshore/logs/* | grep -c 'emptied' || true"), "0\n");

    machines.refused("va2", "cp europe.keys right && cp wrong europe.keys && farshore apply", "no other host gets it");
    machines.run("va2", "cmp right ../va3/europe.keys && echo '# new' | cat - right >europe.keys && farshore apply");
    machines.run("va2", "cmp europe.keys ../eu1/europe.keys");

    // A region's only node comes back with an empty disk, and no leader can give it its data.
    machines.refused("eu1", "farshore down --purge", "add --dir");
    machines.run("eu1", "farshore down --purge --dir .farshore && [ ! -e europe.keys ] && [ ! -e main.keys ]");
    let again = format!("{} --timeout 5s", join("e --region europe", "10.2.0.11").trim_end());
    machines.refused("va2", &again, "runbooks/mirror-lost.md");
}

#[test]
fn without_listen_a_volume_is_found_from_any_directory_unless_something_names_another() {
    let (machines, variables) = start(Duration::ZERO);
    let make = |place: &str, volume: &str| {
        format!(
            "mkdir {place}; (cd {place}; echo {place} >n; farshore format {volume} --bucket ../{place}/blocks; farshore cp n {volume}:/)\n"
        )
    };
    machines.run("va1", &(make("a", "one") + &make("b", "two") + "! grep console a/topology.toml"));
    assert_eq!(
        machines.run("va1", "farshore cat one:/n; farshore cat two:/n; farshore mount two m -d >&2; cat m/n"),
        "a\nb\nb\n"
    );
    for other in
        ["cd b; farshore cat one:/n", "FARSHORE_DIR=b/.farshore farshore cat one:/n", "farshore cat one:/n --dir b/.farshore"]
    {
        machines.refused("va1", other, "one");
    }
    machines.run("va1", &make("c", "one"));
    machines.refused("va1", "farshore cat one:/n", "several deployments");

    let keys = "mkdir d; cd d; farshore format four --bucket $FIRST --access-key a --secret-key b >&2
        ls; farshore destroy four --confirm four >&2; ls";
    assert_eq!(machines.run("va1", &format!("{variables}{keys}")), "bucket-keys.json\ntopology.toml\ntopology.toml.old\n");
    let shared = "mkdir e f; cd e; farshore format five --bucket $FIRST --access-key a --secret-key b
        cd ../f; farshore format six --bucket $FIRST --credentials ../e/bucket-keys.json
        cd ../e; farshore destroy five --confirm five; cd ../f; farshore destroy six --confirm six";
    machines.run("va1", &format!("{variables}{shared}"));

    // The last volume takes its own objects along, and leaves the imported ones.
    let script = r#"mkdir outside; echo kept >outside/object; farshore sync outside $FIRST/theirs --credentials $FIRST_KEYS >&2
        cd a; farshore import $FIRST/theirs one:/imported --credentials $FIRST_KEYS >&2; farshore destroy one --confirm one >&2
        cd; farshore sync $FIRST/theirs back --credentials $FIRST_KEYS >&2; cat back/object; find a/blocks -type f -path '*/one/*'"#;
    assert_eq!(machines.run("va1", &(variables + script)), "kept\n");
    assert_eq!(machines.run("va1", "[ ! -e a/.farshore ] && farshore cat one:/n"), "c\n");
}
