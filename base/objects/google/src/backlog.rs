//! Asks the kernel whether the bytes that it holds for a service are still being acknowledged.
//!
//! The last bytes of an upload wait in send buffers, which drain slowly on a slow link. The SDK does not say which socket is the upload's,
//! so a backlog follows all sockets of this process that hold bytes for the service's port. It follows each only until those bytes are
//! gone. So other requests can delay the timeout of a silent request, but only by a bounded number of bytes.

use std::os::fd::RawFd;

/// Most bytes that hyper and TLS hold above a socket.
const ABOVE_KERNEL_MAX: u64 = 512 << 10;

#[derive(Default)]
pub(crate) struct Backlog(Vec<Followed>);

struct Followed {
    socket: RawFd,
    acknowledged: u64,
    /// When the other end has acknowledged this much, the socket holds nothing of the upload any more.
    end: u64,
}

impl Backlog {
    /// Records the current send queues of the sockets to `port`.
    pub fn towards(port: u16) -> Backlog {
        let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten();
        let descriptors = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let followed = descriptors.filter(|socket| peer_port(*socket) == Some(port)).filter_map(|socket| {
            let (acknowledged, queued) = sent(socket).filter(|(_, queued)| *queued > 0)?;
            Some(Followed { socket, acknowledged, end: acknowledged + queued + ABOVE_KERNEL_MAX })
        });
        Backlog(followed.collect())
    }

    /// The bytes that were acknowledged since the last call, averaged over the sockets.
    pub fn drained(&mut self) -> u64 {
        let (sockets, mut drained) = (self.0.len().max(1) as u64, 0);
        self.0.retain_mut(|followed| {
            // A count that has fallen belongs to another socket with the same descriptor.
            let Some((now, queued)) = sent(followed.socket).filter(|(now, _)| *now >= followed.acknowledged) else {
                return false;
            };
            drained += now.min(followed.end) - followed.acknowledged;
            followed.acknowledged = now;
            queued > 0 && now < followed.end
        });
        drained.div_ceil(sockets)
    }
}

fn peer_port(socket: RawFd) -> Option<u16> {
    // SAFETY: the address consists of integers, for which zeros are valid.
    let mut peer: libc::sockaddr_in6 = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&peer) as libc::socklen_t;
    // SAFETY: the call writes at most `length` bytes. It changes nothing about the descriptor, and fails unless that is a socket.
    let found = unsafe { libc::getpeername(socket, (&raw mut peer).cast(), &mut length) } == 0;
    // IPv4 and IPv6 addresses have the port at the same offset.
    (found && matches!(peer.sin6_family.into(), libc::AF_INET | libc::AF_INET6)).then(|| u16::from_be(peer.sin6_port))
}

/// The bytes that the other end has acknowledged, and an upper bound on the bytes still in the send queue.
fn sent(socket: RawFd) -> Option<(u64, u64)> {
    // SAFETY: the structure consists of integers, for which zeros are valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the call writes at most `length` bytes. It changes nothing about the descriptor, and fails unless that is a TCP socket.
    let found = unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &mut length) } == 0;
    let queued = u64::from(info.tcpi_notsent_bytes) + u64::from(info.tcpi_unacked) * u64::from(info.tcpi_snd_mss);
    found.then_some((info.tcpi_bytes_acked, queued))
}
