//! Blocks that a service has moved to an archive class (laws 15, 16). The primary's bucket is in Azurite, and the mirror's in moto.

use crate::handovers::{put, wait_until};
use farshore_clouds::Cloud;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions, process, topology};
use std::process::Command;

const AMAZON: &str = "import boto3, sys
address, _, action = sys.argv[1:]
s3 = boto3.client('s3', 'us-east-1', endpoint_url=f'http://{address}', aws_access_key_id='a', aws_secret_access_key='b')
for it in s3.list_objects_v2(Bucket='shore', Prefix='demo/chunks/').get('Contents', []):
    key = dict(Bucket='shore', Key=it['Key'])
    if action == 'archive': s3.copy_object(CopySource=key, StorageClass='GLACIER', **key)
    if action == 'restore': s3.restore_object(RestoreRequest=dict(Days=1), **key)
    print(it['StorageClass'])";

const AZURE: &str = "import re, sys, urllib.request as http
address, keys, action = sys.argv[1:]
sas = open(keys).read().strip().removeprefix('sas=?')
def call(method, rest, headers={}):
    return http.urlopen(http.Request(f'http://{address}/farshore/shore{rest}&{sas}', method=method, headers=headers)).read().decode()
listed = call('GET', '?restype=container&comp=list&prefix=demo/chunks/')
for name, tier in re.findall('<Name>(.*?)</Name>.*?<AccessTier>(.*?)<', listed):
    if action == 'archive': call('PUT', f'/{name}?comp=tier', {'x-ms-access-tier': 'Archive'})
    print(tier)";

/// Does this to every block, and returns the classes that the blocks had before.
fn each_block(cloud: &Cloud, script: &str, action: &str) -> String {
    let mut python = Command::new("python3");
    python.args(["-c", script, &cloud.address().to_string()]).arg(cloud.file("sas.keys")).arg(action).env("NO_PROXY", "*");
    let ended = process::run(&mut python, SOON);
    assert!(ended.status.success(), "{}", ended.stderr);
    String::from_utf8_lossy(&ended.stdout).trim().to_owned()
}

#[test]
fn law_15_an_archived_block_counts_as_missing_and_is_replaced_only_by_bytes_that_were_read() {
    let (azure, amazon) = (Cloud::azure(), Cloud::amazon());
    let world = World::start_from(|| {
        let made = topology::made(WorldOptions { nodes: 1, block_size: "64KiB" });
        [(PRIMARY, &azure), (MIRROR, &amazon)].iter().fold(made.clone(), |text, (region, cloud)| {
            let embedded = made.lines().find(|line| line.contains(&format!("embedded://{region}"))).unwrap();
            text.replace(
                embedded,
                &format!("bucket = {{ url = {:?}, credentials = {{ file = {:?} }} }}", cloud.url(), cloud.keys_file()),
            )
        })
    });
    let (in_primary, in_mirror) = (|action| each_block(&azure, AZURE, action), |action| each_block(&amazon, AMAZON, action));
    let fails = |line: &str, words: &str| {
        let said = world.operate(PRIMARY, line);
        let text = said.text() + &said.stderr;
        assert!(said.status.code() == Some(1) && text.contains(words), "{text}");
    };
    let dry_run = || world.operate(MIRROR, "failover demo --to eu-west --dry-run --json").done();
    world.worker(PRIMARY);
    put(&world, PRIMARY, "file");
    world.wait_recoverable();

    in_mirror("archive");
    wait_until("the dry run to take a sample", dry_run, |said| said.stderr.contains("1 of a sample of 1"));
    fails("fsck demo", "eu-west: 1 missing block was found in an archive class");
    world.operate(PRIMARY, "heal demo").done();
    assert_eq!(in_mirror("list"), "STANDARD");

    in_primary("archive");
    assert_eq!(world.operate(PRIMARY, "cat demo:/file").done().text(), "file");
    wait_until("the reader's report to be followed", || in_primary("list"), |tier| tier == "Hot");
    world.operate(PRIMARY, "heal demo").done();

    assert_eq!([in_primary("archive"), in_mirror("archive")], ["Hot", "STANDARD"]);
    fails("heal demo", "no region has it outside an archive");
    wait_until("the verdict", || world.operate(PRIMARY, "status demo").text(), |text| text.contains("DAMAGED"));
    let failing = || world.operate(PRIMARY, "replication status demo --failing").text();
    wait_until("the cause", failing, |text| text.lines().any(|line| line.contains("/file") && line.contains("archived")));
    fails("cat demo:/file", "restore-object");
    assert_eq!(dry_run().json()["data"]["absent"][0]["path"], "/file");
    assert_eq!([in_primary("list"), in_mirror("restore")], ["Archive", "GLACIER"]);

    let classes = || {
        world.operate(PRIMARY, "replication retry demo").done();
        [in_primary("list"), in_mirror("list")]
    };
    wait_until("the restored block to be written again", classes, |classes| *classes == ["Hot", "STANDARD"]);
    assert_eq!(world.operate(PRIMARY, "cat demo:/file").done().text(), "file");
}
