//! The standard input and output, and devices, as the ends of a copy.

use super::Failure;
use crate::error::{CliError, io_error, io_failed};
use bytes::Bytes;
use farshore_treesync::{Error, ErrorKind, Segments};
use futures::{StreamExt, stream};
use std::io;
use std::path::Path;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Bytes of one read of the standard input.
const READ_BYTES: u64 = 4 << 20;
/// What is written in place of a hole.
const ZEROS: &[u8] = &[0; 64 << 10];

/// Opens stdin or stdout for the runtime, which reads and writes it on threads that may block.
fn standard(stream: impl std::os::fd::AsFd) -> Result<File, CliError> {
    let owned = stream.as_fd().try_clone_to_owned();
    let owned = owned.map_err(|error| CliError::failed(format!("cannot use stdin or stdout: {error}"), "is it closed?"))?;
    Ok(File::from_std(owned.into()))
}

pub fn stdin() -> Result<Segments, CliError> {
    let next = |(mut file, at): (File, u64)| async move {
        let mut data = Vec::new();
        let read = (&mut file).take(READ_BYTES).read_to_end(&mut data).await;
        let length = read.map_err(|error| Error::new(ErrorKind::General, format!("cannot read stdin: {error}")))? as u64;
        Ok((length > 0).then(|| ((at, Bytes::from(data)), (file, at + length))))
    };
    Ok(stream::try_unfold((standard(io::stdin())?, 0), next).boxed())
}

/// Stdout, or a file that is written in place, such as a device.
pub struct OutputFile(File);

impl OutputFile {
    /// Opens a device, FIFO or the like, which waits for the other side of a FIFO.
    pub async fn open(path: &Path) -> Result<OutputFile, CliError> {
        File::options().write(true).open(path).await.map(OutputFile).map_err(|error| io_error("write", path, &error))
    }

    pub fn stdout() -> Result<OutputFile, CliError> {
        Ok(OutputFile(standard(io::stdout())?))
    }

    /// Writes so many zeros, and then the data.
    pub async fn write(&mut self, zeros: u64, data: &[u8]) -> Result<(), Failure> {
        for done in (0..zeros).step_by(ZEROS.len()) {
            self.0.write_all(&ZEROS[..(zeros - done).min(ZEROS.len() as u64) as usize]).await.map_err(unwritten)?;
        }
        self.0.write_all(data).await.map_err(unwritten)
    }

    /// Waits until everything is written.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush().await.map_err(unwritten)
    }
}

/// The reader of a pipe may exit early, as `head` does. The command then ends by SIGPIPE, like other Unix tools.
fn unwritten(error: io::Error) -> Failure {
    let error = match error.kind() {
        io::ErrorKind::BrokenPipe => CliError::ended_by(libc::SIGPIPE, "", ""),
        _ => io_failed("write the output", &error),
    };
    Failure { error, general: true }
}
