use super::*;
use TopologyErrorKind as Kind;

const DEFAULT: &str = include_str!("../../../../topology.toml");

fn parse(text: &str) -> Result<Topology, TopologyError> {
    Topology::parse(text, "topology.toml")
}

/// The default with one piece of text replaced by another.
fn with(from: &str, to: &str) -> Result<Topology, TopologyError> {
    assert!(DEFAULT.contains(from), "the default has no {from:?}");
    parse(&DEFAULT.replacen(from, to, 1))
}

#[track_caller]
fn refused(result: Result<Topology, TopologyError>, kind: Kind, key: &str) -> TopologyError {
    let error = result.expect_err("it was taken");
    assert_eq!((error.kind, error.key.as_str()), (kind, key), "{error}");
    assert!(!error.rule.is_empty() && !error.mend.is_empty() && error.origin == "topology.toml");
    error
}

#[test]
fn law_41_a_region_with_nodes_has_a_worker_by_default_but_a_node_keeps_its_name() {
    let text = DEFAULT.replace("worker = true", "") + include_str!("data-region.toml");
    let workers = |text: &str| ["us-east", "eu-west", "gcp-us"].map(|region| parse(text).unwrap().has_worker(region));
    assert_eq!(workers(&text), [true, true, false]);
    assert_eq!(workers(&text.replace("use-a", "worker-us-east")), [false, true, false]);
}

#[test]
fn the_default_is_two_regions_on_one_machine() {
    let topology = parse(DEFAULT).unwrap();
    let names: Vec<_> = topology.regions().iter().map(|r| (r.name.as_str(), r.cluster.unwrap().0, r.nodes.len())).collect();
    assert_eq!(names, [("us-east", 0, 3), ("eu-west", 1, 3)]);
    assert_eq!(topology.region("eu-west").unwrap().bucket.url.to_string(), "s3+http://127.0.0.1:7441/eu-west");
    let member = topology.node("euw-b").unwrap();
    assert_eq!((member.region.name.as_str(), member.region.cluster), ("eu-west", Some(ClusterId(1))));
    let volume = topology.volume("demo").unwrap();
    assert_eq!((volume.trash_days, volume.declared_trash_days(), volume.block_size), (1, None, 4 << 20));
    assert_eq!(volume.mirrors[0].rpo_data, Some(Duration::from_secs(10)));
    assert_eq!(volume.full_sync_every, Duration::from_secs(7 * 86_400));
    assert_eq!(topology.listeners().len(), 1 + 12 + 2);
}

#[test]
fn the_record_carries_the_numbers_of_the_topology() {
    let topology = parse(DEFAULT).unwrap();
    let record = topology.record("demo", Uuid([7; 16]), |region| Uuid([region.name.len() as u8; 16])).unwrap();
    let eu_west = record.region("eu-west").unwrap();
    assert_eq!((eu_west.id.0, eu_west.cluster, eu_west.bucket), (1, Some(ClusterId(1)), Uuid([7; 16])));
    assert_eq!(eu_west.address, "s3+http://127.0.0.1:7441/eu-west");
    assert_ne!(group_of(Uuid([0; 16])).0, 0);
    assert!(topology.record("other", Uuid([7; 16]), |_| Uuid::default()).is_none());
}

#[test]
fn law_23_numbers_follow_the_order_of_the_file_at_first_and_never_change() {
    let mut topology = parse(DEFAULT).unwrap();
    let numbers = |topology: &Topology| ["us-east", "eu-west"].map(|name| topology.region(name).unwrap().cluster.unwrap().0);
    assert_eq!(numbers(&topology), [0, 1]);
    topology.number_clusters(|name| (name == "eu-west").then_some(ClusterId(4)));
    assert_eq!(numbers(&topology), [5, 4], "a new one gets no number that another has had");
}

#[test]
fn an_unknown_key_is_refused_with_its_neighbour() {
    let error = refused(
        with("listen = \"127.0.0.1:7432\"", "lisen = \"127.0.0.1:7432\""),
        Kind::UnknownKey,
        "region.eu-west.nodes[1].lisen",
    );
    assert!(error.mend.contains("`listen`"), "{error}");
    refused(with("[raft]", "[rafft]"), Kind::UnknownKey, "rafft");
    refused(with("rpo_data", "rpo_date"), Kind::UnknownKey, "volume.demo.mirrors.eu-west.rpo_date");
    let far = refused(with("[raft]", "[kubernetes]"), Kind::UnknownKey, "kubernetes");
    assert!(far.mend.contains("region, volume"), "{far}");
}

#[test]
fn law_31_a_webhook_has_its_url_in_a_file() {
    let alerts = |value: &str| with("[raft]", &format!("[alerts]\nwebhook = {value}\n[raft]"));
    assert_eq!(alerts("{ url_file = \"hook\" }").unwrap().webhook, Some("hook".into()));
    assert!(alerts("\"https://example.org/secret\"").is_err_and(|error| !error.to_string().contains("org/secret")));
}

#[test]
fn encryption_names_its_key_by_a_file() {
    let volume = |value: &str| with("[volume.demo]", &format!("[volume.demo]\nencryption = {value}"));
    let declared = volume("{ key = { file = \"key.pem\" } }").unwrap();
    assert_eq!(declared.volumes()[0].encryption, Some(EncryptionSpec { key_file: Some("key.pem".into()) }));
    refused(volume("{}"), Kind::MissingKey, "volume.demo.encryption.key");
    refused(volume("{ key = \"-----BEGIN PRIVATE KEY-----\" }"), Kind::LiteralSecret, "volume.demo.encryption.key");
    refused(with("embedded://us-east\"", "embedded://us-east\", shards = 2"), Kind::BadValue, "region.us-east.bucket.shards");
}

#[test]
fn an_unknown_key_is_refused_in_every_table() {
    refused(with("[raft]", "[[limits]]\nto = \"eu-west\"\n[raft]"), Kind::UnknownKey, "limits");
    refused(with("[raft]", "[clients]\nbootstrap = []\n[raft]"), Kind::UnknownKey, "clients.bootstrap");
    refused(with("rpo_data", "apply_delay = \"1h\", rpo_data"), Kind::UnknownKey, "volume.demo.mirrors.eu-west.apply_delay");
    refused(with("every = \"7d\"", "every = \"7d\", window = \"1h\""), Kind::UnknownKey, "volume.demo.full_sync.window");
    refused(with("[region.us-east]", "[region.us-east]\nprovider = \"aws\""), Kind::UnknownKey, "region.us-east.provider");
    refused(
        with("metrics = \"127.0.0.1:7511\"", "failure_domain = \"a\""),
        Kind::UnknownKey,
        "region.us-east.nodes[0].failure_domain",
    );
    for line in ["history = \"newest-first\"", "exclude = [\"/tmp\"]"] {
        let key = format!("volume.demo.targets.gcp-us.{}", line.split(' ').next().unwrap());
        refused(with_data_region(|text| text.replace("rpo_data = \"1h\"", line)), Kind::UnknownKey, &key);
    }
}

#[test]
fn the_console_s_api_needs_a_login_unless_the_topology_says_otherwise() {
    let with_value = |value: &str| with("[console]", &format!("[console]\nanonymous_api = {value}"));
    assert!(!parse(DEFAULT).unwrap().anonymous_api && !with_value("false").unwrap().anonymous_api);
    assert!(with_value("true").unwrap().anonymous_api);
    refused(with_value("\"yes\""), Kind::WrongType, "console.anonymous_api");
}

#[test]
fn what_is_missing_is_named() {
    refused(with("format = 1", ""), Kind::MissingKey, "format");
    refused(with("name = \"demo\"", ""), Kind::MissingKey, "name");
    refused(with("listen = \"127.0.0.1:7400\"", ""), Kind::MissingKey, "console.listen");
    refused(with("name = \"use-a\", ", ""), Kind::MissingKey, "region.us-east.nodes[0].name");
    refused(with("listen = \"127.0.0.1:7411\", ", ""), Kind::MissingKey, "region.us-east.nodes[0].listen");
    refused(
        with("bucket = { url = \"embedded://us-east\", listen = \"127.0.0.1:7421\" }", ""),
        Kind::MissingKey,
        "region.us-east.bucket",
    );
    refused(with(", listen = \"127.0.0.1:7421\"", ""), Kind::MissingKey, "region.us-east.bucket.listen");
    refused(with("initial_primary = \"us-east\"", ""), Kind::MissingKey, "volume.demo.initial_primary");
    refused(with("min = \"200ms\", ", ""), Kind::MissingKey, "raft.election_timeout.min");
    refused(parse("format = 1\nname = \"x\""), Kind::MissingKey, "region");
    refused(parse(DEFAULT.split("[volume.demo]").next().unwrap()), Kind::MissingKey, "volume");
}

#[test]
fn wrong_values_are_named_with_the_mend() {
    refused(with("format = 1", "format = 2"), Kind::BadValue, "format");
    refused(with("format = 1", "format = \"1\""), Kind::WrongType, "format");
    refused(with("name = \"demo\"", "name = \"De mo\""), Kind::BadValue, "name");
    refused(with("\"127.0.0.1:7411\"", "\"localhost\""), Kind::BadValue, "region.us-east.nodes[0].listen");
    refused(with("\"127.0.0.1:7411\"", "\"127.0.0.1:0\""), Kind::BadValue, "region.us-east.nodes[0].listen");
    refused(with("\"127.0.0.1:7411\"", "7411"), Kind::WrongType, "region.us-east.nodes[0].listen");
    refused(with("metrics = \"127.0.0.1:7511\"", "advertise = \"nowhere\""), Kind::BadValue, "region.us-east.nodes[0].advertise");
    refused(with("embedded://us-east", "us-east"), Kind::BadValue, "region.us-east.bucket.url");
    refused(with("embedded://us-east", "embedded://u"), Kind::BadValue, "region.us-east.bucket.url");
    refused(with("rpo_data = \"10s\"", "rpo_data = \"10\""), Kind::BadValue, "volume.demo.mirrors.eu-west.rpo_data");
    refused(with("every = \"7d\"", "every = \"1ms\""), Kind::BadValue, "volume.demo.full_sync");
    refused(with("heartbeat = \"75ms\"", "heartbeat = \"1ms\""), Kind::BadValue, "raft.heartbeat");
    refused(with("heartbeat = \"75ms\"", "heartbeat = \"900ms\""), Kind::BadValue, "raft.election_timeout");
    refused(with("max = \"400ms\"", "max = \"200ms\""), Kind::BadValue, "raft.election_timeout");
    refused(with("# trash_days = 1", "trash_days = -1"), Kind::BadValue, "defaults.trash_days");
    refused(with("# trash_days = 1", "trash_days = 3651"), Kind::BadValue, "defaults.trash_days");
    refused(with("\"operator\"", "\"hope\""), Kind::BadValue, "defaults.fencing");
    for size in ["\"5MiB\"", "\"32KiB\"", "\"32MiB\""] {
        refused(with("[volume.demo]", &format!("[volume.demo]\nblock_size = {size}")), Kind::BadValue, "volume.demo.block_size");
    }
    refused(with("[volume.demo]", "[volume.demo]\ncompression = \"zst\""), Kind::BadValue, "volume.demo.compression");
    assert_eq!(with("[volume.demo]", "[volume.demo]\nblock_size = \"1MiB\"").unwrap().volumes()[0].block_size, 1 << 20);
}

#[test]
fn the_traps_of_the_operators_surface_are_refused() {
    refused(with("embedded://eu-west", "embedded://us-east"), Kind::Duplicate, "region.eu-west.bucket.url");
    let error = refused(with("127.0.0.1:7432", "127.0.0.1:7411"), Kind::Duplicate, "region.eu-west.nodes[1].listen");
    assert!(error.rule.contains("7411") && error.rule.contains("region.us-east.nodes[0].listen"), "{error}");
    refused(with("127.0.0.1:7531", "127.0.0.1:7400"), Kind::Duplicate, "region.eu-west.nodes[0].metrics");
    refused(with("\"euw-b\"", "\"use-b\""), Kind::Duplicate, "region.eu-west.nodes[1].name");
    refused(with("\"euw-b\"", "\"console\""), Kind::Duplicate, "region.eu-west.nodes[1].name");
    refused(with("\"euw-b\"", "\"bucket-eu-west\""), Kind::Duplicate, "region.eu-west.nodes[1].name");
    refused(
        with("initial_primary = \"us-east\"", "initial_primary = \"us-eats\""),
        Kind::UnknownName,
        "volume.demo.initial_primary",
    );
    refused(with("eu-west = {", "us-east = {"), Kind::BadValue, "volume.demo.mirrors.us-east");
    refused(with("mirrors = { eu-west = { rpo_metadata = \"1s\", rpo_data = \"10s\" } }", ""), Kind::BadValue, "region.eu-west");
    let node = "  { name = \"euw-c\", listen = \"127.0.0.1:7433\", metrics = \"127.0.0.1:7533\" },\n";
    refused(with(node, ""), Kind::BadValue, "region.eu-west.nodes");
    for open in ["0.0.0.0:7411", "10.1.1.11:7411", "[::]:7411"] {
        let metrics = open.replace("7411", "7511");
        assert_eq!(with("127.0.0.1:7511", &metrics).unwrap().nodes().next().unwrap().node.metrics, metrics.parse().ok());
        refused(with("127.0.0.1:7421", open), Kind::OpenListener, "region.us-east.bucket.listen");
    }
    refused(with("127.0.0.1:7400", "0.0.0.0:7400"), Kind::OpenListener, "console.listen");
    let (before, rest) = DEFAULT.split_once("[region.eu-west]").unwrap();
    let without = format!("{before}[region.eu-west]\nbucket{}", rest.split_once("]\nbucket").unwrap().1);
    let error = refused(parse(&without), Kind::BadValue, "volume.demo.mirrors.eu-west");
    assert!(error.rule.contains("no nodes"), "{error}");
}

#[test]
fn law_31_a_secret_is_refused_by_its_key_and_never_repeated() {
    let secret = "hunter2-hunter2";
    let cases = [
        (format!("[raft]\npassword = \"{secret}\""), "raft.password"),
        (format!("[raft]\nsecret-key = \"{secret}\""), "raft.secret-key"),
        (format!("[tls]\ntoken = \"{secret}\"\n[raft]"), "tls.token"),
        (format!("[clients]\nurl = \"https://me:{secret}@host/\"\n[raft]"), "clients.url"),
        (format!("[clients]\nurls = [\"https://h/?sig={secret}\"]\n[raft]"), "clients.urls[0]"),
    ];
    for (text, key) in cases {
        let error = refused(with("[raft]", &text), Kind::LiteralSecret, key);
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
    let broken = parse(&format!("format = 1\nsecret_key = \"{secret}\nname = 1")).unwrap_err();
    assert_eq!(broken.kind, Kind::Syntax);
    assert!(broken.rule.contains("line 2") && !format!("{broken:?}").contains("hunter2"), "{broken}");
}

#[test]
fn law_30_no_broken_text_panics() {
    for cut in 0..DEFAULT.len() {
        if DEFAULT.is_char_boundary(cut) {
            let _ = parse(&DEFAULT[..cut]);
        }
    }
    for text in ["", "[", "region = 5", "format = 1\nname = \"x\"\nregion = {}\n", "\u{0}"] {
        assert!(parse(text).is_err(), "{text:?} was taken");
    }
    assert_eq!(parse(&"#".repeat(TEXT_BYTES_MAX + 1)).unwrap_err().kind, Kind::Syntax);
}

#[test]
fn a_world_moves_to_other_ports_and_stays_the_same_otherwise() {
    let topology = parse(DEFAULT).unwrap();
    let moved = topology.readdressed(|old| SocketAddr::new(old.ip(), old.port() + 1000)).unwrap();
    assert_eq!(moved.regions().len(), 2);
    for (old, new) in topology.listeners().iter().zip(moved.listeners()) {
        assert_eq!((&old.key, &old.process, old.address.port() + 1000), (&new.key, &new.process, new.address.port()));
    }
    assert_eq!(moved.region("us-east").unwrap().bucket.url.to_string(), "s3+http://127.0.0.1:8421/us-east");
    assert_eq!((moved.volumes(), moved.raft), (topology.volumes(), topology.raft));
}

/// The default with another bucket in `us-east`.
fn with_bucket(bucket: &str) -> Result<Topology, TopologyError> {
    with("bucket = { url = \"embedded://us-east\", listen = \"127.0.0.1:7421\" }", &format!("bucket = {{ {bucket} }}"))
}

#[test]
fn a_bucket_of_another_server_needs_a_source_of_keys() {
    let new = |rest: &str| with_bucket(&format!("url = \"s3+http://127.0.0.1:9000/mine\"{rest}"));
    refused(new(""), Kind::MissingKey, "region.us-east.bucket.credentials");
    refused(new(", credentials = {}"), Kind::BadValue, "region.us-east.bucket.credentials");
    refused(new(", credentials = { env = \"A\", chain = \"aws\" }"), Kind::BadValue, "region.us-east.bucket.credentials");
    refused(new(", credentials = { chain = \"mine\" }"), Kind::BadValue, "region.us-east.bucket.credentials.chain");
    refused(new(", listen = \"127.0.0.1:7421\""), Kind::BadValue, "region.us-east.bucket.listen");
    let topology = new(", credentials = { file = \"keys.json\" }").unwrap();
    assert_eq!(topology.region("us-east").unwrap().bucket.credentials, Credentials::File("keys.json".into()));
}

#[test]
fn what_a_file_says_about_a_bucket_is_in_its_url() {
    let bucket = |text: &str| with_bucket(text).unwrap().region("us-east").unwrap().bucket.clone();
    let cloud = bucket(
        "url = \"s3://example\", aws_region = \"eu-west-1\", prefix = \"prod/\", kms_key = \"alias/x\", storage_class = \"STANDARD_IA\", \
         credentials = { chain = \"aws\" }, limits = { requests_per_second = 3000, in_flight = 256 }",
    );
    let url = "s3://example/prod?region=eu-west-1&kms_key=alias/x&storage_class=STANDARD_IA&requests=3000&in_flight=256";
    assert_eq!((cloud.url.to_string().as_str(), cloud.credentials), (url, Credentials::Chain));
    let same = bucket(&format!("url = {url:?}, credentials = {{ chain = \"aws\" }}"));
    assert_eq!(same.url, cloud.url, "a URL can say the same");
    let own = bucket("url = \"s3+https://h:9000/mine\", ca = \"/etc/ca.pem\", credentials = { env = \"MINE\" }");
    assert_eq!(own.url.to_string(), "s3+https://h:9000/mine?ca=/etc/ca.pem");
    let strict = bucket("url = 's3://example', sse = 'AES256', requester_pays = true, credentials = { env = 'MINE' }");
    assert_eq!(strict.url.to_string(), "s3://example?sse=AES256&requester_pays=true");
    let directory = bucket("url = \"file:///var/data\"");
    assert_eq!((directory.url.to_string().as_str(), directory.credentials), ("file:///var/data", Credentials::None));
    let embedded = bucket("url = \"embedded://us-east\", listen = \"127.0.0.1:7421\", limits = { in_flight = 8 }");
    assert_eq!(embedded.url.to_string(), "s3+http://127.0.0.1:7421/us-east?in_flight=8");
}

#[test]
fn the_examples_of_the_page_about_buckets_are_taken() {
    let page = include_str!("../../../../docs/operating/BUCKETS.md");
    let examples: Vec<&str> = page.split("```toml\n").skip(1).map(|rest| rest.split("```").next().unwrap().trim()).collect();
    assert_eq!(examples.len(), 6);
    for example in examples {
        with("bucket = { url = \"embedded://us-east\", listen = \"127.0.0.1:7421\" }", example).unwrap();
    }
}

#[test]
fn what_a_bucket_cannot_have_is_refused_by_its_key() {
    let keys = "credentials = { env = \"MINE\" }";
    let cases = [
        ("url = \"s3://example/a\", prefix = \"b\"", "prefix"),
        ("url = \"s3://example\", prefix = \"../b\"", "prefix"),
        ("url = \"s3://example?region=a\", aws_region = \"b\"", "aws_region"),
        ("url = \"s3://example\", storage_class = \"GLACIER\"", "storage_class"),
        ("url = \"s3+https://h/mine\", ca = \"ca.pem\"", "ca"),
        ("url = \"s3+http://h/mine\", ca = \"/ca.pem\"", "ca"),
        ("url = \"s3://example\", limits = { in_flight = 0 }", "limits.in_flight"),
        ("url = \"gs://example\", aws_region = \"b\"", "aws_region"),
        ("url = \"file:///var/data\"", "credentials"),
        ("url = \"embedded://us-east\", listen = \"127.0.0.1:7421\"", "credentials"),
    ];
    for (bucket, key) in cases {
        refused(with_bucket(&format!("{bucket}, {keys}")), Kind::BadValue, &format!("region.us-east.bucket.{key}"));
    }
    let unknown = with_bucket("url = \"s3://example\", endpoint_from = {}");
    refused(unknown, Kind::UnknownKey, "region.us-east.bucket.endpoint_from");
    // Options make no other bucket.
    let shared = DEFAULT
        .replace("embedded://us-east\", listen = \"127.0.0.1:7421\"", "s3://example\", credentials = { chain = \"aws\" }")
        .replace(
            "embedded://eu-west\", listen = \"127.0.0.1:7441\"",
            "s3://example?kms_key=x\", credentials = { chain = \"aws\" }",
        );
    refused(parse(&shared), Kind::Duplicate, "region.eu-west.bucket.url");
}

#[test]
fn each_cloud_has_only_its_own_chain() {
    for (url, own) in [("s3://data", "aws"), ("gs://data", "google"), ("az://mine/data", "azure"), ("opendal://oss/data", "")] {
        for chain in ["aws", "google", "azure"] {
            let parsed = with_bucket(&format!("url = {url:?}, credentials = {{ chain = {chain:?} }}"));
            assert_eq!(parsed.is_ok(), chain == own, "{url} {chain}");
        }
    }
}

/// A region that has only a bucket.
const DATA_REGION: &str = include_str!("data-region.toml");

/// The default with [`DATA_REGION`], after a change of the latter.
fn with_data_region(change: impl Fn(&str) -> String) -> Result<Topology, TopologyError> {
    let changed = change(DATA_REGION);
    parse(&format!("{DEFAULT}{changed}"))
}

#[test]
fn a_region_may_have_only_a_bucket() {
    let topology = with_data_region(str::to_owned).unwrap();
    let region = topology.region("gcp-us").unwrap();
    assert_eq!((region.cluster, region.nodes.len()), (None, 0));
    assert_eq!(topology.clusters().map(|region| region.name.as_str()).collect::<Vec<_>>(), ["us-east", "eu-west"]);
    let record = topology.record("demo", Uuid([7; 16]), |_| Uuid::default()).unwrap();
    let recorded = record.region("gcp-us").unwrap();
    assert_eq!((recorded.id, recorded.cluster), (RegionId(2), None));
    assert_eq!(recorded.workers_from, [RegionId(0), RegionId(1)]);
    assert_eq!(record.data_regions().count(), 1);
    let volume = topology.volume("demo").unwrap();
    let hour = Some(Duration::from_secs(3600));
    assert_eq!(volume.objectives("gcp-us"), Objectives { metadata: None, data: hour });
    assert_eq!(volume.objectives("eu-west").metadata, Some(Duration::from_secs(1)));
    let defaults = Objectives { metadata: Some(Duration::from_secs(60)), data: Some(Duration::from_secs(900)) };
    assert_eq!([volume.objectives("us-east"), volume.objectives("nowhere")], [defaults, Objectives::default()]);
}

#[test]
fn the_example_of_such_a_region_is_taken() {
    let page = include_str!("../../../../docs/operating/DEPLOYMENT.md");
    let example = page.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    assert_eq!(parse(&format!("{DEFAULT}\n{example}")).unwrap().regions().len(), 3);
}

#[test]
fn clusters_are_numbered_without_gaps_wherever_regions_without_nodes_stand() {
    let text =
        DEFAULT.replace("[region.us-east]", &format!("{}\n[region.us-east]", DATA_REGION.split("[volume").next().unwrap()));
    let topology = parse(&format!("{text}\n[volume.demo.targets.gcp-us]")).unwrap();
    let numbers: Vec<_> = topology.regions().iter().map(|region| region.cluster.map(|it| it.0)).collect();
    assert_eq!(numbers, [None, Some(0), Some(1)]);
}

#[test]
fn a_region_without_nodes_is_a_target_and_says_who_copies() {
    let workers = "region.gcp-us.workers_from";
    let cases = [
        ("workers_from = [\"us-east\", \"eu-west\"]", "", Kind::MissingKey, workers),
        ("[\"us-east\", \"eu-west\"]", "[]", Kind::MissingKey, workers),
        ("\"eu-west\"]", "7]", Kind::WrongType, workers),
        ("\"eu-west\"]", "\"eu-wset\"]", Kind::UnknownName, workers),
        ("\"eu-west\"]", "\"gcp-us\"]", Kind::BadValue, workers),
        ("\"eu-west\"]", "\"us-east\"]", Kind::Duplicate, workers),
        ("[volume.demo.targets.gcp-us]\nrpo_data = \"1h\"", "", Kind::BadValue, "region.gcp-us"),
        ("targets.gcp-us", "targets.eu-west", Kind::BadValue, "volume.demo.targets.eu-west"),
        ("targets.gcp-us", "targets.us-east", Kind::BadValue, "volume.demo.targets.us-east"),
        ("targets.gcp-us", "targets.mars", Kind::UnknownName, "volume.demo.targets.mars"),
        ("rpo_data", "rpo_metadata", Kind::UnknownKey, "volume.demo.targets.gcp-us.rpo_metadata"),
        ("embedded://gcp-us", "embedded://us-east", Kind::Duplicate, "region.gcp-us.bucket.url"),
    ];
    for (from, to, kind, key) in cases {
        assert!(DATA_REGION.contains(from), "{from}");
        refused(with_data_region(|text| text.replacen(from, to, 1)), kind, key);
    }
    refused(with("[region.us-east]", "[region.us-east]\nworkers_from = []"), Kind::BadValue, "region.us-east.workers_from");
    let primary = format!("{}{DATA_REGION}", DEFAULT.replace("initial_primary = \"us-east\"", "initial_primary = \"gcp-us\""));
    refused(parse(&primary), Kind::BadValue, "volume.demo.initial_primary");
}

#[test]
fn a_volume_has_a_bounded_number_of_clusters_and_more_regions() {
    let many = |count: usize, key: &str| {
        let region = |at: usize| {
            let bucket = format!("{{ url = \"embedded://r{at:03}\", listen = \"127.0.0.1:{}\" }}", 9000 + at);
            format!("\n[region.r{at}]\nbucket = {bucket}\n{key}\n[volume.demo.targets.r{at}]\n")
        };
        parse(&(0..count).map(region).fold(DEFAULT.to_owned(), |text, region| text + &region))
    };
    let workers = "workers_from = [\"us-east\"]";
    assert_eq!(many(CLUSTERS_MAX, workers).unwrap().regions().len(), CLUSTERS_MAX + 2);
    refused(many(REGIONS_MAX, workers), Kind::BadValue, "region");
    let nodes = "nodes = [{ name = \"n\", listen = \"127.0.0.1:9999\" }]";
    assert!(refused(many(CLUSTERS_MAX, nodes), Kind::BadValue, "region").rule.contains("with nodes"));
}

#[test]
fn the_log_has_limits_with_defaults() {
    let default = parse(DEFAULT).unwrap().log;
    assert_eq!((default.checkpoint_entries, default.retention.0), (100_000, 8 << 30));
    let own = with("[raft]", "[log]\ncheckpoint_entries = 200\nretention = \"1MiB\"\n[raft]").unwrap().log;
    assert_eq!((own.checkpoint_entries, own.retention.0), (200, 1 << 20));
    refused(with("[raft]", "[log]\ncheckpoint_entries = 7\n[raft]"), Kind::BadValue, "log.checkpoint_entries");
    refused(with("[raft]", "[log]\nformat = \"json\"\n[raft]"), Kind::UnknownKey, "log.format");
}

#[test]
fn a_session_lease_is_a_minute_or_what_the_file_says() {
    assert_eq!(parse(DEFAULT).unwrap().session_lease, Duration::from_secs(60));
    let own = |lease| with("[raft]", &format!("[clients]\nsession_lease = {lease:?}\n[raft]"));
    assert_eq!(own("2s").unwrap().session_lease, Duration::from_secs(2));
    refused(own("900ms"), Kind::BadValue, "clients.session_lease");
}

#[test]
fn a_witness_is_honoured_or_refused_by_name() {
    const FENCING: &str = "fencing = \"witness\"\n";
    const WITNESS: &str = "witness = { url = \"file:///third\" }\n";
    let more = |lines: &[&str]| parse(&(DEFAULT.to_owned() + &lines.concat()));
    assert_eq!(more(&["automatic_failover = \"off\""]).unwrap().witness(), None);
    for (word, meant) in [("off", AutomaticFailover::Off), ("dry-run", AutomaticFailover::DryRun), ("on", AutomaticFailover::On)]
    {
        let topology = more(&[FENCING, WITNESS, &format!("automatic_failover = {word:?}")]).unwrap();
        assert_eq!(topology.witness().unwrap().automatic_failover, meant);
    }
    let at = |on: &str, word: &str| {
        more(&[FENCING, WITNESS, &format!("automatic_failover = {on:?}\nautomatic_failover_at = {word:?}")])
    };
    assert_eq!(["metadata", "data"].map(|word| at("on", word).unwrap().witness().unwrap().fails_over_at_data), [false, true]);
    refused(at("on", "newest"), Kind::BadValue, "volume.demo.automatic_failover_at");
    refused(at("off", "data"), Kind::BadValue, "volume.demo.automatic_failover_at");
    let by_default = parse(&(DEFAULT.replace("\"operator\"", "\"witness\"") + WITNESS)).unwrap();
    assert_eq!(by_default.witness().unwrap().bucket.url.to_string(), "file:///third");
    refused(more(&[FENCING]), Kind::MissingKey, "volume.demo.witness");
    refused(more(&[WITNESS]), Kind::BadValue, "volume.demo.witness");
    refused(more(&["automatic_failover = \"dry-run\""]), Kind::BadValue, "volume.demo.automatic_failover");
    refused(more(&[FENCING, WITNESS, "automatic_failover = \"yes\""]), Kind::BadValue, "volume.demo.automatic_failover");
    refused(more(&[FENCING, "witness = { url = \"embedded://third\" }"]), Kind::BadValue, "volume.demo.witness.url");
    let shared = "witness = { url = \"s3+http://127.0.0.1:7441/eu-west\", credentials = { env = \"W\" } }";
    refused(more(&[FENCING, shared]), Kind::Duplicate, "volume.demo.witness.url");
    let relative = "witness = { url = \"s3://third\", credentials = { file = \"keys\" } }";
    refused(more(&[FENCING, relative]), Kind::BadValue, "volume.demo.witness.credentials");
    let alone = DEFAULT.split_once("[region.eu-west]").unwrap().0;
    let alone = format!("{alone}[volume.demo]\ninitial_primary = \"us-east\"\n{FENCING}{WITNESS}");
    assert!(refused(parse(&alone), Kind::BadValue, "volume.demo.witness").rule.contains("two regions"));
}

#[test]
fn nodes_on_several_hosts_may_share_a_port_and_need_addresses_that_the_others_reach() {
    let hosts = |second: &str, bucket: &str| {
        parse(&format!(
            "format = 1\nname = \"w\"\n[tls]\nca = \"ca.pem\"\ncert = \"node.pem\"\nkey = \"node.key\"\n[region.r]\nbucket = {{ {bucket} }}\n\
             nodes = [{{ name = \"a\", listen = \"10.0.0.1:1\", metrics = \"127.0.0.1:2\" }}, {{ name = \"b\", {second} }},\n\
             {{ name = \"c\", listen = \"0.0.0.0:1\", advertise = \"c.example:1\", metrics = \"127.0.0.1:2\" }}]\n\
             [volume.v]\ninitial_primary = \"r\"\n"
        ))
    };
    let (listen, shared) = ("listen = \"10.0.0.2:1\"", "url = \"file:///b\"");
    assert!(hosts(listen, shared).unwrap().is_off_loopback());
    refused(hosts("listen = \"10.0.0.1:1\"", shared), Kind::Duplicate, "region.r.nodes[1].listen");
    refused(hosts("listen = \"0.0.0.0:1\"", shared), Kind::BadValue, "region.r.nodes[1].listen");
    refused(hosts("listen = \"127.0.0.1:3\"", shared), Kind::BadValue, "region.r.nodes[1].listen");
    refused(hosts(listen, "url = \"embedded://bucket\", listen = \"127.0.0.1:3\""), Kind::BadValue, "region.r.bucket.listen");
}
