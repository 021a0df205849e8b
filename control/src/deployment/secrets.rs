//! Keys of buckets (law 31): generated ones live in `secrets/`, readable by the owner only.

use super::dir::Directory;
use crate::error::{Error, io_error};
use farshore_client::internal::connecting::token_credentials;
use farshore_disk::write_durably;
use farshore_objects::{Credentials, key_file};
use farshore_types::topology::{self, BucketSpec, RegionSpec, Topology};
use rand::Rng;

const ACCESS_LENGTH: usize = 20;
const SECRET_LENGTH: usize = 40;

/// Draws a key pair for an embedded bucket, unless it has one.
pub fn ensure(dir: &Directory, region: &str) -> Result<(), Error> {
    let path = dir.secret(region);
    if path.exists() {
        return Ok(());
    }
    let json = serde_json::json!({ "access_key": draw(ACCESS_LENGTH), "secret_key": draw(SECRET_LENGTH) });
    write_durably(&path, format!("{json}\n").as_bytes(), 0o600).map_err(|error| io_error("write", &path, &error))
}

/// Reads the keys of a region's bucket from where the topology says.
pub fn of_region(dir: &Directory, topology: &Topology, region: &RegionSpec) -> Result<Credentials, Error> {
    of_bucket(dir, topology, &region.name, &region.bucket)
}

/// Reads the keys of the bucket of `owner`, which is a region or the witness.
pub fn of_bucket(dir: &Directory, topology: &Topology, owner: &str, bucket: &BucketSpec) -> Result<Credentials, Error> {
    let read = match &bucket.credentials {
        topology::Credentials::Generated => Credentials::from_file(&dir.secret(owner)),
        topology::Credentials::File(path) => Credentials::from_file(&key_file(topology.base_dir(), path)),
        topology::Credentials::Env(prefix) => Credentials::from_env(prefix),
        topology::Credentials::Token(file) => return Ok(token_credentials(file, &bucket.url)?),
        // A bucket that is a directory ignores the keys.
        topology::Credentials::Chain | topology::Credentials::None => Ok(Credentials::chain()),
    };
    read.map_err(|error| {
        let fix = match &bucket.credentials {
            topology::Credentials::Generated => {
                "name the deployment's directory with --dir or $FARSHORE_DIR; `farshore up` makes the credentials"
            }
            _ => "see `credentials` of the bucket in the topology",
        };
        Error::failed(format!("no credentials for the bucket of {owner}: {error}"), fix)
    })
}

/// A secret of the console, with as many random bits as a bucket's.
pub fn draw_code() -> String {
    draw(SECRET_LENGTH)
}

fn draw(length: usize) -> String {
    const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let mut rng = rand::rng();
    (0..length).map(|_| char::from(LETTERS[rng.random_range(0..LETTERS.len())])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn law_31_keys_are_drawn_once_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let deployment = Directory::new(dir.path());
        deployment.create().unwrap();
        ensure(&deployment, "us-east").unwrap();
        let first = std::fs::read_to_string(deployment.secret("us-east")).unwrap();
        ensure(&deployment, "us-east").unwrap();
        assert_eq!(std::fs::read_to_string(deployment.secret("us-east")).unwrap(), first);
        assert_eq!(std::fs::metadata(deployment.secret("us-east")).unwrap().permissions().mode() & 0o777, 0o600);
        let topology = Topology::parse(include_str!("../../../topology.toml"), "t").unwrap();
        let keys = of_region(&deployment, &topology, topology.region("us-east").unwrap()).unwrap();
        assert_eq!(keys.secret_key().map(str::len), Some(SECRET_LENGTH));
        let error = of_region(&deployment, &topology, topology.region("eu-west").unwrap()).unwrap_err();
        assert!(error.what.contains("eu-west") && error.fix.contains("--dir"), "{error}");
    }
}
