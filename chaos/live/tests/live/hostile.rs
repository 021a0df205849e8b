//! Strangers send mutated requests to every port of a world.

use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, WorldOptions};
use farshore_types::topology::Topology;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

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
    let _busy = farshore_live::busy();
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
