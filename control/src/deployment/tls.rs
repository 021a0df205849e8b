//! The certificates of a deployment (decision 0091). Unless the topology names others, they lie in its directory:
//!
//! ```text
//! tls/ca.pem, ca.key        the authority; only machines that make certificates and tokens have its key
//! tls/node.pem, node.key    what the nodes of this machine show
//! tls/operator.token        what commands show
//! ```

use super::Directory;
use crate::error::{Error, io_error};
use farshore_disk::write_durably;
use farshore_types::topology::Topology;
use farshore_wire::authority::{Authority, LIFETIME_MAX};
use farshore_wire::tls::{Holder, Identity, IdentityError, Material};
use farshore_wire::token::TokenFile;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const AUTHORITY: &str = "ca.pem";
pub(crate) const AUTHORITY_KEY: &str = "ca.key";
pub use crate::error::OPERATOR;

/// Makes the CA and an operator's token file, unless they are there. Returns whether it has made the CA.
pub fn ensure_authority(dir: &Directory, deployment: &str) -> Result<bool, Error> {
    let tls = dir.tls();
    let is_new = !tls.join(AUTHORITY).exists();
    if is_new {
        let authority = Authority::create(deployment).map_err(unmade)?;
        // The certificate comes last, so that an interrupted command begins anew.
        write(&tls.join(AUTHORITY_KEY), &authority.key)?;
        write(&tls.join(AUTHORITY), &authority.certificate)?;
    }
    if !tls.join(OPERATOR).exists() {
        write(&tls.join(OPERATOR), &TokenFile::of(issue(dir, deployment, Holder::Operator, "operator", LIFETIME_MAX)?).text())?;
    }
    Ok(is_new)
}

/// Makes all that the processes of `up` need, unless the topology names its own files.
pub fn ensure(dir: &Directory, topology: &Topology) -> Result<(), Error> {
    if let Some(files) = &topology.tls {
        if [&files.ca, &files.cert, &files.key].iter().any(|file| file.is_relative()) {
            let fix = "write absolute paths: `up` runs the nodes on a copy of the topology in another directory";
            return Err(Error::invalid("`tls` names a file by a relative path", fix));
        }
        return of_node(dir, topology).map(drop);
    }
    ensure_authority(dir, &topology.name)?;
    if !dir.tls().join("node.pem").exists() {
        write_pair(&dir.tls(), "node", &issue(dir, &topology.name, Holder::Node, "node", LIFETIME_MAX)?)?;
    }
    Ok(())
}

/// The CA in the deployment's directory.
pub(crate) fn authority(dir: &Directory, deployment: &str) -> Result<Authority, Error> {
    let read = |file: &str| {
        let path = dir.tls().join(file);
        farshore_disk::text::read(&path).map_err(|error| {
            let fix =
                "run this where `farshore certificate init` or `format --listen` was run, or name that directory with --dir";
            Error::failed(io_error("read the CA's", &path, &error).what, fix)
        })
    };
    Ok(Authority { world: deployment.to_owned(), certificate: read(AUTHORITY)?, key: read(AUTHORITY_KEY)? })
}

/// Makes a key and its certificate by that CA.
pub fn issue(dir: &Directory, deployment: &str, holder: Holder, name: &str, lifetime: Duration) -> Result<Material, Error> {
    let material = authority(dir, deployment)?.issue(holder, name, lifetime).map_err(unmade)?;
    let foreign = |why| Error::failed(format!("the CA in {} is not that of {deployment}: {why}", dir.tls().display()), "");
    Identity::fixed(material.clone()).map_err(foreign)?;
    Ok(material)
}

/// Writes `STEM.key` and `STEM.pem`.
pub fn write_pair(directory: &Path, stem: &str, material: &Material) -> Result<(), Error> {
    write(&directory.join(format!("{stem}.key")), &material.key)?;
    write(&directory.join(format!("{stem}.pem")), &material.certificate)
}

/// Writes a file that only its owner can read, and makes its directory if need be.
pub fn write(path: &Path, text: &str) -> Result<(), Error> {
    let parent = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(Path::new("")));
    parent.and_then(|()| write_durably(path, text.as_bytes(), 0o600)).map_err(|error| io_error("write", path, &error))
}

pub(crate) fn unmade(error: impl std::fmt::Display) -> Error {
    Error::failed(format!("cannot make a certificate: {error}"), "")
}

/// The files of the CA, the certificate and the key of this machine's nodes.
fn node_files(dir: &Directory, topology: &Topology) -> [PathBuf; 3] {
    match &topology.tls {
        Some(files) => [&files.ca, &files.cert, &files.key].map(|file| topology.base_dir().join(file)),
        None => [AUTHORITY, "node.pem", "node.key"].map(|file| dir.tls().join(file)),
    }
}

/// The identity of this machine's nodes.
pub fn of_node(dir: &Directory, topology: &Topology) -> Result<Identity, Error> {
    let fix =
        "`farshore certificate node` makes the files, and `[tls]` in the topology names them; see docs/concepts/SECURITY.md";
    let [authority, certificate, key] = node_files(dir, topology);
    let identity = Identity::of_files(&topology.name, &authority, &certificate, &key);
    let identity = identity.map_err(|error| Error::failed(format!("a node needs its certificate: {error}"), fix))?;
    if identity.holder() != Holder::Node {
        let what = format!("{} is not for the name {} alone", certificate.display(), Holder::Node.name(&topology.name));
        return Err(Error::failed(what, fix));
    }
    Ok(identity)
}

/// The identity of a command: that in the `token` file, else the operator's in the deployment's directory, else that of this machine's nodes.
pub fn of_command(dir: &Directory, topology: &Topology, token: Option<&Path>) -> Result<Identity, Error> {
    let operator = dir.tls().join(OPERATOR);
    if let Some(file) = token.or(operator.exists().then_some(&operator)) {
        return Identity::of_token_file(file).map_err(unusable_token);
    }
    if node_files(dir, topology)[2].exists() {
        return of_node(dir, topology);
    }
    let what = format!("this command needs a token, and cannot read {}", operator.display());
    Err(Error::failed(
        what,
        "name a token file with --token, or the deployment's directory with --dir; `farshore up` makes a deployment",
    ))
}

/// Repeats the file's name only if it is surely a path, because the token itself is often given in its place (law 31).
pub fn unusable_token(error: IdentityError) -> Error {
    farshore_client::AccessError::from(error).into()
}
