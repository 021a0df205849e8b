//! Strangers send mutated requests to every port of a world, and the holder of a revoked token tries to fill a node.

use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions};
use farshore_types::topology::Topology;
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use farshore_wire::{MAX_MESSAGE_BYTES, dial, v1};
use futures::{StreamExt, stream};
use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use tonic::codegen::{Bytes, Service, http};

const SIGNED: &str = "PUT /us-east/demo/x?partNumber=1&uploadId=a HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 4\r\nRange: bytes=0-1\r\n\
    x-amz-date: 20261225T120000Z\r\nx-amz-content-sha256: UNSIGNED-PAYLOAD\r\nAuthorization: AWS4-HMAC-SHA256 \
    Credential=a/20261225/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=00\r\n\r\ndata";
const PAGE: &str = "GET /metrics?code=a HTTP/1.1\r\nHost: 127.0.0.1\r\nCookie: a=b\r\n\r\n";

/// The first message of a real client.
fn client_hello(world: &World) -> Vec<u8> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = farshore_wire::admin_client::AdminClient::new(world.identity(), "demo", SOON);
    let (runtime, address) = (tokio::runtime::Runtime::new().unwrap(), listener.local_addr().unwrap().to_string());
    runtime.spawn(async move { client.health(&address).await });
    let (mut stream, mut hello) = (listener.accept().unwrap().0, vec![0; 5]);
    stream.read_exact(&mut hello).unwrap();
    stream.take(u64::from(u16::from_be_bytes([hello[3], hello[4]]))).read_to_end(&mut hello).unwrap();
    hello
}

/// Sends bytes, and waits until the other end has closed the connection.
fn send(address: SocketAddr, bytes: &[u8]) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    // The other end may have hung up already.
    let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
    let ended = stream.read_to_end(&mut vec![]).err().map(|error| error.kind());
    assert_ne!(ended, Some(std::io::ErrorKind::WouldBlock), "{address} hangs on {bytes:?}");
}

#[test]
fn law_27_mutated_requests_on_every_port_end_no_process_and_fill_no_log() {
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let topology = Topology::parse(&std::fs::read_to_string(world.dir().join("topology.toml")).unwrap(), "t").unwrap();
    let logs = || -> String {
        let files = std::fs::read_dir(world.dir().join("logs")).unwrap();
        files.map(|file| String::from_utf8_lossy(&std::fs::read(file.unwrap().path()).unwrap()).into_owned()).collect()
    };
    let (pids, hello, logged) = (world.pids(), client_hello(&world), logs().len());
    let ports: Vec<_> = topology.listeners().into_iter().filter(|listener| !listener.key.contains(MIRROR)).collect();
    assert_eq!(ports.len(), 4, "a node, its metrics, a bucket and the console");
    for listener in ports {
        let golden = match &listener.key {
            key if key.contains("bucket") => SIGNED.as_bytes(),
            key if key.ends_with("].listen") => &hello,
            _ => PAGE.as_bytes(),
        };
        farshore_mutate::mutations(golden).take(farshore_mutate::count() / 100).for_each(|bytes| send(listener.address, &bytes));
    }
    std::fs::write(world.scratch("source").join("file"), "data").unwrap();
    world.operate(PRIMARY, "cp source/file demo:/").done();
    assert_eq!(world.pids(), pids);
    let logs = logs();
    assert!(!logs.contains("panicked") && logs.len() < logged + 10_000, "{} bytes of logs", logs.len());
}

/// A figure of `/proc/PID/status`, in MiB.
fn mebibytes(pid: u32, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    status.split_once(name).unwrap().1.split_whitespace().next().unwrap().parse::<u64>().unwrap() >> 10
}

/// The beginning of a gRPC message that claims `length` bytes.
fn message(length: usize, bytes: &[u8]) -> Bytes {
    [&[0][..], &(length as u32).to_be_bytes(), bytes].concat().into()
}

/// Opens a connection with `calls` sessions, each of which sends `bytes` and never ends. Returns when the node has ended them all.
/// Counts in `begun` the sessions that the node began to read.
async fn attack(identity: &Identity, address: &str, calls: usize, bytes: &Bytes, begun: &Cell<usize>) {
    let Ok(channel) = dial::far(identity, address, SOON).await else { return };
    let call = async |mut channel: tonic::transport::Channel| {
        let body = stream::iter([Ok::<_, std::io::Error>(bytes.clone())]).chain(stream::pending());
        let mut request = http::Request::post("/farshore.v1.Session/Open").header("content-type", "application/grpc");
        request.headers_mut()?.extend(dial::request(identity, ()).metadata().clone().into_headers());
        let request = request.body(tonic::body::Body::new(axum::body::Body::from_stream(body))).unwrap();
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.ok()?;
        let answer = channel.call(request).await.ok()?;
        begun.update(|count| count + usize::from(!answer.headers().contains_key("grpc-status")));
        axum::body::to_bytes(axum::body::Body::new(answer.into_body()), usize::MAX).await.ok()
    };
    futures::future::join_all(vec![channel; calls].into_iter().map(call)).await;
}

/// `FARSHORE_ROUNDS=100` makes the attacks last.
#[test]
fn law_27_the_holder_of_a_revoked_token_cannot_take_a_node_s_memory() {
    /// Four times the budget of connections without a valid token. Closed connections take a moment to end, and the allocator gives memory back late.
    const GROWTH_MAX_MIB: u64 = 256;
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    let made = world.operate(PRIMARY, "token create demo --read-write --out tokens/old --json").done().json();
    world.operate(PRIMARY, &format!("token revoke demo {}", made["id"].as_str().unwrap())).done();
    let identity = Identity::fixed(TokenFile::read(&world.scratch("tokens").join("old")).unwrap().material()).unwrap();
    let (pid, address) = (world.pids()["use-a"], world.address("use-a").unwrap());

    // Two bytes for each request, which the node decodes into a structure.
    let requests = v1::Requests { acknowledged: 0, requests: vec![v1::Request::default(); 200_000] };
    let mut swelling = vec![];
    let frame = v1::ClientFrame { frame: Some(v1::client_frame::Frame::Requests(requests)) };
    farshore_wire::checked::encode_checked(&frame, &mut swelling);
    let attacks = [
        ("idle calls", 8, 256, Bytes::new()),
        ("messages that only claim 16 MiB", 8, 256, message(MAX_MESSAGE_BYTES, b"x")),
        ("messages that only claim 512 KiB", 8, 256, message(512 << 10, b"x")),
        ("messages that lack their last byte", 64, 4, message(MAX_MESSAGE_BYTES, &vec![0; MAX_MESSAGE_BYTES - 1])),
        ("messages that swell when decoded", 64, 4, message(swelling.len(), &swelling)),
    ];
    let (before, runtime) = (mebibytes(pid, "VmRSS:"), tokio::runtime::Runtime::new().unwrap());
    let begun = Cell::new(0);
    let rounds = std::env::var("FARSHORE_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for &(name, connections, calls, ref bytes) in std::iter::repeat_n(&attacks, rounds).flatten() {
        // Sets the peak back to the present.
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
        // Those within the budget stay, so only half of them are waited for.
        let all =
            stream::iter(0..connections).map(|_| attack(&identity, &address, calls, bytes, &begun)).buffer_unordered(connections);
        runtime.block_on(async { tokio::time::timeout(SOON, all.take(connections / 2).count()).await }).expect(name);
        let peak = mebibytes(pid, "VmHWM:");
        println!("{name}: from {before} to {peak} MiB");
        assert!(peak < before + GROWTH_MAX_MIB, "{name}: from {before} to {peak} MiB");
    }
    assert!(begun.get() > 0, "no attack has reached a session");
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "on a machine with huge pages the attacks would succeed: {status}");
    world.operate(PRIMARY, "ls demo:/").done();
}
