//! Clients that share their caches.

use crate::compression::{CANARY, metric, read_at_random, text, watched_mount};
use crate::console::{console_metrics, go, log_in};
use crate::encryption::{encrypted_world, files_with};
use farshore_live::Random;
use farshore_live::browser::Browser;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Daemon, Mount, World, WorldOptions, fuse, wait_for};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminClient;
use farshore_wire::cache_group::{CacheAnswer, CacheCall, GroupName};
use farshore_wire::pinned::PeerKey;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SMALL_BLOCKS: WorldOptions = WorldOptions { nodes: 1, block_size: "256KiB" };
const BLOCK: usize = 256 << 10;
const BLOCKS: usize = 48;
const READER: &[&str] = &["--cache-group", "g", "--no-sharing", "--read-only", "--cache-size", "0"];

/// A process of `farshore cache`, which is killed when this is dropped.
struct Member {
    process: Daemon,
    metrics: String,
    cache: PathBuf,
}

impl Member {
    fn start(world: &World, name: &str, region: &str, flags: &[&str]) -> Member {
        let (metrics, cache) = (format!("127.0.0.1:{}", world.free_port()), world.scratch(&format!("member-{name}")));
        let mut command = world.command(&["cache", "demo", "--cache-group", "g", "--region", region, "--metrics", &metrics]);
        command.args(flags).arg("--cache-dir").arg(&cache);
        Member { process: Daemon::start(world, &mut command, &format!("member-{name}"), "is cached here"), metrics, cache }
    }

    fn blocks(&self) -> BTreeSet<PathBuf> {
        files_with(&self.cache, "FSBC").into_iter().filter(|file| !file.to_str().unwrap().contains("/.new-")).collect()
    }
}

fn put(world: &World, path: &str, content: &[u8]) {
    let local = world.scratch("source").join(path);
    fs::create_dir_all(local.parent().unwrap()).and_then(|()| fs::write(local, content)).unwrap();
    world.operate(PRIMARY, &format!("cp -r source/{} demo:/", path.split('/').next().unwrap())).done();
}

/// Waits until each of these clients sees so many members.
fn wait_members<'a>(clients: impl IntoIterator<Item = &'a String>, count: u64) {
    for metrics in clients {
        wait_for("the client to see the members", SOON, || (metric(metrics, &["farshore_group_members"]) == count).then_some(()));
    }
}

/// The GETs that these clients have had answered by any bucket.
fn gets<'a>(clients: impl IntoIterator<Item = &'a String>) -> u64 {
    clients.into_iter().map(|it| metric(it, &["farshore_bucket_requests_total", "operation=\"get\"", "outcome=\"ok\""])).sum()
}

fn reads(metrics: &str, outcome: &str) -> u64 {
    metric(metrics, &["farshore_group_reads_total", outcome])
}

fn assert_reads(mount: &Mount, path: &str, content: &[u8]) {
    wait_for("the file to be shown", SOON, || mount.join(path).metadata().ok());
    assert!(fs::read(mount.join(path)).unwrap() == content, "{path}");
}

fn group(world: &World) -> Value {
    world.status()["cache_groups"][0].clone()
}

#[test]
fn clients_of_a_mirror_that_read_one_cold_file_cost_one_get_for_each_block_and_no_copy_counts() {
    fuse::require_fuse();
    let mut page = Browser::start();
    let world = World::start(SMALL_BLOCKS);
    let content = Random::new(1).bytes(BLOCKS * BLOCK);
    put(&world, "model", &content);
    let mount = |name| watched_mount(&world, name, MIRROR, if name == "reader" { READER } else { &["--cache-group", "g"] });
    let (mounts, metrics): (Vec<Mount>, Vec<String>) = ["a", "b", "c", "reader"].map(mount).into_iter().unzip();
    wait_members(&metrics, 3);
    let before = gets(&metrics);
    std::thread::scope(|scope| mounts.iter().for_each(|mount| drop(scope.spawn(|| assert_reads(mount, "model", &content)))));
    assert_eq!(gets(&metrics) - before, BLOCKS as u64);
    assert_eq!(metrics.iter().map(|it| metric(it, &["farshore_link_bytes_total"])).sum::<u64>(), content.len() as u64);
    let kept = ["a", "b", "c"].map(|name| files_with(&world.scratch(&format!("cache-{name}")), "FSBC").len());
    assert!(kept.iter().sum::<usize>() == BLOCKS && !kept.contains(&0), "each block is on one disk: {kept:?}");
    assert_eq!(world.lag_of(MIRROR)["blocks_behind"], BLOCKS, "the region's bucket still lacks them");

    let (_random, of_random) = watched_mount(&world, "random", MIRROR, READER);
    let before = gets([&of_random]);
    read_at_random(&world.scratch("mount-random").join("model"), &content, 1_000_000);
    assert_eq!((metric(&of_random, &["farshore_group_read_bytes_total"]), gets([&of_random])), (32 << 10, before));

    let sum = |key: &str| {
        group(&world)["members"].as_array().unwrap().iter().map(|it| it["figures"][key].as_u64().unwrap()).sum::<u64>()
    };
    wait_for("the members' reports", SOON, || {
        (sum("hits") + sum("misses") == 3 * BLOCKS as u64 + 1 && sum("used_bytes") > content.len() as u64).then_some(())
    });
    assert!(sum("misses") <= BLOCKS as u64 && sum("spared_bytes") >= 2 * content.len() as u64);
    assert!(world.operate(PRIMARY, "status").text().contains("cache group g in eu-west: 3 members, 2 other readers"));
    log_in(&mut page, &world, &[]);
    go(&mut page, "page=volume");
    page.shows("#groups", &["g in eu-west has 3 members", "mount-b", "spared the bucket"]);
    wait_for("the members' series", SOON, || {
        (console_metrics(&world).lines().filter(|it| it.starts_with("farshore_cache_member_spared_bytes_total{")).count() == 3)
            .then_some(())
    });

    world.worker(MIRROR);
    world.wait_recoverable();
    world.kill_region(PRIMARY);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    world.stop_workers();
    let (after, of_after) = watched_mount(&world, "after", MIRROR, READER);
    wait_members([&of_after], 3);
    assert_reads(&after, "model", &content);
    assert_eq!(reads(&of_after, "served"), BLOCKS as u64, "the group outlives a failover");
}

#[test]
fn members_fill_their_shares_keep_them_over_a_restart_and_cost_no_wrong_byte_when_they_fail() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 3, ..SMALL_BLOCKS });
    let content = Random::new(2).bytes(BLOCKS * BLOCK);
    put(&world, "model", &content);
    let start = |name, flags| Member::start(&world, name, PRIMARY, flags);
    let (a, b, c) = (start("a", &["--group-grace", "10m"]), start("b", &[]), start("c", &["--group-weight", "200"]));
    wait_members([&a.metrics, &b.metrics, &c.metrics], 3);
    let warmup = |flag: &str| {
        world.operate(PRIMARY, &format!("warmup demo:/model --cache-group g --json {flag}")).done().json()["cached_bytes"].clone()
    };
    assert_eq!([warmup(""), warmup("--check")], [0, content.len()]);
    let shares = [&a, &b, &c].map(Member::blocks);
    assert!(shares.iter().map(BTreeSet::len).sum::<usize>() == BLOCKS && shares.iter().all(|share| !share.is_empty()));
    // Reads with a new mount. Returns the GETs of that mount, and its reads that the group has answered with bytes and with an error.
    let read = |name: &str| {
        let (mount, metrics) = watched_mount(&world, name, PRIMARY, READER);
        let before = gets([&metrics]);
        assert_reads(&mount, "model", &content);
        (gets([&metrics]) - before, reads(&metrics, "served"), reads(&metrics, "failed"))
    };
    let (all, of_a, of_b) = (BLOCKS as u64, shares[0].len() as u64, shares[1].len() as u64);

    drop(a);
    let (gets_without, served, _) = read("dead");
    assert_eq!((gets_without, served), (of_a, all - of_a), "the others do not take its blocks");
    let a = start("a", &["--group-grace", "10m"]);
    let before = gets([&a.metrics, &b.metrics, &c.metrics]);
    assert_eq!((read("restarted"), gets([&a.metrics, &b.metrics, &c.metrics])), ((0, all, 0), before));

    let (mount, metrics) = watched_mount(&world, "hung", PRIMARY, READER);
    b.process.signal(libc::SIGSTOP);
    assert_reads(&mount, "model", &content);
    assert_eq!(reads(&metrics, "served"), all - of_b);
    b.process.signal(libc::SIGCONT);
    drop(mount);

    world.kill_node(&world.wait_leader(PRIMARY));
    for file in &shares[0] {
        let mut bytes = fs::read(file).unwrap();
        bytes[1000] ^= 1;
        fs::write(file, bytes).unwrap();
    }
    wait_for("the new leader to know all members", SOON, || (group(&world)["members"].as_array()?.len() == 3).then_some(()));
    assert_eq!(read("damaged").0, of_a, "a member that finds its disk damaged sends nothing");

    warmup("");
    let d = start("d", &["--group-grace", "1s"]);
    assert!(warmup("").as_u64() < Some(content.len() as u64));
    assert_eq!([&a, &b, &c].map(Member::blocks), shares, "only the new member has fetched");
    d.process.signal(libc::SIGTERM);
    wait_for("it to leave", SOON, || (group(&world)["members"].as_array()?.len() == 3).then_some(()));
    assert_eq!([warmup("--check"), warmup("--evict"), warmup("--check")], [content.len(), content.len(), 0]);
}

#[test]
fn members_without_a_key_serve_an_encrypted_volume_and_a_hot_block_spreads() {
    fuse::require_fuse();
    let (world, _keys) = encrypted_world("");
    let content = text(4 << 20);
    put(&world, "hot", &content);
    let members = ["a", "b"].map(|name| Member::start(&world, name, PRIMARY, &[]));
    wait_members(members.iter().map(|it| &it.metrics), 2);
    world.operate(PRIMARY, "warmup demo:/hot --cache-group g").done();
    let copies = || members.iter().map(|it| it.blocks().len()).sum::<usize>();
    assert_eq!(copies(), 1);
    let before = gets(members.iter().map(|it| &it.metrics));
    let (mount, metrics) = watched_mount(&world, "reader", PRIMARY, READER);
    read_at_random(&mount.join("hot"), &content, 40_000);
    assert!((32 << 10..34 << 10).contains(&metric(&metrics, &["farshore_group_read_bytes_total"])), "a trailer and one frame");
    (2..60).for_each(|frame| read_at_random(&mount.join("hot"), &content, frame << 15));
    wait_for("the second member to have the block", SOON, || (copies() == 2).then_some(()));
    assert_eq!(gets(members.iter().map(|it| &it.metrics)), before, "it has got it from the first");
    assert!(members.iter().all(|it| files_with(&it.cache, CANARY).is_empty()));
}

#[test]
fn a_confined_token_is_no_member_and_gets_only_the_blocks_of_its_directory() {
    confined_token(World::start(SMALL_BLOCKS), |_| ());
}

/// Zone 0 keeps the group, zone 1 has issued the token's blocks, and zone 2 has all files.
#[test]
fn a_confined_token_gets_its_blocks_from_any_zone() {
    let world = crate::zones::start_from(3, || farshore_live::topology::without_mirror(SMALL_BLOCKS));
    crate::zones::pin(&world, "/team", 1);
    confined_token(world, |world| drop(world.operate(PRIMARY, "zone move demo:/team --to 2").done()));
}

fn confined_token(world: World, place: impl Fn(&World)) {
    fuse::require_fuse();
    let content = Random::new(3).bytes(4 * BLOCK);
    put(&world, "team/own", &content);
    place(&world);
    world.operate(PRIMARY, "token create demo --read-only --subdir /team --out team.token").done();
    let refused = world.operate(PRIMARY, "cache demo --cache-group g --cache-dir refused --token team.token");
    assert!(!refused.status.success() && refused.stderr.contains("--no-sharing"), "{}", refused.stderr);
    let _member = Member::start(&world, "a", PRIMARY, &[]);
    let (confined, metrics) = watched_mount(&world, "team", PRIMARY, &[READER, &["--token", "team.token"]].concat());
    assert_reads(&confined, "own", &content);
    assert_eq!((reads(&metrics, "served"), reads(&metrics, "denied")), (4, 0));
    drop(confined);

    // A program with the token that asks for any block by its name.
    put(&world, "z2/secret", &content[..BLOCK]);
    let blocks =
        world.blocks(PRIMARY).into_keys().map(|name| name.split('_').map(|it| it.parse().unwrap()).collect::<Vec<u64>>());
    let blocks: Vec<Vec<u64>> = blocks.filter(|name| name[1] == 0).collect();
    let token = farshore_wire::token::TokenFile::read(&world.scratch("").join("team.token")).unwrap();
    let identity = farshore_wire::tls::Identity::fixed(token.material()).unwrap();
    let (client, node) = (AdminClient::new(identity, "demo", SOON), world.address("use-a").unwrap());
    let (known, stranger) = (PeerKey::generate().unwrap(), PeerKey::generate().unwrap());
    let group = GroupName { region: PRIMARY.to_owned(), name: "g".to_owned() };
    let heartbeat =
        AdminCall::Cache { step: CacheCall::Heartbeat { group, fingerprint: known.fingerprint(), offer: None, known: None } };
    let is_served = async |key: &PeerKey, name: &[u64], import: Option<(u64, u32)>| {
        let answer = client.call(&node, &heartbeat).await.unwrap();
        let AdminAnswer::Cache { cache: CacheAnswer::Members { members: Some(members), .. } } = answer else {
            panic!("{answer:?}")
        };
        let mut stream = key.connect(members[0].address, members[0].fingerprint).await.unwrap();
        // The block, its checksum and stored length, a read of all of it from its owner, and its place in an imported file.
        let request =
            farshore_wire::encode(&((name[0], name[1], name[2]), crc32c::crc32c(&content[..BLOCK]), BLOCK, [0u8; 5], import));
        stream.write_all(&[&(request.len() as u32).to_le_bytes(), &request[..]].concat()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut received = vec![];
        let _ = stream.take(BLOCK as u64).read_to_end(&mut received).await;
        received.len() == BLOCK
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let served = |key: &PeerKey, import| blocks.iter().filter(|name| runtime.block_on(is_served(key, name, import))).count();
    assert_eq!((blocks.len(), served(&known, None), served(&stranger, None)), (2, 1, 0));
    let own = world.operate(PRIMARY, "stat demo:/team --json").done().json()["ino"].as_u64().unwrap();
    assert_eq!(served(&known, Some((own, 0))), 0, "an inode that it may see opens no other blocks");
}

#[test]
fn members_whose_directories_are_copies_count_as_several_and_the_first_keeps_its_id() {
    let world = World::start(SMALL_BLOCKS);
    let start = |name: &str, at: usize| Member::start(&world, name, PRIMARY, &["--group-listen", &format!("127.0.0.{at}:0")]);
    let id_file = |name: &str| world.scratch(&format!("member-{name}")).join("member-id");
    let first = start("a", 1);
    let id = fs::read(id_file("a")).unwrap();
    ["b", "c"].iter().for_each(|name| fs::write(id_file(name), &id).unwrap());
    let members = [first, start("b", 2), start("c", 3)];
    wait_members(members.iter().map(|member| &member.metrics), 3);
    let ids = ["a", "b", "c"].map(|name| fs::read(id_file(name)).unwrap());
    assert!(ids[0] == id && BTreeSet::from(ids).len() == 3);
}
