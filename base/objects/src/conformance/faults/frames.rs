//! Breaks requests of HTTP/2, which gRPC uses. A client sends one request at a time here, and each fault ends its connection.

use super::Fault;
use farshore_types::Locked;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, OnceLock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;

/// The part of HTTP/2's greeting that looks like the head of a request. Six more bytes follow.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\n";
/// A frame begins with its length (3 bytes), its type, its flags and its stream (4 bytes).
const HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;

/// Proxies a connection after its [`PREFACE`] has been read.
pub(super) async fn pass(mut client: TcpStream, server: SocketAddr, next: &Mutex<VecDeque<Fault>>) -> io::Result<()> {
    let (mut service, mut greeting) = (TcpStream::connect(server).await?, [0; 6]);
    client.read_exact(&mut greeting).await?;
    service.write_all(&[PREFACE, &greeting].concat()).await?;
    let ((mut from_client, mut to_client), (mut from_service, mut to_service)) = (client.split(), service.split());
    let met = OnceLock::new();
    let up = async {
        loop {
            let (kind, frame) = read(&mut from_client).await?;
            let fault = (kind == HEADERS).then(|| next.locked().pop_front()).flatten();
            if let Some(Fault::Reset) = fault.map(|fault| met.get_or_init(|| fault)) {
                return Ok(());
            }
            to_service.write_all(&frame).await?;
        }
    };
    let down = async {
        loop {
            let (kind, frame) = read(&mut from_service).await?;
            match (met.get(), kind) {
                (Some(Fault::Unanswered), HEADERS) => return Ok(()),
                (Some(Fault::Busy), HEADERS) => return to_client.write_all(&busy(&frame[5..HEAD_BYTES])).await,
                (Some(Fault::Cut), DATA) => return to_client.write_all(&frame[..frame.len() / 2]).await,
                _ => to_client.write_all(&frame).await?,
            }
        }
    };
    tokio::select! {
        ended = up => ended,
        ended = down => ended,
    }
}

/// Reads a frame, and returns its type and all its bytes.
async fn read(from: &mut ReadHalf<'_>) -> io::Result<(u8, Vec<u8>)> {
    let mut frame = vec![0; HEAD_BYTES];
    from.read_exact(&mut frame).await?;
    frame.resize(HEAD_BYTES + u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize, 0);
    from.read_exact(&mut frame[HEAD_BYTES..]).await?;
    Ok((frame[3], frame))
}

/// The frame that ends a stream with gRPC's code `UNAVAILABLE`.
fn busy(stream: &[u8]) -> Vec<u8> {
    /// `:status: 200` and `grpc-status: 14` in HPACK.
    const FIELDS: &[u8] = b"\x88\x00\x0bgrpc-status\x0214";
    const ENDS_HEADERS_AND_STREAM: u8 = 0b101;
    [&[0, 0, FIELDS.len() as u8, HEADERS, ENDS_HEADERS_AND_STREAM], stream, FIELDS].concat()
}
