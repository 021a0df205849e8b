//! A verb that serves until it is ended, such as `gateway`, `cache` or `csi`.

use crate::{World, process};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// Its process is killed when this is dropped.
#[derive(Debug)]
pub struct Daemon {
    child: Child,
    /// What follows the expected words in the line by which it has said that it is ready.
    pub said: String,
}

impl Daemon {
    /// Returns when the process has printed its first line, which must have these words. Its log is one of [`World::client_logs`].
    pub fn start(world: &World, command: &mut Command, name: &str, words: &str) -> Daemon {
        let log = world.scratch("logs").join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(log).expect("the world has room");
        let child = command.stdout(Stdio::piped()).stderr(log).spawn().expect("the program is built");
        let (mut daemon, mut line) = (Daemon { child, said: String::new() }, String::new());
        BufReader::new(daemon.child.stdout.take().expect("it is piped")).read_line(&mut line).expect("it prints text");
        let Some((_, rest)) = line.split_once(words) else { panic!("{name} has not started: {line}{}", world.client_logs()) };
        daemon.said = rest.trim().to_owned();
        daemon
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: libc::c_int) {
        process::signal(self.id(), signal);
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
