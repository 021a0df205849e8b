//! The new process's part of a takeover. All that can fail comes before it says that it is ready.

use super::channel::{Channel, Step, within};
use super::give::STATE_WITHIN;
use super::readers::{self, StandIn};
use super::state::State;
use super::terms::Terms;
use super::{FORMAT, STEP_WITHIN, TakeoverError};
use crate::Volume;
use crate::fuse::adapter::Adapter;
use crate::fuse::connection::Connection;
use crate::fuse::mount::{self, Setup};
use crate::fuse::shared::Shared;
use crate::fuse::{MountError, MountFlags, MountOptions, MountSettings, Mounted};
use farshore_macros::boxed;
use farshore_types::Ino;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::time::timeout;

/// As [`mount_configured`](crate::fuse::mount_configured), but goes on with the mount that is on `dir`. Its process calls
/// [`Mounted::give_to`] on the other end of `stream`, and must run as the same user.
///
/// `volume` must have nothing open. It gives up its own session for that of the mount, so after an error it can only be shut down.
/// The caller must not drop the future: once the old process has let go, only this one can serve the mount.
#[boxed]
pub async fn take_over(
    volume: Arc<Volume>,
    dir: &Path,
    options: MountOptions,
    flags: MountFlags,
    settings: MountSettings,
    stream: UnixStream,
) -> Result<Mounted, TakeoverError> {
    let point = dir.canonicalize().map_err(|source| MountError::Directory { dir: dir.to_owned(), source })?;
    // The session knows its rights once it has connected.
    volume.getattr(Ino::ROOT).await.map_err(io::Error::other)?;
    let mut channel = Channel::new(stream)?;
    let old = receive_terms(&mut channel).await?;
    let settings = MountSettings { shows_ids: !old.shows_numbers, ..settings };
    let (shared, setup) =
        (Shared::new(volume.clone(), Handle::current(), settings, options.allow_other), Setup::of(&options, flags));
    shared.takeover.is_pending.send_replace(true);
    let (kernel, session, protocol) = StandIn::start(Adapter { shared: shared.clone() }, old.protocol, setup.config())?;
    if let Some(difference) = old.difference(&Terms::of(&shared, Connection::of(&point).number, setup, protocol)) {
        return Err(TakeoverError::Differs(difference));
    }
    let parked = shared.takeover.readers.close();
    let mounted = mount::serve(shared.clone(), session, point, setup)?;

    channel.send(&Step::Pause).await?;
    let state = within(STATE_WITHIN, channel.receive::<Result<State, String>>()).await?.map_err(TakeoverError::Refused)?;
    let device = channel.receive_descriptor().await?;
    let (adoption, waiters) = within(STEP_WITHIN, shared.restore(state)).await?;
    let replay = tokio::task::spawn_blocking(move || kernel.replay(&waiters, setup.threads).map(|()| kernel));
    let _kernel = replay.await.map_err(io::Error::other)??;
    let all_parked = timeout(STEP_WITHIN, shared.takeover.readers.all_parked(setup.threads));
    all_parked.await.map_err(|_| io::Error::other("the threads that read requests have not started"))?;
    channel.send(&Step::Ready).await?;
    // This has no deadline, because the old process may let go at any time from now on.
    channel.expect(Step::Done).await?;

    readers::replace(mounted.descriptor, device.as_fd()).expect("both descriptors are open");
    // The old process closes the socket when it has disconnected from the cluster. Until then the two would displace each other there.
    let _ = timeout(STEP_WITHIN, channel.closed()).await;
    adoption.complete();
    shared.invalidations.doubt_names();
    shared.takeover.is_pending.send_replace(false);
    drop(parked);
    Ok(mounted)
}

async fn receive_terms(channel: &mut Channel) -> Result<Terms, TakeoverError> {
    match within(STEP_WITHIN, channel.receive::<u32>()).await? {
        FORMAT => within(STEP_WITHIN, channel.receive::<Result<Terms, String>>()).await?.map_err(TakeoverError::Refused),
        other => Err(TakeoverError::Format(other)),
    }
}
