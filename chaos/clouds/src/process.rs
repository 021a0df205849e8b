//! Runs an imitation that others wrote, through a script beside this file.
//!
//! A script writes files of keys into the directory that it is given, and prints the addresses of its servers as one line of JSON. Each
//! line of its standard input names an object that it damages, which it confirms with an empty line. It ends when its standard input does.

use crate::Server;
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};

pub(crate) struct Process {
    child: Child,
    pipes: Mutex<(ChildStdin, BufReader<ChildStdout>)>,
}

impl Process {
    pub fn start(
        program: &str,
        script: &str,
        directory: &Path,
        arguments: &[&Path],
    ) -> Result<(Process, HashMap<String, SocketAddr>), String> {
        let mut command = Command::new(program);
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(script)).arg(directory).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("{program} cannot be started: {error}"))?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
        let (mut output, mut line) = (BufReader::new(output), String::new());
        let addresses = output.read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
        let process = Process { child, pipes: Mutex::new((input, output)) };
        Ok((process, addresses.ok_or("it does not start")?))
    }
}

impl Server for Process {
    fn rot(&self, key: &str) {
        let (input, output) = &mut *self.pipes.lock().unwrap_or_else(PoisonError::into_inner);
        let confirmed = writeln!(input, "{key}").and_then(|()| output.read_line(&mut String::new()));
        assert!(matches!(confirmed, Ok(1)), "the script did not damage {key}: {confirmed:?}");
    }

    fn set_stopped(&self, is_stopped: bool) {
        // SAFETY: the call takes no pointers. Nobody has waited for the child, so the id is still its own.
        unsafe { libc::kill(self.child.id() as libc::pid_t, if is_stopped { libc::SIGSTOP } else { libc::SIGCONT }) };
        if is_stopped {
            // The signal reaches one thread, and the others serve until that one runs. The parent is told when all have stopped.
            let (mut info, until) = (MaybeUninit::uninit(), libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT);
            // SAFETY: the call only writes to `info`, which has room for it. With WNOWAIT it reaps nobody.
            unsafe { libc::waitid(libc::P_PID, self.child.id(), info.as_mut_ptr(), until) };
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A script that has ended by itself needs nothing more.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
