//! The credentials of claims: where they stand, how they are renewed, and what they may do.

use super::*;
use farshore_live::process;

fn token_files(world: &World, driver: &str) -> Vec<String> {
    let paths = fs::read_dir(world.scratch(driver)).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "token")).map(|path| fs::read_to_string(path).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_whose_certificate_has_expired_says_so_and_goes_on_with_the_renewed_one() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    let issue =
        |lifetime: &str| world.operate(PRIMARY, &format!("certificate client claims --out . --expires {lifetime}")).done();
    issue("1h");
    let start = || Driver::start(&world, "controller", "--controller --certificate client.pem --key client.key");
    let (controller, node) = (start(), Driver::start(&world, "node", "--node a --region us-east -o cache-size=0"));
    let claim = create(&controller, "claim", MIB, None).await.unwrap();
    let pod = Pod::start(&kubelet, (&controller, &node), &claim, used(Mode::SingleNodeWriter, &[])).await;
    let attach = AttachRequest {
        volume: claim.clone(),
        node: "us-east/b".into(),
        used: Some(used(Mode::SingleNodeWriter, &[])),
        is_read_only: false,
    };
    let context =
        ControllerClient::new(controller.channel()).controller_publish_volume(attach).await.unwrap().into_inner().context;

    issue("15s");
    let brief = fs::read_to_string(world.scratch("").join("client.pem")).unwrap();
    wait_for("the mount's new certificate", SOON, || token_files(&world, "node")[0].contains(brief.trim()).then_some(()));
    wait_for("its end", SOON, || world.client_logs().contains("the nodes keep the credentials").then_some(()));
    world.kill_node("use-a");
    world.up();
    let log = || {
        fs::read_dir(world.scratch("node"))
            .unwrap()
            .flat_map(|entry| fs::read_to_string(entry.unwrap().path()))
            .collect::<String>()
    };
    wait_for("the mount to name the cause", SOON, || log().contains("certificate expired at").then_some(()));

    // A new controller keeps the seed, so the attachments of the old one still give their tokens.
    issue("1h");
    drop(controller);
    let controller = start();
    process::succeed(Command::new("sh").args(["-ec", "echo renewed >file; sync file"]).current_dir(&pod.path), SOON);
    let staging = kubelet.0.join("again");
    fs::create_dir(&staging).unwrap();
    let stage =
        StageRequest { volume: claim, context, staging_path: text(&staging), used: Some(used(Mode::SingleNodeWriter, &[])) };
    NodeClient::new(node.channel()).node_stage_volume(stage).await.unwrap();
    assert_eq!(fs::read_to_string(staging.join("file")).unwrap(), "renewed\n");
    pod.end(&controller, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_only_read_go_to_readers_and_are_refused_for_a_writer() {
    fuse::require_fuse();
    let world = World::start(ONE_NODE);
    let kubelet = Kubelet(world.scratch("kubelet"));
    let own = farshore_objects::Credentials::from_file(&world.dir().join("secrets/us-east.json")).unwrap();
    fs::write(world.scratch("").join("reader.keys"), farshore_objects::read_only_keys(&own).text().unwrap()).unwrap();
    let start = |name: &str, flags: &str| {
        Driver::start(&world, name, &format!("--controller --node {name} --region us-east -o cache-size=0 {flags}"))
    };
    let driver = start(
        "right",
        &format!("--keys us-east={} --read-only-keys us-east=reader.keys", text(&world.dir().join("secrets/us-east.json"))),
    );
    let claim = create(&driver, "claim", MIB, None).await.unwrap();
    for (mode, only_reads) in [(Mode::SingleNodeWriter, false), (Mode::MultiNodeReaderOnly, true)] {
        let pod = Pod::start(&kubelet, (&driver, &driver), &claim, used(mode, &[])).await;
        assert_eq!(token_files(&world, "right")[0].contains(own.secret_key().unwrap()), !only_reads);
        assert_eq!(fs::write(pod.path.join("file"), "written").is_err(), only_reads);
        assert_eq!(fs::read_to_string(pod.path.join("file")).unwrap(), "written");
        pod.end(&driver, &driver).await;
    }
    let wrong = start("wrong", "--keys us-east=reader.keys");
    let attach = AttachRequest {
        volume: claim,
        node: "us-east/a".into(),
        used: Some(used(Mode::SingleNodeWriter, &[])),
        is_read_only: false,
    };
    let refusal = ControllerClient::new(wrong.channel()).controller_publish_volume(attach).await.unwrap_err();
    assert!(refusal.message().contains("--read-only-keys"), "{refusal}");
    let unshared = world.operate(PRIMARY, "csi demo csi.sock --controller");
    assert!(unshared.status.code() == Some(2) && unshared.stderr.contains("--node-credentials"), "{}", unshared.stderr);
}
