//! A witness on a server that answers 412 to an `If-Match` in quotes. The server is moto behind a proxy that adds this rule.

use super::*;
use farshore_clouds::Cloud;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

const REFUSAL: &str = "HTTP/1.1 412 Precondition Failed\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// Starts the proxy. Returns its address, and the number of requests that it has refused.
fn refuse_quoted_tags(server: SocketAddr) -> (SocketAddr, Arc<AtomicU32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, refused) = (listener.local_addr().unwrap(), Arc::new(AtomicU32::new(0)));
    let counted = refused.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let counted = counted.clone();
            std::thread::spawn(move || answer(&client, server, &counted));
        }
    });
    (address, refused)
}

/// Answers one request. Moto also closes each connection after one answer.
fn answer(mut client: &TcpStream, server: SocketAddr, refused: &AtomicU32) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let mut head = vec![];
    for line in reader.by_ref().lines() {
        match line? {
            line if line.is_empty() => break,
            line => head.push(line),
        }
    }
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    for line in &mut head {
        let Some(tag) = line.strip_prefix("if-match: ") else { continue };
        if tag.starts_with('"') {
            refused.fetch_add(1, Ordering::Relaxed);
            return client.write_all(REFUSAL.as_bytes());
        }
        // Moto wants the quotes, and checks no signature.
        *line = format!("if-match: \"{tag}\"");
    }
    let mut server = TcpStream::connect(server)?;
    server.write_all(&[head.join("\r\n").as_bytes(), b"\r\n\r\n", &body].concat())?;
    io::copy(&mut server, &mut client).map(drop)
}

#[test]
fn law_19_a_witness_that_refuses_quoted_tags_votes_for_a_failover_and_gives_leases() {
    let amazon = Cloud::amazon();
    let (proxy, refused) = refuse_quoted_tags(amazon.address());
    let (url, keys) = (amazon.url_at(proxy, "shore/witness"), amazon.keys_file());
    let witness = format!("fencing = \"witness\"\nwitness = {{ url = {url:?}, credentials = {{ file = {keys:?} }} }}\n");
    let world = World::start_with(SINGLE, &witness);
    put(&world, PRIMARY, "before");
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_node("use-a");
    // With one of the two clusters gone, each majority needs the witness.
    run(&world, MIRROR, FAILOVER);
    put(&world, MIRROR, "after");
    assert_has(&world, MIRROR, "before");
    assert!(refused.load(Ordering::Relaxed) > 0, "no request had a tag in quotes");
}
