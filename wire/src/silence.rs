//! TCP connections that end when they are silent, and not because they are slow.
//!
//! HTTP/2 asks an idle peer for a sign of life, and allows a fixed time for the answer. On a slow line both wait behind the other data
//! of their connection. So this looks below HTTP/2, in regular steps: a connection lives while bytes arrive, or while the other end
//! acknowledges what was queued for it. HTTP/2's questions see to it that a healthy peer always has something to answer.

use std::io;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Silent looks in a row that end a connection.
const LOOKS: u32 = 8;

/// A connection's byte counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Moved {
    received: u64,
    acknowledged: u64,
    /// Bytes that the other end has not acknowledged yet.
    queued: u64,
}

/// Counts the silent looks. Pure.
#[derive(Debug, Default)]
struct Silence {
    seen: Moved,
    looks: u32,
}

impl Silence {
    /// Returns whether the connection is to end.
    fn look(&mut self, now: Moved) -> bool {
        // Only what was queued at the last look says that the line is slow. A kernel acknowledges also for a process that is stopped.
        let drains = self.seen.queued > 0 && now.acknowledged > self.seen.acknowledged;
        self.looks = if now.received > self.seen.received || drains { 0 } else { self.looks + 1 };
        self.seen = now;
        self.looks >= LOOKS
    }
}

/// A connection that is looked at while its user waits for it.
#[derive(Debug)]
pub(crate) struct Watched {
    stream: TcpStream,
    look: Interval,
    silence: Silence,
    received: u64,
    written: u64,
}

impl Watched {
    /// Looks at the stream at this interval. [`LOOKS`] silent looks end it.
    pub fn new(stream: TcpStream, every: Duration) -> Watched {
        let mut look = interval_at(Instant::now() + every, every);
        // After a pause of this machine the other end gets as much time as always.
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Watched { stream, look, silence: Silence::default(), received: 0, written: 0 }
    }

    /// Fails once the connection has been silent for too long.
    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while self.look.poll_tick(cx).is_ready() {
            let queued = unacknowledged(&self.stream);
            let acknowledged = self.written.saturating_sub(queued);
            if self.silence.look(Moved { received: self.received, acknowledged, queued }) {
                let text = format!("nothing moved for {:?}", self.look.period() * LOOKS);
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, text));
            }
        }
        Poll::Pending
    }

    fn wrote(&mut self, polled: Poll<io::Result<usize>>, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        match polled {
            Poll::Pending => self.poll_silence(cx).map(Err),
            Poll::Ready(written) => {
                self.written += written.as_ref().map_or(0, |bytes| *bytes as u64);
                Poll::Ready(written)
            }
        }
    }
}

/// Bytes that the kernel holds because the other end has not acknowledged them.
fn unacknowledged(stream: &TcpStream) -> u64 {
    let mut queued: libc::c_int = 0;
    // SAFETY: `stream` keeps its descriptor open, and the call writes one integer.
    let failed = unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &mut queued) } != 0;
    if failed { 0 } else { u64::try_from(queued).unwrap_or(0) }
}

impl AsyncRead for Watched {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        match Pin::new(&mut self.stream).poll_read(cx, buffer) {
            Poll::Pending => self.poll_silence(cx).map(Err),
            read => {
                self.received += (buffer.filled().len() - before) as u64;
                read
            }
        }
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, data);
        self.wrote(polled, cx)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.wrote(polled, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// The number of looks after which a connection ends; `None` if it outlives them all.
    fn ends_after(looks: impl Iterator<Item = Moved>) -> Option<usize> {
        let mut silence = Silence::default();
        looks.take(100).position(|now| silence.look(now)).map(|at| at + 1)
    }

    #[test]
    fn law_27_a_slow_connection_lives_and_a_silent_one_ends() {
        let at = |received, acknowledged, queued| Moved { received, acknowledged, queued };
        assert_eq!(ends_after((1..).map(|_| at(0, 0, 0))), Some(LOOKS as usize));
        assert_eq!(ends_after((1..).map(|look| at(look / 5, 0, 0))), None, "a byte in five seconds");
        assert_eq!(ends_after((1..).map(|look| at(0, look, 1000 - look))), None, "a long queue drains");
        assert_eq!(ends_after((1..).map(|_| at(0, 5, 1000))), Some(LOOKS as usize), "a dead line");
        assert_eq!(ends_after((1..).map(|look| at(0, look, 0))), Some(LOOKS as usize), "the kernel of a stopped process answers");
    }

    #[tokio::test]
    async fn law_27_who_reads_from_a_silent_connection_or_writes_to_it_is_told() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = || async {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            (Watched::new(stream, Duration::from_millis(5)), listener.accept().await.unwrap())
        };
        let (mut reader, _peer) = connect().await;
        assert_eq!(reader.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        let (mut writer, _peer) = connect().await;
        let more_than_buffers_take = vec![0; 64 << 20];
        assert_eq!(writer.write_all(&more_than_buffers_take).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
