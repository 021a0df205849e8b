//! A server on loopback for responses that no cloud emulator gives. It ends with its runtime.

use super::faults::{body_length, read_head};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// A whole answer. Each line of `headers` ends with CR and LF.
pub fn answer(status: &str, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\n{headers}content-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
}

/// Answers each request with the response that `reply` builds from the request's head.
pub async fn serve(reply: impl Fn(&str) -> String + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("tests can listen on loopback");
    let (address, reply) = (listener.local_addr().expect("it is bound"), Arc::new(reply));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let reply = reply.clone();
            tokio::spawn(async move {
                let head = read_head(&mut stream).await?;
                stream.read_exact(&mut vec![0; body_length(&head)]).await?;
                let answer = reply(&String::from_utf8_lossy(&head));
                stream.write_all(answer.as_bytes()).await
            });
        }
    });
    address
}
