//! Injects faults that otherwise only the kernel could cause: a flush that fails once, a dead disk, a wrong clock, and two nodes
//! that cannot reach each other while all others reach both. A library intercepts libc calls in the world's processes. It is written
//! in C, and the machine's C compiler builds it.

use crate::World;
use farshore_wire::parts::Part;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The library, and the directory through which tests request faults.
#[derive(Debug)]
pub(crate) struct Faults {
    library: PathBuf,
    directory: PathBuf,
}

impl Faults {
    /// Builds the library in a directory of its own in `root`.
    pub fn build(root: &Path) -> Faults {
        let (library, directory) = build(root, "faults");
        Faults { library, directory }
    }

    /// Preloads the library in the process that `command` starts, and in its children.
    pub fn preload(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("FAULTS", &self.directory);
    }

    /// Makes the next flush of this process's log fail.
    pub fn fail_flush(&self, pid: u32) {
        self.ask(&format!("flush-{pid}"));
    }

    /// Whether the requested flush failure has happened.
    pub fn flush_has_failed(&self, pid: u32) -> bool {
        !self.directory.join(format!("flush-{pid}")).exists()
    }

    /// Stops a part of this process, or lets it go on. The program looks for these requests itself, except for that of its disk.
    pub fn stop(&self, pid: u32, part: Part, is_stopped: bool) {
        let name = format!("stop-{pid}-{}", part.label());
        if is_stopped {
            self.ask(&name);
        } else {
            std::fs::remove_file(self.directory.join(name)).expect("the part was stopped");
        }
    }

    /// Blocks connections between this process and the listener on `port`.
    pub fn cut(&self, pid: u32, port: u16) {
        self.ask(&format!("cut-{pid}-{port}"));
    }

    /// Removes all cuts.
    pub fn mend_cuts(&self) {
        let entries = std::fs::read_dir(&self.directory).expect("the directory of faults is there");
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("cut-")) {
                std::fs::remove_file(path).expect("the temporary directory can be written");
            }
        }
    }

    fn ask(&self, name: &str) {
        self.ask_with(name, b"");
    }

    fn ask_with(&self, name: &str, text: &[u8]) {
        std::fs::write(self.directory.join(name), text).expect("the temporary directory can be written");
    }
}

impl World {
    /// Puts the wall clock of one process ahead or back. 0 makes it right again.
    pub fn shift_clock(&self, pid: u32, seconds: i64) {
        self.faults().ask_with(&format!("clock-{pid}"), seconds.to_string().as_bytes());
    }

    /// From now on, a process gets EIO for the files below a directory.
    pub fn kill_disk(&self, pid: u32, directory: &Path) {
        self.faults().ask_with(&format!("dead-{pid}"), directory.join("").as_os_str().as_encoded_bytes());
    }
}

/// Builds a library from `shim/NAME.c` in the directory `root/NAME`. Returns the library and the directory.
pub(crate) fn build(root: &Path, name: &str) -> (PathBuf, PathBuf) {
    let directory = root.join(name);
    std::fs::create_dir(&directory).expect("the temporary directory can be written");
    let library = directory.join(format!("{name}.so"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("shim/{name}.c"));
    let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
    let mut command = Command::new(&compiler);
    command.args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o"]).arg(&library).arg(source).args(["-ldl", "-lpthread"]);
    let status = command.status().unwrap_or_else(|error| panic!("{} cannot be started: {error}", compiler.display()));
    assert!(status.success(), "the library {name} was not made");
    (library, directory)
}
