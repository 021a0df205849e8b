//! `farshore sync` and `import` with uploads that are broken off, public buckets, archives, and services that fail for a while.

use crate::import::Source;
use farshore_clouds::Cloud;
use farshore_live::process::{self, Running};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Random, World, WorldOptions, binary, wait_for};
use farshore_objects::conformance::canned::{answer, serve};
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

const ONE_NODE: WorldOptions = WorldOptions { nodes: 1, block_size: "1MiB" };
const MIB: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Mishap {
    None,
    /// Nothing more is passed on.
    Stall,
    /// One connection breaks.
    Cut,
}

/// Stands before a server, and counts what clients send. The mishap comes after 20 MiB, when the first of three parts has arrived.
fn relay(server: SocketAddr, mishap: Mishap) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, sent) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(AtomicUsize::new(0)));
    let (address, counted) = (listener.local_addr().unwrap(), sent.clone());
    let pass = move |mut from: TcpStream, mut to: TcpStream, sent: Option<Arc<AtomicUsize>>| {
        let mut data = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut data) {
            // The rest of an upload to Google goes where an answer says. Both addresses have the same length.
            let (its, own) = (server.to_string(), address.to_string());
            if let Some(at) = data[..length.min(500)].windows(its.len()).position(|text| sent.is_none() && text == its.as_bytes())
            {
                data[at..at + its.len()].copy_from_slice(own.as_bytes());
            }
            let before = sent.as_ref().map_or(0, |sent| sent.fetch_add(length, SeqCst));
            match mishap {
                Mishap::Stall if before + length >= 20 * MIB => {}
                // The client notices only once the server has, or it could ask for the upload's state before the server has read the rest.
                Mishap::Cut if (before..before + length).contains(&(20 * MIB)) => return drop(to.shutdown(Shutdown::Write)),
                _ => drop(to.write_all(&data[..length])),
            }
        }
        drop([to, from].map(|stream| stream.shutdown(Shutdown::Both)));
    };
    std::thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let (server, sent) = (TcpStream::connect(server).unwrap(), counted.clone());
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || pass(client, server, Some(sent)));
            std::thread::spawn(move || pass(back.0, back.1, None));
        }
    });
    (address, sent)
}

fn sync(directory: &Path, words: &str) -> Command {
    let mut command = Command::new(binary::farshore());
    command.arg("sync").args(words.split_whitespace()).current_dir(directory).env("NO_PROXY", "*").stdout(Stdio::null());
    command
}

/// Uploads a file of three parts, with a mishap. Returns the MiB that the sync has sent which has completed it.
pub fn upload_through(cloud: &Cloud, mishap_ends_the_sync: bool) -> usize {
    let (directory, keys) = (tempfile::tempdir().unwrap(), cloud.keys_file().display().to_string());
    let (directory, content) = (directory.path(), Random::new(4).bytes(99_991).repeat(252)[..24 * MIB].to_vec());
    fs::create_dir(directory.join("source")).and_then(|()| fs::write(directory.join("source/large"), &content)).unwrap();
    let upload =
        |address| sync(directory, &format!("source {} -p 1 --dst-credentials {keys}", cloud.url_at(address, "shore/up")));
    // A killed process stays a zombie until this is dropped.
    let _killed = mishap_ends_the_sync.then(|| {
        let (address, sent) = relay(cloud.address(), Mishap::Stall);
        let sync = Running(upload(address).spawn().unwrap());
        wait_for("the third part", 2 * SOON, || (sent.load(SeqCst) >= 20 * MIB).then_some(()));
        process::signal(sync.0.id(), libc::SIGKILL);
        let status = format!("/proc/{}/status", sync.0.id());
        wait_for("the sync to end", SOON, || fs::read_to_string(&status).unwrap().contains("zombie").then_some(()));
        sync
    });
    let (address, sent) = relay(cloud.address(), if mishap_ends_the_sync { Mishap::None } else { Mishap::Cut });
    process::succeed(&mut upload(address), 3 * SOON);
    process::succeed(
        &mut sync(directory, &format!("{} back --src-credentials {keys}", cloud.url_at(cloud.address(), "shore/up"))),
        3 * SOON,
    );
    assert!(fs::read(directory.join("back/large")).unwrap() == content);
    sent.load(SeqCst) / MIB
}

#[test]
fn the_repeat_of_a_killed_sync_sends_only_the_parts_that_the_emulators_of_amazon_and_azure_lack() {
    for cloud in [Cloud::amazon(), Cloud::azure()] {
        let sent = upload_through(&cloud, true);
        assert!(sent <= 16, "{}: {sent} MiB", cloud.url());
    }
}

#[test]
fn an_upload_to_the_fake_of_google_goes_on_where_its_connection_broke() {
    let sent = upload_through(&Cloud::google(), false);
    assert!((24..40).contains(&sent), "{sent} MiB");
}

/// Has the public object `f` with the content `x` in the form of both S3 and Azure. At Azure it also has the empty directory `d`.
fn public(head: &str) -> String {
    let blob = |name: &str, size: u8, more: &str| {
        format!(
            "<Blob><Name>{name}</Name><Properties><Etag>e</Etag><Content-Length>{size}</Content-Length></Properties>{more}</Blob>"
        )
    };
    let blobs = blob("d", 0, "<Metadata><hdi_isfolder>true</hdi_isfolder></Metadata>") + &blob("f", 1, "");
    let body = match head.to_lowercase() {
        head if head.contains("authorization") => return answer("403 Forbidden", "", ""),
        head if head.contains("list-type") => {
            "<ListBucketResult><Contents><Key>f</Key><Size>1</Size><ETag>e</ETag></Contents></ListBucketResult>".into()
        }
        head if head.contains("comp=list") => format!("<EnumerationResults><Blobs>{blobs}</Blobs></EnumerationResults>"),
        _ => "x".to_owned(),
    };
    answer("200 OK", "etag: e\r\ncontent-range: bytes 0-0/1\r\n", &body)
}

#[test]
fn public_buckets_are_read_without_credentials_and_archived_objects_are_not_imported() {
    let (world, google, runtime) = (World::start(ONE_NODE), Cloud::google(), tokio::runtime::Runtime::new().unwrap());
    let run = |words: &str| world.operate(PRIMARY, words);
    fs::write(world.scratch("source").join("f"), "x").unwrap();
    run(&format!("sync source {} --dst-credentials {}", google.url(), google.keys_file().display())).done();
    let mock = runtime.block_on(serve(public));
    let urls = [
        format!("s3+http://{mock}/public"),
        format!("az+http://{mock}/account/public"),
        google.url_at(google.address(), "public"),
    ];
    fs::write(world.scratch("").join("import-credentials"), urls.join(" anonymous\n") + " anonymous\n").unwrap();
    for (number, url) in urls.iter().enumerate() {
        run(&format!("sync {url} copy-{number} --dirs --src-credentials anonymous")).done();
        assert_eq!(fs::read(world.scratch(&format!("copy-{number}")).join("f")).unwrap(), b"x");
        run(&format!("import {url} demo:/{number}")).done();
        assert_eq!(
            [run(&format!("ls demo:/{number}")), run(&format!("cat demo:/{number}/f"))].map(|it| it.done().text()),
            ["f\n", "x"]
        );
    }
    assert!(world.scratch("copy-1").join("d").is_dir());
    let refused = run(&format!("sync {} nothing --src-credentials anonymous", google.url()));
    assert!(refused.stderr.contains("without credentials"), "{refused:?}");

    let amazon = Cloud::amazon();
    let (url, keys) = (amazon.url(), amazon.keys_file().display().to_string());
    run(&format!("sync source {url}/warm --dst-credentials {keys}")).done();
    let archive = "import boto3, sys; boto3.client('s3', endpoint_url=sys.argv[1], aws_access_key_id='a', aws_secret_access_key='b', \
        region_name='us-east-1').put_object(Bucket='shore', Key='cold', Body=b'x', StorageClass='GLACIER')";
    process::succeed(
        Command::new("python3").args(["-c", archive, &format!("http://{}", amazon.address())]).env("NO_PROXY", "*"),
        SOON,
    );
    let partly = run(&format!("import {url} demo:/amazon --credentials {keys}"));
    assert!(
        partly.status.code() == Some(1)
            && partly.stderr.contains("archived")
            && partly.stderr.contains("1 added, 0 replaced, 0 unchanged, 0 removed, 1 failed"),
        "{partly:?}"
    );
    assert_eq!(run("ls demo:/amazon").done().text(), "warm\n");
}

#[test]
fn an_imported_file_waits_out_as_long_an_outage_as_a_block_does() {
    let world = World::start_with_bucket_proxies(ONE_NODE);
    let source = Source::embedded(&world).listed(&world);
    source.put("file", "imported");
    world.operate(PRIMARY, &format!("import {} demo:/in", source.url)).done();
    world.bucket_answers_to(MIRROR, &["GET"], Some(503));
    std::thread::scope(|scope| {
        let read = scope.spawn(|| world.operate(PRIMARY, "cat demo:/in/file"));
        // The length of the outage.
        std::thread::sleep(Duration::from_secs(23));
        world.bucket_answers(MIRROR, None);
        assert_eq!(read.join().unwrap().done().text(), "imported");
    });
}
