//! Checks a bucket's behaviour when its service is busy or its line breaks: a caller gets the right answer, or an error that says to try later.
//!
//! [`Proxy`] stands in front of the service and breaks the requests that a check chooses. It speaks HTTP/1.1 and HTTP/2, without TLS.

mod frames;

use super::{create, pattern, put, tag_of};
use crate::slow_line::SlowLine;
use crate::{Bucket, BucketError, Connections, PutOutcome};
use bytes::Bytes;
use farshore_types::Locked;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Bytes a second of the slow line.
const RATE: u64 = 30 << 10;
/// The first and the last of the limits on silence that are tried over the slow line. Both are below the default limit.
const SILENCE_FIRST: Duration = Duration::from_secs(1);
const SILENCE_LAST: Duration = Duration::from_secs(8);

/// The fault that the proxy injects into a request.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The service has too much to do.
    Busy,
    /// The connection breaks before the request arrives.
    Reset,
    /// The request arrives, and the connection breaks before its answer.
    Unanswered,
    /// Half of the answer arrives.
    Cut,
    /// A byte in the middle of the request's body arrives as another one.
    Changed,
}

/// Stands in front of a service.
#[derive(Clone, Debug)]
pub struct Proxy {
    address: SocketAddr,
    next: Arc<Mutex<VecDeque<Fault>>>,
}

impl Proxy {
    pub async fn before(server: SocketAddr) -> io::Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let proxy = Proxy { address: listener.local_addr()?, next: Arc::default() };
        let next = proxy.next.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let next = next.clone();
                // Any failure here is a broken connection for the client, too.
                tokio::spawn(async move { drop(pass(client, server, &next).await) });
            }
        });
        Ok(proxy)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next requests meet these faults, in this order.
    pub fn plan(&self, faults: &[Fault]) {
        self.next.locked().extend(faults);
    }

    fn is_done(&self) -> bool {
        self.next.locked().is_empty()
    }
}

/// Reads the head of an HTTP/1.1 request, with the empty line that ends it.
pub async fn read_head(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    Ok(head)
}

/// Bytes of the body that follows this head; 0 if the head names no length.
pub fn body_length(head: &[u8]) -> usize {
    let head = String::from_utf8_lossy(head).to_lowercase();
    head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok()).unwrap_or(0)
}

/// Reads the body that follows this head, with the lines between its chunks if it has some.
async fn read_body(client: &mut TcpStream, head: &[u8]) -> io::Result<Vec<u8>> {
    let mut body = vec![0; body_length(head)];
    client.read_exact(&mut body).await?;
    let is_chunked = String::from_utf8_lossy(head).to_lowercase().contains("transfer-encoding: chunked");
    // No content of these checks holds the bytes of a last chunk.
    while is_chunked && !body.ends_with(b"\r\n0\r\n\r\n") {
        if client.read_buf(&mut body).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(body)
}

/// Passes one request on. Each has a connection of its own, so the end of an answer is the end of its connection.
async fn pass(mut client: TcpStream, server: SocketAddr, next: &Mutex<VecDeque<Fault>>) -> io::Result<()> {
    let mut request = read_head(&mut client).await?;
    if request == frames::PREFACE {
        return frames::pass(client, server, next).await;
    }
    let fault = next.locked().pop_front();
    if matches!(fault, Some(Fault::Reset)) {
        return Ok(());
    }
    let mut body = read_body(&mut client, &request).await?;
    let middle = body.len() / 2;
    if let (Some(Fault::Changed), Some(byte)) = (fault, body.get_mut(middle)) {
        *byte ^= 1;
    }
    request.truncate(request.len() - 2);
    request.extend(b"connection: close\r\n\r\n");
    request.extend(body);
    if matches!(fault, Some(Fault::Busy)) {
        return client.write_all(b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await;
    }
    let mut service = TcpStream::connect(server).await?;
    service.write_all(&request).await?;
    let mut answer = Vec::new();
    service.read_to_end(&mut answer).await?;
    match fault {
        Some(Fault::Unanswered) => return Ok(()),
        Some(Fault::Cut) => answer.truncate(answer.len() / 2),
        _ => {}
    }
    client.write_all(&answer).await
}

/// Runs all checks on the service at `server`. `open` opens a bucket of it at another address.
pub async fn all(server: SocketAddr, open: impl AsyncFn(SocketAddr, Connections) -> Arc<dyn Bucket>) {
    let proxy = Proxy::before(server).await.expect("the proxy listens");
    let bucket = open(proxy.address(), Connections::default()).await;
    readers_try_again(&*bucket, &proxy).await;
    writers_try_again(&*bucket, &proxy).await;
    lost_answers(&*bucket, &proxy).await;
    slow(server, open).await;
}

/// Law 16: a service compares what arrives with its checksum, so nothing is stored that was changed on its way.
pub async fn changed(server: SocketAddr, open: impl AsyncFn(SocketAddr, Connections) -> Arc<dyn Bucket>) {
    let proxy = Proxy::before(server).await.expect("the proxy listens");
    let (bucket, data) = (open(proxy.address(), Connections::default()).await, pattern(100_000, 6));
    proxy.plan(&[Fault::Changed]);
    create(&*bucket, "faults/changed", &data).await.expect("a new object is stored");
    assert!(proxy.is_done() && bucket.get("faults/changed").await.expect("it is read").0 == data);
}

/// A reader notices neither a busy service nor broken connections, if they are few.
async fn readers_try_again(bucket: &dyn Bucket, proxy: &Proxy) {
    let data = pattern(100_000, 1);
    create(bucket, "faults/read", &data).await.expect("a new object is stored");
    for fault in [Fault::Busy, Fault::Reset, Fault::Unanswered, Fault::Cut] {
        proxy.plan(&[fault, fault]);
        let (found, _) = bucket.get("faults/read").await.unwrap_or_else(|error| panic!("{fault:?}: {error}"));
        assert!(found == data, "{fault:?}: the whole object");
        proxy.plan(&[fault]);
        let (found, _) = bucket.get_range("faults/read", 10..99_000).await.unwrap_or_else(|error| panic!("{fault:?}: {error}"));
        assert!(found == data.slice(10..99_000), "{fault:?}: the whole range");
        proxy.plan(&[fault]);
        let page = bucket.list("faults/", None, 5).await.unwrap_or_else(|error| panic!("{fault:?}: {error}"));
        assert_eq!(page.objects.len(), 1, "{fault:?}");
    }
    assert!(proxy.is_done());
}

/// The bucket retries a write after a broken connection. If the service is busy, the bucket leaves the retry to its caller.
async fn writers_try_again(bucket: &dyn Bucket, proxy: &Proxy) {
    let data = pattern(100_000, 2);
    proxy.plan(&[Fault::Reset]);
    create(bucket, "faults/written", &data).await.expect("a new object is stored");
    proxy.plan(&[Fault::Busy]);
    let error = put(bucket, "faults/busy", &data).await.expect_err("the service is busy");
    assert!(matches!(error, BucketError::Throttled { .. }) && error.is_transient(), "{error:?}");
    create(bucket, "faults/busy", &data).await.expect("a new object is stored");
}

/// A write whose answer is lost has taken effect, and is repeated. It does not conflict with itself.
async fn lost_answers(bucket: &dyn Bucket, proxy: &Proxy) {
    let [one, two] = [3, 4].map(|seed| pattern(1_000, seed));
    proxy.plan(&[Fault::Unanswered]);
    let outcome = put(bucket, "faults/lost", &one).await.expect("an object is created");
    assert_eq!(outcome, PutOutcome::Existed, "the first attempt has created it");
    let first = tag_of(bucket, "faults/lost").await.expect("the object has a tag");
    proxy.plan(&[Fault::Unanswered]);
    let second = bucket.put_if_same("faults/lost", two.clone(), &first).await.expect("the answer is no error");
    assert_eq!(
        second,
        Some(tag_of(bucket, "faults/lost").await.expect("the object has a tag")),
        "the first attempt has replaced it"
    );
    proxy.plan(&[Fault::Unanswered]);
    bucket.put_replace("faults/lost", one.clone()).await.expect("an object is replaced");
    assert!(bucket.get("faults/lost").await.expect("it is read").0 == one);
    proxy.plan(&[Fault::Unanswered]);
    bucket.delete("faults/lost").await.expect("an object is deleted");
    assert!(matches!(bucket.head("faults/lost").await, Err(BucketError::NotFound { .. })));
}

/// Law 27: a transfer that makes progress never times out, however slow it is.
///
/// On a busy machine the service can really be silent for a second, so the check is then repeated with twice the limit. Each transfer
/// takes twice as long as its limit, so a bucket that applies the limit to the whole transfer fails every time.
async fn slow(server: SocketAddr, open: impl AsyncFn(SocketAddr, Connections) -> Arc<dyn Bucket>) {
    let mut silence = SILENCE_FIRST;
    loop {
        let line = SlowLine::to(server, RATE).await.expect("the line listens");
        let bucket = open(line.address(), Connections { silence, ..Connections::default() }).await;
        let data = pattern((2 * RATE * silence.as_secs()) as usize, 5);
        let Err(error) = put_and_get(&*bucket, &format!("faults/slow-{}", silence.as_secs()), &data).await else { return };
        let was_silent = error.to_string().contains("nothing moved");
        assert!(was_silent && silence < SILENCE_LAST, "a slow transfer is waited for: {error}");
        silence *= 2;
    }
}

async fn put_and_get(bucket: &dyn Bucket, name: &str, data: &Bytes) -> Result<(), BucketError> {
    assert_eq!(put(bucket, name, data).await?, PutOutcome::Created, "{name} is new");
    assert!(bucket.get(name).await?.0 == *data, "{name} comes back as it was stored");
    Ok(())
}
