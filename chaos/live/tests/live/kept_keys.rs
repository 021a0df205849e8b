//! Token files without the buckets' credentials: what their holders get from the nodes, and what they do not.

use crate::backups::{backup_to, wait_busy};
use crate::space::run;
use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_live::load::{Load, write_durably};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, topology, wait_for};
use farshore_objects::keeper::{Call, Operation, Reply};
use farshore_objects::parts::PartSums;
use farshore_objects::{BucketError, BucketUrl, Credentials};
use farshore_types::{BlockKey, SliceId};
use farshore_wire::tls::Identity;
use farshore_wire::{decode, dial, encode, v1};
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

const SINGLE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
const SECRET: &str = "of root alone";
const SHARED: &str = "of the team";

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().unwrap().block_on(future)
}

/// Makes the file `tokens/NAME`, and returns the token's id.
fn create(world: &World, name: &str, options: &str) -> String {
    world.scratch("tokens");
    let made = world.operate(PRIMARY, &format!("token create demo --out tokens/{name} --json {options}")).done().json();
    made["id"].as_str().unwrap().to_owned()
}

fn mount(world: &World, token: &str, region: Option<&str>, more: &[&str]) -> Mount {
    let file = format!("tokens/{token}");
    let flags = [&["--token", &file, "--cache-size", "0"], more].concat();
    world.mount(MountSpec { name: &format!("{token}-{}", region.unwrap_or(PRIMARY)), region, flags: &flags, within: None })
}

/// Gives an embedded bucket and the nodes other credentials.
pub fn rotate(world: &World, region: &str, access_key: &str) {
    let (file, keys) =
        (world.dir().join(format!("secrets/{region}.json")), format!("access_key={access_key}\nsecret_key=of-{region}\n"));
    farshore_control::internal::deployment::tls::write(&file, &keys).unwrap();
}

/// The primary's bucket, and the file of its keys.
pub struct Owned {
    pub url: String,
    pub keys: PathBuf,
}

impl Owned {
    pub fn embedded(world: &World) -> Owned {
        let topology = fs::read_to_string(world.scratch("").join("topology.toml")).unwrap();
        let topology = farshore_types::topology::Topology::parse(&topology, "t").unwrap();
        Owned { url: topology.region(PRIMARY).unwrap().bucket.url.to_string(), keys: world.dir().join("secrets/us-east.json") }
    }

    /// The objects whose names begin like this.
    pub fn objects(&self, below: &str) -> BTreeMap<String, Bytes> {
        block_on(async {
            let keys = Credentials::from_file(&self.keys).unwrap();
            let bucket = farshore_objects::open(&BucketUrl::parse(&self.url).unwrap(), Some(keys)).await.unwrap();
            let mut all = BTreeMap::new();
            for object in bucket.list(below, None, 1000).await.unwrap().objects {
                all.extend(bucket.get(&object.name).await.map(|(data, _)| (object.name, data)));
            }
            all
        })
    }

    fn block_with(&self, content: &str) -> String {
        let has = |data: &Bytes| data.windows(content.len()).any(|part| part == content.as_bytes());
        self.objects("demo/chunks/").into_iter().find(|(_, data)| has(data)).unwrap().0
    }

    /// Calls a node as the holder of a token. The error says why the token is not valid.
    fn ask(
        &self,
        (world, node): (&World, &str),
        token: &str,
        object: &str,
        operation: Operation,
    ) -> Result<(Reply, Bytes), String> {
        let identity = Identity::of_token_file(&world.scratch("tokens").join(token)).unwrap();
        let wants_signature = matches!(operation, Operation::Get(_) | Operation::Create { .. });
        let call =
            encode(&Call { bucket: self.url.clone(), object: object.to_owned(), operation, wants_signature, ground: None });
        let header = Some(v1::Header { token: identity.token(), ..farshore_wire::header("demo", 0) });
        let request = dial::request(
            &identity,
            v1::KeeperRequest { header, call, data: if wants_signature { "" } else { "forged" }.into() },
        );
        let address = world.address(node).unwrap();
        let answer =
            block_on(async { dial::keeper(&identity, &address).await.unwrap().ask(request).await.unwrap().into_inner() });
        if answer.denied.is_empty() { Ok((decode(&answer.reply).unwrap(), answer.data)) } else { Err(answer.denied) }
    }
}

fn creation() -> Operation {
    Operation::Create { size: 6, sums: PartSums::of(b"forged").sums().to_vec() }
}

/// A world whose primary has its bucket on this server.
fn on(server: &Cloud) -> (World, Owned) {
    let owned = Owned { url: server.url_at(server.address(), "shore/blocks"), keys: server.keys_file() };
    let world = World::start_from(|| {
        let made = topology::made(SINGLE);
        let embedded = made.lines().find(|line| line.contains(&format!("embedded://{PRIMARY}"))).unwrap();
        let bucket = format!("bucket = {{ url = {:?}, credentials = {{ file = {:?} }} }}", owned.url, owned.keys);
        made.replace(embedded, &bucket) + &backup_to(PRIMARY)
    });
    (world, owned)
}

/// Acts as the holder of each kind of token. `is_signed`: the service keeps to signatures, so that no block passes through a node.
fn each_token_opens_only_what_it_allows(world: &World, owned: &Owned, is_signed: bool) {
    fs::write(world.scratch("source/team").join("file"), SHARED).unwrap();
    fs::write(world.scratch("source").join("secret"), SECRET).unwrap();
    world.operate(PRIMARY, "cp -r source/team source/secret demo:/").done();
    wait_busy(world, "a backup", || world.operate(PRIMARY, "backup").status.success());
    let backup = owned.objects("demo/").into_keys().find(|name| name.contains("backup")).unwrap();
    let (secret, shared) = (owned.block_with(SECRET), owned.block_with(SHARED));
    let unissued = format!("demo/{}", BlockKey { slice: SliceId(1 << 30), index: 0, size: 6 });
    let key = Credentials::from_file(&owned.keys).unwrap().secret_key().unwrap().to_owned();
    let kinds = ["--read-only", "--append", "--read-write", "--read-write --no-background-jobs"];
    for (at, (kind, subdir)) in kinds.into_iter().flat_map(|kind| ["/", "/team"].map(|subdir| (kind, subdir))).enumerate() {
        let (token, case) = (&at.to_string(), format!("{kind} {subdir}"));
        create(world, token, &format!("{kind} --subdir {subdir}"));
        assert!(!fs::read_to_string(world.scratch("tokens").join(token)).unwrap().contains(&key), "{case}");
        let file = if subdir == "/" { "team/file" } else { "file" };
        assert_eq!(world.operate(PRIMARY, &format!("cat demo:/{file} --token tokens/{token}")).done().text(), SHARED, "{case}");

        let before = owned.objects("demo/chunks/");
        let gets = |object: &str, operation| {
            !matches!(owned.ask((world, "use-a"), token, object, operation).unwrap(), (Reply::Refused(_), _))
        };
        let (is_whole, works) = (subdir == "/", subdir == "/" && kind == "--read-write");
        let reads =
            [&shared, &secret, &backup, &"demo/farshore_identity".to_owned()].map(|name| gets(name, Operation::Get(None)));
        assert_eq!(reads, [true, is_whole, false, true], "{case}");
        for name in [format!("other/{}", &shared[5..]), format!("{shared}/../../../../{}", &backup[5..])] {
            assert!(!gets(&name, Operation::Get(None)), "{case}: {name}");
        }
        let listing = || Operation::List { after: None, limit: 9 };
        assert_eq!(
            [gets("demo/chunks/", listing()), gets("demo/", listing()), gets("", listing())],
            [works, false, false],
            "{case}"
        );
        assert_eq!([&unissued, &shared, &backup].map(|name| gets(name, creation())), [works, works, false], "{case}");
        for name in [&shared, &secret, &backup] {
            assert_eq!([gets(name, Operation::Delete), gets(name, Operation::Replace)], [false; 2], "{case}: {name}");
        }
        assert_eq!(owned.objects("demo/chunks/"), before, "{case}");

        if kind != "--read-only" {
            let mounted = mount(world, token, None, &[]);
            // Its first block is signed, and its second one is small.
            let content = case.repeat((70 << 10) / case.len());
            write_durably(&mounted.join(format!("new-{at}")), content.as_bytes()).unwrap();
            assert!(
                world.operate(PRIMARY, &format!("cat demo:/new-{at} --token tokens/{token}")).done().text() == content,
                "{case}"
            );
            mounted.unmount();
        }
    }
    let said = world.cli(&["doctor", "--json"]).json()["findings"].to_string();
    assert_eq!(said.contains("pass through the nodes, because"), !is_signed, "{said}");
    let is_direct = || matches!(owned.ask((world, "use-a"), "4", &unissued, creation()).unwrap(), (Reply::Signed(_), _));
    wait_for("the node's own probe", SOON, || (is_direct() == is_signed).then_some(()));

    let id = create(world, "brief", "--operator");
    assert!(world.operate(PRIMARY, "backup demo --token tokens/brief").done().text().contains(PRIMARY), "by the topology's keys");
    for verb in ["fsck", "gc"] {
        let mut command = world.command(&[verb, "demo", "--token", "brief"]);
        command.env_remove("FARSHORE_TOPOLOGY").env_remove("FARSHORE_DIR").current_dir(world.scratch("tokens"));
        let ended = farshore_live::process::run(&mut command, 2 * SOON);
        assert!(ended.status.success(), "{verb}: {}", ended.stderr);
    }
    let listing = Operation::List { after: None, limit: 9 };
    for (object, operation) in
        [("other/x", Operation::Delete), (&backup, Operation::Delete), (&backup, Operation::Get(None)), ("demo/", listing)]
    {
        assert!(matches!(owned.ask((world, "use-a"), "brief", object, operation), Ok((Reply::Refused(_), _))), "{object}");
    }
    match owned.ask((world, "euw-a"), "brief", &shared, Operation::Get(None)).unwrap() {
        (Reply::Signed(signed), _) => assert!(signed.url.contains("X-Amz-Expires=240&"), "it must end within five minutes"),
        (_, data) => assert_eq!(data, SHARED),
    }
    world.operate(PRIMARY, &format!("token revoke demo {id}")).done();
    for node in ["use-a", "euw-a"] {
        let denied = || owned.ask((world, node), "brief", &shared, Operation::Get(None)).err();
        assert!(wait_for("the revocation", SOON, denied).contains("revoked"));
    }
}

#[test]
fn law_31_each_token_opens_only_what_it_allows_in_an_embedded_bucket() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, &backup_to(PRIMARY));
    each_token_opens_only_what_it_allows(&world, &Owned::embedded(&world), true);
}

pub fn check_tokens_on(server: &Cloud, is_signed: bool) {
    fuse::require_fuse();
    let (world, owned) = on(server);
    each_token_opens_only_what_it_allows(&world, &owned, is_signed);
}

#[test]
fn law_31_each_token_opens_only_what_it_allows_on_azurite() {
    farshore_sdks::register();
    check_tokens_on(&Cloud::azure(), false);
}

/// moto accepts any signature, so this shows that the probe finds a service that enforces too little.
#[test]
fn law_31_nodes_sign_nothing_for_a_service_that_ignores_signatures() {
    let moto = Cloud::amazon();
    let bucket =
        block_on(farshore_objects::open(&BucketUrl::parse(&moto.url()).unwrap(), Some(Credentials::new("a", "b")))).unwrap();
    let flaw = block_on(farshore_control::internal::flaw_of_signatures(&bucket, "demo")).unwrap();
    assert!(flaw.unwrap().contains("accepts an expired signature"));
}

fn pieces_of(stored: &[u8], window: Range<u32>, needed: Vec<Range<u32>>) -> Operation {
    Operation::Pieces { object: (stored.len() as u32, PartSums::of(stored).crc32c()), window, needed }
}

#[test]
fn law_31_a_token_for_a_directory_gets_no_overwritten_byte_and_keeps_up_with_a_writer() {
    fuse::require_fuse();
    let world = World::start_with(crate::compression::LARGE_BLOCKS, "");
    let (owned, owner) = (Owned::embedded(&world), world.mount(MountSpec { name: "owner", ..MountSpec::default() }));
    let mut content = Vec::from_iter((0..1_000_000u32).map(|at| (at % 251) as u8));
    write_durably(&owner.join("report"), &content).unwrap();
    let (name, stored) = owned.objects("demo/chunks/").pop_first().unwrap();
    let redact = "dd if=/dev/zero of=report bs=1000 seek=300 count=1 conv=notrunc,fsync status=none";
    run(owner.path(), &format!("{redact}; truncate -s 900000 report; mkdir team; mv report team"));
    content[300_000..301_000].fill(0);
    content.truncate(900_000);
    create(&world, "team", "--read-write --subdir /team");

    let ask = |operation| owned.ask((&world, "use-a"), "team", &name, operation).unwrap();
    assert!(matches!(ask(Operation::Get(None)), (Reply::Failed(BucketError::Withheld { .. }), _)));
    for (window, shown) in
        [(0..u32::MAX, [0..300_000, 301_000..900_000]), (299_000..302_000, [299_000..300_000, 301_000..302_000])]
    {
        let expected = shown.map(|bytes| &content[bytes]).concat();
        assert!(ask(pieces_of(&stored, window, vec![])).1 == expected);
    }
    let team = mount(&world, "team", None, &[]);
    assert!(fs::read(team.join("report")).unwrap() == content);

    // Each read asks for a slice that the writer is about to replace.
    let (file, is_read) = (fs::File::options().write(true).open(owner.join("team/report")).unwrap(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_read.load(Ordering::Relaxed) {
                file.write_all_at(&content[..100], 0).and_then(|()| file.sync_data()).unwrap();
            }
        });
        let reads =
            Vec::from_iter((0..20).map(|_| fs::read(team.join("report")).map(|read| read == content).map_err(|it| it.kind())));
        is_read.store(true, Ordering::Relaxed);
        assert_eq!(reads, [Ok(true); 20]);
    });
}

#[test]
fn law_31_a_token_for_a_directory_gets_only_its_own_bytes_of_a_pack() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, "packing = true\n");
    let owned = Owned::embedded(&world);
    let owner = world.mount(MountSpec { name: "owner", flags: &["--writeback"], ..MountSpec::default() });
    run(owner.path(), "mkdir team; for n in $(seq 10 59); do printf t$n >team/t$n; printf s$n >s$n; done; sync .");
    // Each file has its name as its content.
    let of = |pack: &Bytes, letter| Vec::from_iter(pack.chunks(3).filter(|file| file[0] == letter).map(<[u8]>::to_vec));
    let is_mixed = |(_, pack): &(String, Bytes)| !of(pack, b't').is_empty() && !of(pack, b's').is_empty();
    let (name, pack) = owned.objects("demo/chunks/").into_iter().find(is_mixed).expect("the directories share a pack");
    create(&world, "team", "--read-write --subdir /team");

    let ask = |operation| owned.ask((&world, "use-a"), "team", &name, operation).unwrap();
    assert!(matches!(ask(Operation::Get(None)), (Reply::Failed(BucketError::Withheld { .. }), _)));
    let pieces = |needed| ask(pieces_of(&pack, 0..u32::MAX, needed));
    assert_eq!(pieces(vec![]).1, of(&pack, b't').concat());
    let at = pack.iter().position(|byte| *byte == b's').unwrap() as u32;
    assert!(matches!(pieces(Vec::from_iter(Some(at..at + 1))), (Reply::Refused(_), data) if data.is_empty()));

    let mounts = [None, Some(MIRROR)].map(|region| mount(&world, "team", region, &[]));
    for team in &mounts {
        assert_eq!(run(team.path(), "cat t*; echo"), [String::from_iter((10..60).map(|n| format!("t{n}")))]);
    }
    let moved = String::from_utf8(of(&pack, b's').remove(0)).unwrap();
    run(owner.path(), &format!("mv {moved} team; sync team"));
    for team in &mounts {
        assert_eq!(wait_for("the moved file", SOON, || fs::read_to_string(team.join(&moved)).ok()), moved);
    }
}

#[test]
fn law_31_a_token_for_a_directory_gets_only_the_frames_that_were_shared_with_its_file() {
    fuse::require_fuse();
    let (world, keys) = crate::encryption::encrypted_world("");
    let (owned, owner) = (Owned::embedded(&world), world.mount(MountSpec { name: "owner", ..MountSpec::default() }));
    let secret = Vec::from_iter((0..300_000u32).map(|at| (at % 251) as u8));
    write_durably(&owner.join("secret"), &secret).unwrap();
    let share = "import os; os.copy_file_range(os.open('secret', 0), os.open('team/part', os.O_CREAT | 1), 1000, 100000)";
    run(owner.path(), &format!("mkdir team; python3 -c \"{share}\""));
    create(&world, "team", "--read-only --subdir /team");

    let (name, stored) = owned.objects("demo/chunks/").pop_first().unwrap();
    let ask = |operation| owned.ask((&world, "use-a"), "team", &name, operation).unwrap();
    assert!(matches!(ask(Operation::Get(None)), (Reply::Failed(BucketError::Withheld { .. }), _)));
    let (reply, cut) = ask(pieces_of(&stored, 0..u32::MAX, vec![]));
    assert!(
        matches!(&reply, Reply::Pieces(pieces) if pieces.iter().eq([&(3 << 15..4 << 15)])) && cut.len() < 33 << 10,
        "{reply:?}"
    );
    let key = keys.path().join("key.pem");
    let team = mount(&world, "team", None, &["--encrypt-rsa-key", key.to_str().unwrap()]);
    assert!(fs::read(team.join("part")).unwrap() == secret[100_000..101_000]);
}

#[test]
fn law_31_mounts_with_only_tokens_go_on_through_new_keys_and_a_killed_leader_and_copy_and_delete_blocks() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 3, block_size: "64KiB" });
    let owned = Owned::embedded(&world);
    fs::create_dir(world.scratch("source").join("team")).unwrap();
    world.operate(PRIMARY, "cp -r source/team demo:/").done();
    create(&world, "all", "--read-write");
    create(&world, "team", "--read-write --subdir /team");
    create(&world, "stored", &format!("--read-write --subdir /team --keys us-east={}", owned.keys.display()));
    let mounts =
        [("all", None), ("team", Some(MIRROR)), ("stored", None)].map(|(token, region)| mount(&world, token, region, &[]));
    let roots = [mounts[0].join("team/all"), mounts[1].join("team"), mounts[2].join("stored")];
    roots.iter().for_each(|root| fs::create_dir(root).unwrap());
    let loads = roots.each_ref().map(|root| Load::slow(root));
    let go_on = || loads.iter().for_each(|load| load.wait_for_more(3, 2 * SOON));
    go_on();
    [PRIMARY, MIRROR].into_iter().for_each(|region| rotate(&world, region, "rotated"));
    wait_for("the bucket to refuse the stored keys", SOON, || {
        go_on();
        world.client_logs().contains("the nodes stand in for the credentials in the token file").then_some(())
    });
    for region in [PRIMARY, MIRROR] {
        world.kill_node(&world.wait_leader(region));
        go_on();
    }
    let written = loads.map(Load::finish);
    world.wait_recoverable();
    let reader = mount(&world, "team", None, &[]);
    written.iter().zip(["all", "team", "stored"]).for_each(|(written, name)| written.assert_in(&reader.join(name)));

    // The mount with the token `all` is the only worker.
    let (name, file) = world.blocks(MIRROR).pop_first().unwrap();
    let intact = fs::read(&file).unwrap();
    fs::write(&file, [&[!intact[0]], &intact[1..]].concat()).unwrap();
    world.operate(PRIMARY, "scrub demo");
    wait_for(&format!("the repair of {name}"), SOON, || (fs::read(&file).unwrap()[0] == intact[0]).then_some(()));
    fs::remove_dir_all(mounts[0].join("team")).unwrap();
    wait_for("the deletions", 3 * SOON, || [PRIMARY, MIRROR].iter().all(|region| world.blocks(region).is_empty()).then_some(()));
}
