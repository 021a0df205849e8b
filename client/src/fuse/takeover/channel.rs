//! The socket between the two processes of a takeover. A message is JSON after its length, and a descriptor travels with one byte.
//! Nothing is read ahead, because a plain read of that byte would discard the descriptor.

use super::{STEP_WITHIN, TakeoverError};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

/// Longest message in bytes. A mount whose state is longer refuses the takeover.
const MESSAGE_BYTES_MAX: u32 = 1 << 30;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(1));

/// The messages that carry no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Pause,
    Ready,
    Done,
}

pub(super) struct Channel(UnixStream);

/// Fails if the other process does not do its part in time.
pub(super) async fn within<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = || io::Error::new(io::ErrorKind::TimedOut, format!("the other process was silent for {} s", limit.as_secs()));
    tokio::time::timeout(limit, step).await.unwrap_or_else(|_| Err(late()))
}

impl Channel {
    /// Refuses a process of another user, since the kernel knows the mount's owner.
    pub fn new(stream: UnixStream) -> Result<Channel, TakeoverError> {
        let user = stream.peer_cred()?.uid();
        if user == crate::user::process_owner().0 { Ok(Channel(stream)) } else { Err(TakeoverError::OtherUser(user)) }
    }

    pub async fn send(&mut self, message: &(impl Serialize + Sync)) -> io::Result<()> {
        let json = serde_json::to_vec(message)?;
        let length = u32::try_from(json.len()).ok().filter(|length| *length <= MESSAGE_BYTES_MAX).ok_or_else(too_long)?;
        within(STEP_WITHIN, self.0.write_all(&[&length.to_be_bytes()[..], &json].concat())).await
    }

    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let ended = |error: io::Error| io::Error::new(error.kind(), "the other process has ended, or has given up");
        let length = self.0.read_u32().await.map_err(ended)?;
        if length > MESSAGE_BYTES_MAX {
            return Err(too_long());
        }
        let mut json = vec![0; length as usize];
        self.0.read_exact(&mut json).await.map_err(ended)?;
        Ok(serde_json::from_slice(&json)?)
    }

    pub async fn expect(&mut self, step: Step) -> io::Result<()> {
        match self.receive::<Step>().await? {
            received if received == step => Ok(()),
            received => Err(io::Error::other(format!("the other process sent {received:?} instead of {step:?}"))),
        }
    }

    /// Resolves when the other process has closed the socket.
    pub async fn closed(&mut self) {
        while self.0.read_u8().await.is_ok() {}
    }

    pub async fn send_descriptor(&self, descriptor: RawFd) -> io::Result<()> {
        // SAFETY: the session keeps its descriptor open until it has been passed on.
        let descriptors = [unsafe { BorrowedFd::borrow_raw(descriptor) }];
        let send = || {
            let mut room = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = SendAncillaryBuffer::new(&mut room);
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
            Ok(sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL).map(drop)?)
        };
        within(STEP_WITHIN, self.0.async_io(Interest::WRITABLE, send)).await
    }

    pub async fn receive_descriptor(&self) -> io::Result<OwnedFd> {
        let receive = || {
            let mut room = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = RecvAncillaryBuffer::new(&mut room);
            recvmsg(&self.0, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let received =
                control.drain().find_map(|it| if let RecvAncillaryMessage::ScmRights(mut all) = it { all.next() } else { None });
            received.ok_or_else(|| io::Error::other("the descriptor of the mount has not arrived"))
        };
        within(STEP_WITHIN, self.0.async_io(Interest::READABLE, receive)).await
    }
}

fn too_long() -> io::Error {
    io::Error::other(format!("the mount's state has more than {MESSAGE_BYTES_MAX} bytes; close files or directories"))
}
