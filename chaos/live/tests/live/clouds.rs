//! Volumes in the buckets of several clouds. Amazon is moto or the embedded server, Azure is Azurite, and Google is our own fake.

mod archived;

use farshore_clouds::Cloud;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, binary, fuse, process, topology, tree, wait_for};
use std::process::Command;

/// `FARSHORE_FILES=20000` makes the tree larger.
#[test]
fn a_tree_lies_in_three_clouds_of_which_one_is_lost_and_replaced_and_each_alone_gives_every_file() {
    let files: usize = std::env::var("FARSHORE_FILES").map_or(100, |files| files.parse().unwrap());
    let within = SOON * (2 + files as u32 / 1000);
    let (azure, mut lost, google) = (Cloud::azure(), Cloud::google(), Cloud::google());
    let bucket =
        |cloud: &Cloud| format!("bucket = {{ url = {:?}, credentials = {{ file = {:?} }} }}", cloud.url(), cloud.keys_file());
    let world = World::start_from(|| {
        let made = topology::made(WorldOptions { nodes: 1, block_size: "64KiB" });
        let embedded = made.lines().find(|line| line.contains(&format!("embedded://{MIRROR}"))).unwrap();
        let third = format!("[region.google]\n{}\nworkers_from = [{PRIMARY:?}]\n[volume.demo.targets.google]\n", bucket(&lost));
        made.replace(embedded, &bucket(&azure)) + &third
    });
    let run = |words: &[&str]| {
        let ended = process::run(&mut world.command(words), within);
        assert!(ended.status.success(), "{words:?}: {}", ended.stderr);
    };
    let source = world.scratch("source");
    let write = |part: &str, files, size_max, region| {
        tree::write(&source.join(part), files, size_max, files as u64);
        run(&["cp", "-r", source.join(part).to_str().unwrap(), &format!("demo:/{part}"), "--region", region]);
    };
    world.worker(PRIMARY);
    write("early", files / 10, 4000, PRIMARY);
    wait_for("the bucket that will be lost to have blocks", within, || {
        (world.lag_of("google")["blocks_behind"] == 0).then_some(())
    });
    lost.kill();
    write("meanwhile", files - files / 10 - 5, 4000, PRIMARY);
    wait_for("Azure to be filled while Google is down", within, || (world.lag_of(MIRROR)["blocks_behind"] == 0).then_some(()));
    world.edit_topology(|text| text.replace(&bucket(&lost), &bucket(&google)));
    run(&["apply", "--wait"]);
    write("late", 5, 300_000, "google");
    world.wait_recoverable();
    wait_for("copies out of Google", within, || (world.lag_of(PRIMARY)["blocks_behind"] == 0).then_some(()));
    world.stop_workers();

    let read_back = |region: &str| {
        let copy = world.scratch(region);
        run(&["cp", "-r", "demo:/early", "demo:/meanwhile", "demo:/late", copy.to_str().unwrap(), "--region", region]);
        tree::assert_equal(&source, &copy);
    };
    azure.stop();
    google.stop();
    read_back(PRIMARY);
    world.kill_bucket(PRIMARY);
    for (region, cloud) in [(MIRROR, azure), ("google", google)] {
        cloud.resume();
        read_back(region);
    }
}

/// The lines of the first steps, on a free port.
fn own_buckets() -> String {
    let (_, rest) = include_str!("../../../../docs/start/FIRST_STEPS.md").split_once("<!-- own buckets -->\n```\n").unwrap();
    rest.split_once("```").unwrap().0.replace(":7611", &format!(":{}", topology::free_port()))
}

#[test]
fn the_readme_works_with_own_buckets_and_nothing_starts_on_one_that_would_lose_data() {
    fuse::require_fuse();
    let amazon = Cloud::amazon();
    let directory = tempfile::tempdir().unwrap();
    let shell = |name: &str, first: &str, script: &str| {
        let here = directory.path().join(name);
        std::fs::create_dir(&here).unwrap();
        let mut command = Command::new("sh");
        let prologue = format!("farshore() {{ {:?} \"$@\"; }}; trap 'farshore down --force || true' EXIT", binary::farshore());
        command.args(["-ec", &format!("{prologue}\n{script}")]).current_dir(&here);
        command
            .envs([("FIRST", first), ("SECOND", "second")].map(|(name, bucket)| (name, amazon.url_at(amazon.address(), bucket))));
        let ended = process::run(command.envs(["FIRST_KEYS", "SECOND_KEYS"].map(|name| (name, amazon.keys_file()))), 3 * SOON);
        (
            ended.status.success(),
            here.join(".farshore/world.json").exists(),
            String::from_utf8_lossy(&ended.stdout).into_owned() + &ended.stderr,
        )
    };
    let prepare = format!(
        "import boto3
s3 = boto3.client('s3', 'us-east-1', endpoint_url='http://{}', aws_access_key_id='a', aws_secret_access_key='b')
for name in ['second', 'expiring', 'partly']: s3.create_bucket(Bucket=name)
rule = dict(ID='tidy', Status='Enabled', Filter=dict(Prefix=''), Expiration=dict(Days=30))
s3.put_bucket_lifecycle_configuration(Bucket='expiring', LifecycleConfiguration=dict(Rules=[rule]))
s3.put_bucket_lifecycle_configuration(Bucket='partly', LifecycleConfiguration=dict(Rules=[dict(rule, Filter=dict(Prefix='more/'))]))",
        amazon.address()
    );
    assert!(Command::new("python3").args(["-c", &prepare]).env("NO_PROXY", "*").status().unwrap().success());
    // Afterwards the running world is given a bucket that would lose data.
    let expiring = amazon.url_at(amazon.address(), "expiring");
    let enable = format!("farshore replication enable --target third --bucket '{expiring}' --credentials \"file=$FIRST_KEYS\"");
    let (passed, _, said) = shell("well", "shore", &format!("{}farshore up\n! {enable} && ! grep third *.toml", own_buckets()));
    assert!(said.contains("the rule \"tidy\""), "{said}");
    assert!(passed && said.contains("europe has a copy of all data") && said.contains("\nhello\n"), "{said}");

    let without_doctor = own_buckets().replace("farshore doctor", "");
    for (bucket, finding) in [("expiring", "the rule \"tidy\""), ("shore", "another volume"), ("absent", "does not exist")] {
        let (passed, has_begun, said) = shell(bucket, bucket, &without_doctor);
        assert!(!passed && !has_begun && said.contains(finding), "{said}");
    }

    // The rule reaches only the second volume.
    let two = own_buckets().replace("\nEND\n", "\n[volume.more]\ninitial_primary = \"virginia\"\nEND\n");
    let (topology, _) = two.split_once("farshore doctor").unwrap();
    for verb in ["doctor", "up"] {
        let (passed, has_begun, said) = shell(verb, "partly", &format!("{topology}farshore {verb}"));
        assert!(!passed && !has_begun && said.contains("leaves out `more/`"), "{said}");
    }
}
