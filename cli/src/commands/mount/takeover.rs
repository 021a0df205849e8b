//! `--takeover`: finds the process that serves the directory, and connects the client library to it.

use super::point::lives;
use crate::error::CliError;
use crate::mounting::socket::{self, Description};
use farshore_client::Volume;
use farshore_client::fuse::{MountFlags, MountOptions, MountSettings, Mounted, take_over};
use farshore_client::internal::fuse::{self, MountLine};
use farshore_control::Deployment;
use farshore_types::name::quoted;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// A mount whose process can pass it on.
pub(super) struct Running {
    mount: MountLine,
    description: Description,
}

fn not_taken_over(mount: &MountLine, why: &str) -> String {
    format!("the mount on {} is not taken over: {why}", quoted(mount.point.as_os_str().as_bytes()))
}

impl Running {
    /// `None` if nothing is mounted on the directory, or the process of its mount has died.
    pub async fn on(world: &Deployment, dir: &Path) -> Result<Option<Running>, CliError> {
        let Some(mount) = fuse::mount_on(dir).filter(|mount| lives(world, &mount.point)) else { return Ok(None) };
        let why = match socket::describe(&mount).await {
            Ok(description) if description.allows_takeover => return Ok(Some(Running { mount, description })),
            Ok(_) => "its program is of a release without takeovers".to_owned(),
            Err(why) => why,
        };
        Err(CliError::failed(not_taken_over(&mount, &why), "unmount it with `farshore umount`, and mount again"))
    }

    /// Its long options.
    pub fn options(&self) -> &[String] {
        &self.description.options
    }

    pub async fn take_over(
        &self,
        volume: Arc<Volume>,
        options: MountOptions,
        flags: MountFlags,
        settings: MountSettings,
    ) -> Result<Mounted, String> {
        let stream = socket::begin_takeover(&self.mount).await.map_err(|why| not_taken_over(&self.mount, &why))?;
        let taken = take_over(volume, &self.mount.point, options, flags, settings, stream).await;
        taken.map_err(|error| not_taken_over(&self.mount, &error.to_string()))
    }
}
