//! Carries out actions by running a program, for callers of [`crate::serve`], whose configuration names one.

use super::USER;
use super::jobs::{EXIT_BROKEN, Output};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncRead, AsyncReadExt};

pub(crate) struct Program {
    pub path: PathBuf,
    /// They are appended to every command, and name the deployment.
    pub arguments: Vec<OsString>,
}

impl Program {
    /// Returns the exit code.
    pub(super) async fn run(&self, words: Vec<String>, output: Output) -> i32 {
        let ended = self.wait_for(words, &output).await;
        let ended = ended.inspect_err(|error| output.append(format!("cannot run it: {error}\n").as_bytes()));
        ended.ok().and_then(|status| status.code()).unwrap_or(EXIT_BROKEN)
    }

    async fn wait_for(&self, words: Vec<String>, output: &Output) -> std::io::Result<ExitStatus> {
        let mut command = tokio::process::Command::new(&self.path);
        command.args(words).args(&self.arguments).env("USER", USER).kill_on_drop(true);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        tokio::join!(collect(child.stdout.take(), output), collect(child.stderr.take(), output));
        child.wait().await
    }
}

async fn collect(pipe: Option<impl AsyncRead + Unpin>, output: &Output) {
    let (Some(mut pipe), mut bytes) = (pipe, [0; 4096]) else { return };
    while let Ok(length @ 1..) = pipe.read(&mut bytes).await {
        output.append(&bytes[..length]);
    }
}
