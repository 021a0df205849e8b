//! Network namespaces. Each has a loopback interface of its own, so the processes of two regions reach each other only through
//! sockets that the harness makes.
//!
//! A socket belongs to the namespace of the thread that makes it, and stays there. So each [`Namespace`] has a thread inside,
//! whose runtime makes the sockets. The kernel removes a namespace when its last process, socket and file are gone.

use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A network namespace, and a thread inside that runs tasks. Dropping it ends the tasks.
pub struct Namespace {
    /// Refers to the namespace; `None` for the harness's own.
    file: Option<Arc<File>>,
    runtime: Handle,
    /// The thread ends when this is dropped.
    _alive: oneshot::Sender<()>,
}

impl Namespace {
    /// Makes a namespace. Panics without the right to do so.
    pub fn create() -> Namespace {
        let made = Namespace::start(|| create().map(Some));
        made.unwrap_or_else(|error| panic!("no network namespace can be made ({error}): a world with a line needs root"))
    }

    /// The same with all addresses of 10.0.0.0/8, so that the harness can stand for other hosts there.
    pub fn of_host() -> Namespace {
        let namespace = Namespace::create();
        namespace.run(add_private_network).expect("a new namespace has no such address");
        namespace
    }

    /// A path by which other processes can enter it.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_ref().expect("it is not the harness's own").as_raw_fd())
    }

    /// The namespace of the harness itself.
    pub fn own() -> Namespace {
        Namespace::start(|| Ok(None)).expect("a thread can be started")
    }

    fn start(enter: impl FnOnce() -> io::Result<Option<File>> + Send + 'static) -> io::Result<Namespace> {
        let (alive, ended) = oneshot::channel::<()>();
        let (ready, started) = sync_channel(1);
        std::thread::spawn(move || {
            let inside = enter().and_then(|file| Ok((file, Builder::new_current_thread().enable_all().build()?)));
            match inside {
                Ok((file, runtime)) => {
                    let _ = ready.send(Ok((file, runtime.handle().clone())));
                    let _ = runtime.block_on(ended);
                }
                Err(error) => {
                    let _ = ready.send(Err(error));
                }
            }
        });
        let (file, runtime) = started.recv().expect("the thread reports before it ends")?;
        Ok(Namespace { file: file.map(Arc::new), runtime, _alive: alive })
    }

    /// Runs tasks inside.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Makes `command` start its process inside.
    pub fn enter(&self, command: &mut Command) {
        if let Some(file) = self.file.clone() {
            // SAFETY: the closure makes one system call, and allocates nothing.
            unsafe { command.pre_exec(move || enter(&file)) };
        }
    }

    /// Runs `work` on a new thread inside, and returns its result.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            if let Some(file) = &self.file {
                enter(file).expect("the namespace exists as long as its file is open");
            }
            work()
        };
        let ended = std::thread::scope(|scope| scope.spawn(inside).join());
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Listens on an address inside. The listener is ready for a runtime.
    pub fn listen(&self, address: SocketAddr) -> TcpListener {
        let listener =
            self.run(|| TcpListener::bind(address)).unwrap_or_else(|error| panic!("cannot listen on {address}: {error}"));
        listener.set_nonblocking(true).expect("a socket can be made non-blocking");
        listener
    }
}

/// Moves the calling thread into a new namespace, and returns the file that refers to it.
fn create() -> io::Result<File> {
    // SAFETY: unshare accesses no memory, and this flag concerns only the calling thread.
    checked(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
    raise_loopback()?;
    File::open("/proc/thread-self/ns/net")
}

/// Moves the calling thread into a namespace.
fn enter(file: &File) -> io::Result<()> {
    // SAFETY: setns accesses no memory, and a network namespace is entered by the calling thread alone.
    checked(unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) })
}

fn request_for(interface: &str) -> libc::ifreq {
    // SAFETY: the structure is plain data, for which zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = from as libc::c_char;
    }
    request
}

/// Gives the loopback interface the address 10.0.0.1. The kernel takes all of its network for local then.
fn add_private_network() -> io::Result<()> {
    let (socket, mut request) = (UdpSocket::bind("0.0.0.0:0")?, request_for("lo:1"));
    // The port comes before the address.
    let sa_data = [0, 0, 10, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    request.ifr_ifru.ifru_addr = libc::sockaddr { sa_family: libc::AF_INET as libc::sa_family_t, sa_data };
    // SAFETY: the call reads this structure, which lives until it returns.
    checked(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFADDR, &request) })
}

/// Starts the loopback interface, which is down in a new namespace. The kernel then gives it its addresses.
fn raise_loopback() -> io::Result<()> {
    let (socket, mut request) = (UdpSocket::bind("0.0.0.0:0")?, request_for("lo"));
    // SAFETY: both calls take this structure, which lives until they return. The first one fills in the flags.
    unsafe {
        checked(libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFFLAGS, &mut request))?;
        request.ifr_ifru.ifru_flags |= libc::IFF_UP as libc::c_short;
        checked(libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &request))
    }
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    fn processes_and_threads_inside_have_a_loopback_of_their_own() {
        let (one, other) = (Namespace::create(), Namespace::create());
        let address = one.run(|| TcpListener::bind("127.0.0.1:0")).unwrap().local_addr().unwrap();
        let listener = one.listen(address);
        assert!(one.run(|| TcpStream::connect(address)).is_ok());
        assert!(other.run(|| TcpStream::connect(address)).is_err());
        assert_eq!(other.listen(address).local_addr().unwrap(), listener.local_addr().unwrap(), "the port is free there");
        let listeners = |namespace: &Namespace| {
            let mut command = Command::new("cat");
            namespace.enter(command.arg("/proc/net/tcp"));
            String::from_utf8(command.output().unwrap().stdout).unwrap()
        };
        let port = format!(":{:04X} ", address.port());
        assert!(listeners(&one).contains(&port));
        assert!(!listeners(&Namespace::create()).contains(&port));
    }
}
