//! The tests of this crate. They link the library, so that consensus is not compiled once more for them.
#![allow(clippy::unwrap_used)]

// The library does not export it, and it needs nothing else of the library.
#[path = "../../src/bucket_witness.rs"]
mod bucket_witness;
mod declared;
mod groups;
mod witness;

/// An address for a node. Until the socket is dropped, the kernel gives its port to no other test, but the node can listen there.
fn reserve_address() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).and_then(|()| socket.bind(([127, 0, 0, 1], 0).into())).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}
