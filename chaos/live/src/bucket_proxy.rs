//! Stands in front of a bucket's server, and answers requests with an error when a test asks for that.
//!
//! The proxy reads only the heads of requests. Everything else passes as it is, in both directions. A [`Line`] in front of it can make the
//! bucket slow, far or silent.

use crate::line::Line;
use crate::namespace::Namespace;
use crate::topology;
use farshore_types::Locked;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// The longest head of a request.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// The proxy's buffer for a request.
const BUFFER_BYTES: usize = 64 << 10;

/// The requests that get an error, and which.
#[derive(Clone, Debug)]
struct Refusal {
    status: u16,
    /// For example `PUT`; empty for all methods.
    methods: Vec<String>,
}

/// The proxy of one bucket. Dropping its namespace ends it.
pub(crate) struct BucketProxy {
    state: Arc<State>,
    line: Option<Line>,
}

#[derive(Default)]
struct State {
    refusal: Mutex<Option<Refusal>>,
    refused: AtomicU64,
}

impl BucketProxy {
    /// Listens on `address` in the namespace, and passes requests on to `server`.
    pub fn start(namespace: &Namespace, address: SocketAddr, server: SocketAddr) -> BucketProxy {
        let state = Arc::new(State::default());
        namespace.runtime().spawn(serve(namespace.listen(address), server, state.clone()));
        BucketProxy { state, line: None }
    }

    /// The same with a line in front, which has no limits until a test sets some.
    pub fn start_behind_line(namespace: &Namespace, address: SocketAddr, server: SocketAddr) -> BucketProxy {
        let inner = SocketAddr::new(address.ip(), topology::free_port());
        let proxy = BucketProxy::start(namespace, inner, server);
        BucketProxy { line: Some(Line::before("bucket", namespace, address, inner)), ..proxy }
    }

    /// The line in front, if there is one.
    pub fn line(&self) -> Option<&Line> {
        self.line.as_ref()
    }

    /// Answers requests of these methods (of all, if there is none) with `status`; `None`: all requests pass again.
    pub fn answer(&self, methods: &[&str], status: Option<u16>) {
        let methods = methods.iter().map(|method| (*method).to_owned()).collect();
        *self.state.refusal.locked() = status.map(|status| Refusal { status, methods });
    }

    /// The number of requests that got an error so far.
    pub fn refused(&self) -> u64 {
        self.state.refused.load(Ordering::Relaxed)
    }
}

impl State {
    /// The status for a request with this method; `None` if it may pass.
    fn judge(&self, method: &str) -> Option<u16> {
        let refusal = self.refusal.locked();
        let refusal = refusal.as_ref()?;
        let concerned = refusal.methods.is_empty() || refusal.methods.iter().any(|listed| listed == method);
        concerned.then(|| {
            self.refused.fetch_add(1, Ordering::Relaxed);
            refusal.status
        })
    }
}

async fn serve(listener: std::net::TcpListener, server: SocketAddr, state: Arc<State>) {
    let listener = TcpListener::from_std(listener).expect("the runtime takes a socket");
    loop {
        let (client, _) = listener.accept().await.expect("a connection can be accepted");
        tokio::spawn(connect(client, server, state.clone()));
    }
}

async fn connect(client: TcpStream, server: SocketAddr, state: Arc<State>) {
    // Without a server, the client's connection ends.
    let Ok(server) = TcpStream::connect(server).await else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let (from_client, to_client) = client.into_split();
    let (mut from_server, to_server) = server.into_split();
    // Both tasks write to the client, but never at once: a client sends no request before the last one is answered.
    let to_client = Arc::new(tokio::sync::Mutex::new(to_client));
    let answers = to_client.clone();
    let requests = async {
        let _ = pass_requests(from_client, to_server, &to_client, &state).await;
        // The last answer may still come.
        std::future::pending::<()>().await;
    };
    let answers = async {
        let mut bytes = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = from_server.read(&mut bytes).await {
            if answers.lock().await.write_all(&bytes[..count]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = requests => {}
        () = answers => {}
    }
}

/// Passes requests on until the client ends the connection. Then the server gets its end too.
async fn pass_requests(
    from: OwnedReadHalf,
    mut to_server: OwnedWriteHalf,
    to_client: &tokio::sync::Mutex<OwnedWriteHalf>,
    state: &State,
) -> io::Result<()> {
    let mut from = BufReader::with_capacity(BUFFER_BYTES, from);
    loop {
        let head = read_head(&mut from).await?;
        let request = Request::of(&head)?;
        let mut body = (&mut from).take(request.length);
        match state.judge(&request.method) {
            None => {
                to_server.write_all(&head).await?;
                tokio::io::copy_buf(&mut body, &mut to_server).await?;
            }
            Some(status) => {
                tokio::io::copy_buf(&mut body, &mut tokio::io::sink()).await?;
                to_client.lock().await.write_all(error_answer(status, request.method == "HEAD").as_bytes()).await?;
            }
        }
    }
}

async fn read_head(from: &mut BufReader<OwnedReadHalf>) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut from = from.take(HEAD_BYTES_MAX);
    while !head.ends_with(b"\r\n\r\n") {
        if from.read_until(b'\n', &mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// The parts of a request's head that the proxy needs.
#[derive(Debug, PartialEq, Eq)]
struct Request {
    method: String,
    /// The bytes of the body.
    length: u64,
}

impl Request {
    fn of(head: &[u8]) -> io::Result<Request> {
        let text = String::from_utf8_lossy(head);
        let header = |name: &str| {
            let mut headers = text.lines().skip(1).filter_map(|line| line.split_once(':'));
            headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_owned())
        };
        if let Some(coding) = header("transfer-encoding") {
            // Amazon's SDK sends a length with everything that Farshore stores.
            return Err(io::Error::new(io::ErrorKind::Unsupported, format!("a request in {coding} coding")));
        }
        let length = header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        Ok(Request { method: text.split(' ').next().unwrap_or_default().to_owned(), length })
    }
}

/// The answer of an S3 service with this status. An answer to HEAD has no body.
fn error_answer(status: u16, without_body: bool) -> String {
    let code = match status {
        503 => "SlowDown",
        500 => "InternalError",
        403 => "AccessDenied",
        _ => "Refused",
    };
    let body =
        format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>{code}</Code><Message>by a test</Message></Error>");
    let head = format!("HTTP/1.1 {status} {code}\r\nContent-Type: application/xml\r\nContent-Length: {}\r\n\r\n", body.len());
    if without_body { head } else { head + &body }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net;
    use std::sync::mpsc;
    use std::time::Duration;

    /// How long a test looks at something that must not happen.
    const A_WHILE: Duration = Duration::from_millis(200);

    #[test]
    fn heads_are_read() {
        let head = b"PUT /a/b HTTP/1.1\r\nHost: x\r\ncontent-LENGTH: 12\r\n\r\n";
        assert_eq!(Request::of(head).unwrap(), Request { method: "PUT".into(), length: 12 });
        assert_eq!(Request::of(b"GET / HTTP/1.1\r\n\r\n").unwrap(), Request { method: "GET".into(), length: 0 });
        assert!(Request::of(b"PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n").is_err());
    }

    /// A server that answers each request with 200, and reports it.
    fn server() -> (SocketAddr, mpsc::Receiver<String>) {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (requests, heard) = mpsc::channel();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let (mut bytes, mut request) = ([0; 1024], String::new());
            while let Ok(count @ 1..) = stream.read(&mut bytes) {
                request.push_str(&String::from_utf8_lossy(&bytes[..count]));
                if request.ends_with(if request.starts_with("PUT") { "data" } else { "\r\n\r\n" }) {
                    requests.send(std::mem::take(&mut request)).unwrap();
                    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
                }
            }
        });
        (address, heard)
    }

    #[test]
    fn chosen_requests_get_an_error_and_the_connection_goes_on() {
        let (address, heard) = server();
        let namespace = Namespace::own();
        let front = SocketAddr::from(([127, 0, 0, 1], topology::free_port()));
        let proxy = BucketProxy::start(&namespace, front, address);
        let mut client = net::TcpStream::connect(front).unwrap();
        let mut ask = |request: &str| {
            client.write_all(request.as_bytes()).unwrap();
            let mut bytes = [0; 1024];
            let count = client.read(&mut bytes).unwrap();
            String::from_utf8_lossy(&bytes[..count]).into_owned()
        };
        let (get, put) = ("GET /a HTTP/1.1\r\n\r\n", "PUT /a HTTP/1.1\r\nContent-Length: 4\r\n\r\ndata");
        proxy.answer(&["PUT"], Some(503));
        assert!(ask(get).starts_with("HTTP/1.1 200"));
        let refused = ask(put);
        assert!(refused.starts_with("HTTP/1.1 503") && refused.contains("<Code>SlowDown</Code>"), "{refused}");
        proxy.answer(&[], Some(500));
        assert!(ask(get).starts_with("HTTP/1.1 500"));
        assert_eq!(proxy.refused(), 2);
        proxy.answer(&[], None);
        assert!(ask(put).starts_with("HTTP/1.1 200"));
        drop(namespace);
        assert_eq!(heard.iter().collect::<String>(), format!("{get}{put}"), "the server saw only what passed");
    }

    #[test]
    fn a_bucket_behind_a_line_can_be_cut_off_and_answers_when_the_line_is_mended() {
        let (address, heard) = server();
        let namespace = Namespace::own();
        let front = SocketAddr::from(([127, 0, 0, 1], topology::free_port()));
        let proxy = BucketProxy::start_behind_line(&namespace, front, address);
        let line = proxy.line().unwrap();
        let (request, mut bytes) = ("GET /a HTTP/1.1\r\n\r\n", [0; 1024]);
        let mut client = net::TcpStream::connect(front).unwrap();
        client.write_all(request.as_bytes()).unwrap();
        assert!(client.read(&mut bytes).unwrap() > 0 && heard.recv().unwrap() == request);
        line.cut_from("bucket");
        client.write_all(request.as_bytes()).unwrap();
        assert_eq!(heard.recv().unwrap(), request, "only answers are held up");
        client.set_read_timeout(Some(A_WHILE)).unwrap();
        assert_eq!(client.read(&mut bytes).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        line.mend();
        client.set_read_timeout(None).unwrap();
        assert!(client.read(&mut bytes).unwrap() > 0);
        assert_eq!(line.carried_from("clients"), 2 * request.len() as u64);
    }
}
