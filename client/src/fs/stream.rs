//! An open file with a position, for tokio's traits.

use super::calls::Running;
use super::{Cause, File, Metadata, Result};
use crate::volume::READ_MAX;
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::ErrorKind;
use futures::future::BoxFuture;
use std::fmt;
use std::io::{self, SeekFrom};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

/// Most bytes that one write takes. A stream keeps at most this much outside the client's write buffer.
const WRITE_MAX: usize = 1 << 20;

/// A [`File`] with a position. It implements [`AsyncRead`], [`AsyncWrite`] and [`AsyncSeek`], and needs no `BufReader` or `BufWriter`.
///
/// As with `tokio::fs::File`, a write may return its error at the next call. `flush` only waits until the client's write buffer has the
/// data, so that frequent flushes do not cut the file into small blocks. `shutdown` and [`close`](Self::close) make the data durable.
///
/// In a file that is open for appending, writes go to the end and leave the position where it is.
pub struct FileStream {
    file: File,
    position: u64,
    state: State,
}

enum State {
    Idle,
    Reading(BoxFuture<'static, Result<Bytes>>),
    Writing(Running<()>),
    Syncing(Running<()>),
    /// Waits for the file's size, to seek to this distance from it.
    Seeking(Running<Metadata>, i64),
}

impl fmt::Debug for FileStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStream").field("path", &self.file.path()).field("position", &self.position).finish()
    }
}

impl FileStream {
    pub(super) fn new(file: File) -> FileStream {
        FileStream { file, position: 0, state: State::Idle }
    }

    /// The file. It shows all writes of this stream once the stream is flushed.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Finishes the last write, and [closes](File::close) the file.
    #[boxed]
    pub async fn close(mut self) -> Result<()> {
        let written = std::future::poll_fn(|context| self.poll_idle(context)).await;
        written.and(self.file.close().await)
    }

    /// Finishes what is under way. A read is abandoned, since it has not moved the position yet.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        let done = match &mut self.state {
            State::Idle | State::Reading(_) => Ok(()),
            State::Writing(running) | State::Syncing(running) => ready!(Pin::new(running).poll(context)),
            State::Seeking(running, distance) => {
                let distance = *distance;
                ready!(Pin::new(running).poll(context)).and_then(|metadata| self.move_to(metadata.size, distance))
            }
        };
        self.state = State::Idle;
        Poll::Ready(done)
    }

    fn move_to(&mut self, base: u64, distance: i64) -> Result<()> {
        let outside =
            || self.file.call("seek").failed(Cause::refused(ErrorKind::InvalidArgument, "the position is out of range"));
        self.position = base.checked_add_signed(distance).ok_or_else(outside)?;
        Ok(())
    }
}

impl AsyncRead for FileStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while buffer.remaining() > 0 {
            if let State::Reading(read) = &mut this.state {
                let data = ready!(read.as_mut().poll(context));
                this.state = State::Idle;
                let data = data?;
                // The read may have begun for a larger buffer, whose caller has given up.
                let length = data.len().min(buffer.remaining());
                buffer.put_slice(&data[..length]);
                this.position += length as u64;
                break;
            }
            ready!(this.poll_idle(context))?;
            let (file, offset, length) = (this.file.clone(), this.position, buffer.remaining().min(READ_MAX as usize) as u32);
            this.state = State::Reading(Box::pin(async move { file.read_at(offset, length).await }));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for FileStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_idle(context))?;
        let data = &data[..data.len().min(WRITE_MAX)];
        this.state = this.file.start_write(this.position, data)?.map_or(State::Idle, State::Writing);
        if !this.file.handle().flags().append {
            this.position = this.position.saturating_add(data.len() as u64);
        }
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_idle(context).map_err(io::Error::from)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !matches!(this.state, State::Syncing(_)) {
            ready!(this.poll_idle(context))?;
            this.state = State::Syncing(this.file.start_sync());
        }
        this.poll_idle(context).map_err(io::Error::from)
    }
}

impl AsyncSeek for FileStream {
    fn start_seek(self: Pin<&mut Self>, target: SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        if !matches!(this.state, State::Idle | State::Reading(_)) {
            return Err(io::Error::other("another operation is under way; call `poll_complete` before `start_seek`"));
        }
        this.state = State::Idle;
        match target {
            SeekFrom::Start(position) => this.position = position,
            SeekFrom::Current(distance) => this.move_to(this.position, distance)?,
            SeekFrom::End(distance) => this.state = State::Seeking(this.file.start_metadata(), distance),
        }
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let this = self.get_mut();
        ready!(this.poll_idle(context))?;
        Poll::Ready(Ok(this.position))
    }
}
