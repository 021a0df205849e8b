//! Imitations of three clouds, for tests: moto for Amazon, Azurite for Azure, and a fake of our own for Google. Also two real
//! servers that speak S3: MinIO and SeaweedFS.
//!
//! Each [`Cloud`] listens on a free port of loopback, has the empty bucket `shore`, and keeps no object beyond its end. It ends when it is
//! dropped, or with the process that started it. This crate links no SDK, and its callers need no runtime.

mod google;
mod process;

use google::Fake;
use process::Process;
use std::collections::HashMap;
use std::fmt::Display;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The server that runs an imitation. Dropping it ends all connections at once.
trait Server: Send + Sync {
    fn rot(&self, key: &str);
    fn set_stopped(&self, is_stopped: bool);
}

/// A running imitation of a cloud.
pub struct Cloud {
    /// `None` after [`Cloud::kill`].
    server: Option<Box<dyn Server>>,
    addresses: HashMap<String, SocketAddr>,
    /// The URL of a bucket, with `HOST` and `PATH` to be filled in.
    form: String,
    directory: TempDir,
}

impl Cloud {
    /// Starts moto. Panics on a machine without it.
    ///
    /// Its main server takes any keys. The server `strict` looks at them, and `https` has a certificate of the authority `own.pem`.
    /// `copying` and `copying_too` copy objects as Amazon documents it. There is a second bucket, `far`.
    pub fn amazon() -> Cloud {
        Cloud::script("python3", "serve_moto.py", &[], "s3+http://HOST/PATH").unwrap_or_else(|why| missing("moto", why))
    }

    /// Starts Azurite. Panics on a machine without it.
    pub fn azure() -> Cloud {
        Cloud::azurite(&[], "az+http://HOST/farshore/PATH")
    }

    /// Starts Azurite over HTTPS, with keys of an imitated Entra ID. It borrows the certificates that moto's script has made.
    pub fn azure_with_entra(amazon: &Cloud) -> Cloud {
        let form = format!("az+https://HOST/farshore/PATH?ca={}", amazon.file("own.pem").display());
        Cloud::azurite(&[&amazon.file("own-server.pem"), &amazon.file("own-server.key")], &form)
    }

    /// Starts MinIO. Panics on a machine without it. Of the files of keys it has `owner.keys` and `wrong.keys`, and it has no
    /// [`Cloud::rot`].
    pub fn minio() -> Cloud {
        Cloud::s3_server("minio", 1)
    }

    /// Starts SeaweedFS, as [`Cloud::minio`] does.
    pub fn seaweedfs() -> Cloud {
        Cloud::s3_server("weed", 8)
    }

    fn s3_server(program: &str, ports: usize) -> Cloud {
        // Neither server can choose its own ports and tell them.
        let free: Vec<TcpListener> =
            (0..ports).map(|_| TcpListener::bind("127.0.0.1:0").expect("tests can listen on loopback")).collect();
        let ports: Vec<String> =
            free.into_iter().map(|free| free.local_addr().expect("it is bound").port().to_string()).collect();
        let arguments: Vec<&Path> = std::iter::once(Path::new(program)).chain(ports.iter().map(Path::new)).collect();
        Cloud::script("bash", "serve_s3.sh", &arguments, "s3+http://HOST/PATH").unwrap_or_else(|why| {
            panic!("this test needs `{program}` ({why}): run `.ci/setup servers`, which installs it, and `. .ci/env`; `./verify --all servers` does both")
        })
    }

    /// Starts the fake of Google, on a thread of this process.
    pub fn google() -> Cloud {
        let directory = TempDir::new().expect("tests have a temporary directory");
        let (fake, address) = Fake::start(directory.path()).expect("tests can listen on loopback");
        let (addresses, form) = ([("main".to_owned(), address)].into(), "gs://PATH?endpoint=http://HOST".to_owned());
        Cloud { server: Some(Box::new(fake)), addresses, form, directory }
    }

    fn azurite(arguments: &[&Path], form: &str) -> Cloud {
        Cloud::script("node", "serve_azurite.js", arguments, form).unwrap_or_else(|why| missing("Azurite", why))
    }

    fn script(program: &str, script: &str, arguments: &[&Path], form: &str) -> Result<Cloud, String> {
        let directory = TempDir::new().expect("tests have a temporary directory");
        let (process, addresses) = Process::start(program, script, directory.path(), arguments)?;
        Ok(Cloud { server: Some(Box::new(process)), addresses, form: form.to_owned(), directory })
    }

    /// The URL of the bucket.
    pub fn url(&self) -> String {
        self.url_at(self.address(), "shore")
    }

    /// The URL of `BUCKET/PREFIX` at another address, such as a proxy's.
    pub fn url_at(&self, address: SocketAddr, path: &str) -> String {
        self.form.replacen("HOST", &address.to_string(), 1).replacen("PATH", path, 1)
    }

    pub fn address(&self) -> SocketAddr {
        self.address_of("main")
    }

    /// The address of one of the cloud's servers.
    pub fn address_of(&self, server: &str) -> SocketAddr {
        self.addresses[server]
    }

    /// The file of the keys that have all rights.
    pub fn keys_file(&self) -> PathBuf {
        self.file("owner.keys")
    }

    /// Another of the cloud's files: `wrong.keys`, `no_listing.keys`, `expired.keys` (only Azurite) or `sas.keys` (only Azurite).
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Changes the first byte of an object, and keeps its metadata.
    pub fn rot(&self, key: &str) {
        self.running().rot(key);
    }

    /// Makes the cloud silent: its connections stay open, and it answers nothing until [`Cloud::resume`].
    pub fn stop(&self) {
        self.running().set_stopped(true);
    }

    pub fn resume(&self) {
        self.running().set_stopped(false);
    }

    /// Ends the cloud and loses its objects. Its files of keys stay.
    pub fn kill(&mut self) {
        self.server = None;
    }

    fn running(&self) -> &dyn Server {
        self.server.as_deref().expect("a test does not use a cloud that it has killed")
    }
}

/// Fails a test that cannot run without a tool.
#[track_caller]
pub fn missing(tool: &str, cause: impl Display) -> ! {
    panic!("this test needs {tool} ({cause}): run `.ci/setup`, which installs it, and `. .ci/env`; `./verify` does both")
}
