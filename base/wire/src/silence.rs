//! TCP connections that end when they are silent, and not because they are slow.
//!
//! HTTP/2 pings an idle peer, and allows a fixed time for the reply. On a slow link both wait behind the connection's other data. So this
//! module samples the TCP connection at regular intervals: the connection lives while bytes arrive, or while the peer acknowledges queued
//! bytes. HTTP/2's pings ensure that a healthy peer always has something to answer.

use std::io;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Consecutive silent samples that close a connection.
const SILENT_SAMPLES_MAX: u32 = 8;

/// A connection's byte counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Moved {
    received: u64,
    acknowledged: u64,
    /// Bytes that the other end has not acknowledged yet.
    queued: u64,
}

/// Counts consecutive silent samples. Pure.
#[derive(Debug, Default)]
struct Silence {
    last: Moved,
    silent_samples: u32,
}

impl Silence {
    /// Records a sample, and returns whether the connection must close.
    fn sample(&mut self, now: Moved) -> bool {
        // Acknowledgements count only if bytes were queued at the last sample, because a kernel also acknowledges for a stopped process.
        let drains = self.last.queued > 0 && now.acknowledged > self.last.acknowledged;
        self.silent_samples = if now.received > self.last.received || drains { 0 } else { self.silent_samples + 1 };
        self.last = now;
        self.silent_samples >= SILENT_SAMPLES_MAX
    }
}

/// A connection that checks for silence while a read or write is pending.
#[derive(Debug)]
pub(crate) struct Watched {
    stream: TcpStream,
    ticker: Interval,
    silence: Silence,
    received: u64,
    written: u64,
}

impl Watched {
    /// Samples the stream at this interval. [`SILENT_SAMPLES_MAX`] silent samples in a row close it.
    pub fn new(stream: TcpStream, every: Duration) -> Watched {
        let mut ticker = interval_at(Instant::now() + every, every);
        // Missed ticks must not fire in a burst after this machine pauses, or the peer would time out early.
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Watched { stream, ticker, silence: Silence::default(), received: 0, written: 0 }
    }

    /// Fails once the connection has been silent for too long.
    fn poll_silence(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while self.ticker.poll_tick(cx).is_ready() {
            let queued = unacknowledged(&self.stream);
            let acknowledged = self.written.saturating_sub(queued);
            if self.silence.sample(Moved { received: self.received, acknowledged, queued }) {
                let text = format!("nothing moved for {:?}", self.ticker.period() * SILENT_SAMPLES_MAX);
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

    /// The number of samples after which a connection ends; `None` if it outlives them all.
    fn ends_after(samples: impl Iterator<Item = Moved>) -> Option<usize> {
        let mut silence = Silence::default();
        samples.take(100).position(|now| silence.sample(now)).map(|at| at + 1)
    }

    #[test]
    fn law_27_a_slow_connection_lives_and_a_silent_one_ends() {
        let at = |received, acknowledged, queued| Moved { received, acknowledged, queued };
        assert_eq!(ends_after((1..).map(|_| at(0, 0, 0))), Some(SILENT_SAMPLES_MAX as usize));
        assert_eq!(ends_after((1..).map(|step| at(step / 5, 0, 0))), None, "a byte in five seconds");
        assert_eq!(ends_after((1..).map(|step| at(0, step, 1000 - step))), None, "a long queue drains");
        assert_eq!(ends_after((1..).map(|_| at(0, 5, 1000))), Some(SILENT_SAMPLES_MAX as usize), "a dead line");
        assert_eq!(
            ends_after((1..).map(|step| at(0, step, 0))),
            Some(SILENT_SAMPLES_MAX as usize),
            "the kernel of a stopped process answers"
        );
    }

    #[tokio::test]
    async fn law_27_reads_and_writes_on_a_silent_connection_time_out() {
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
