//! The operations that a load performs on a file system. All calls block.

use crate::error::CliError;

/// A file system to measure. Clones refer to the same file system; each thread has one.
pub trait FileSystem: Clone + Send + Sync + 'static {
    /// Refers to a directory.
    type Dir: Clone + Send + Sync;

    /// The directory in which the load may make one of its own.
    fn top(&self) -> Self::Dir;

    fn make_dir(&self, parent: &Self::Dir, name: &str) -> Result<Self::Dir, CliError>;

    fn remove_dir(&self, parent: &Self::Dir, name: &str) -> Result<(), CliError>;

    /// Whether the name exists.
    fn exists(&self, parent: &Self::Dir, name: &str) -> Result<bool, CliError>;

    /// Reads the attributes of a name.
    fn stat(&self, parent: &Self::Dir, name: &str) -> Result<(), CliError>;

    /// Creates a file, writes `buf` to it `count` times, and closes it. Calls `wrote` after each write.
    fn create(
        &self,
        parent: &Self::Dir,
        name: &str,
        buf: &[u8],
        count: u64,
        wrote: &dyn Fn() -> Result<(), CliError>,
    ) -> Result<(), CliError>;

    /// Opens a file, reads it to its end in reads of at most `io_size` bytes, and closes it. Calls `read` after each read. Returns the
    /// file's length.
    fn read(
        &self,
        parent: &Self::Dir,
        name: &str,
        io_size: usize,
        read: &dyn Fn() -> Result<(), CliError>,
    ) -> Result<u64, CliError>;

    fn remove_file(&self, parent: &Self::Dir, name: &str) -> Result<(), CliError>;

    /// Removes a directory with all that is below it.
    fn remove_tree(&self, parent: &Self::Dir, name: &str) -> Result<(), CliError>;

    /// Drops caches if that is possible. Returns whether it was.
    fn drop_caches(&self) -> bool;
}
