//! Declares a deployment of one node from the options of JuiceFS's `format`.

use crate::{Error, io_error};
use farshore_objects::as_url;
use farshore_types::BucketUrl;
use farshore_types::topology::{NodeSpec, Topology};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use toml_edit::InlineTable;

/// The file beside the topology that has the bucket's keys (law 31).
const KEY_FILE: &str = "bucket-keys.json";

/// A bucket, as JuiceFS's `format` names it.
#[derive(Clone, Default)]
pub struct Storage {
    /// `s3`, `minio`, `gs` or `file`. `None` takes it from the address.
    pub kind: Option<String>,
    pub bucket: String,
    /// The access key and the secret key.
    pub keys: Option<(String, String)>,
}

/// The absolute path of a directory that need not exist. A bucket's URL has no `..`, and only the file system knows where that leads.
fn absolute(path: &Path) -> std::io::Result<PathBuf> {
    let mut whole = PathBuf::new();
    for part in &std::path::absolute(path)? {
        whole.push(part);
        if part == ".." {
            whole = whole.canonicalize()?;
        }
    }
    Ok(whole)
}

impl Storage {
    /// The bucket's URL.
    pub fn url(&self) -> Result<BucketUrl, Error> {
        let text = self.bucket.as_str();
        let url = match (self.kind.as_deref(), text.split_once("://")) {
            (None | Some("s3" | "minio"), Some(("http" | "https", _))) => as_url(text),
            (None, Some(_)) | (Some("s3" | "minio"), Some(("s3" | "s3+http" | "s3+https", _))) => text.to_owned(),
            (Some(kind @ ("gs" | "file")), Some((scheme, _))) if kind == scheme => text.to_owned(),
            (Some(kind @ ("s3" | "gs")), None) => format!("{kind}://{text}"),
            (None | Some("file"), None) => {
                let path = absolute(text.as_ref()).map_err(|error| io_error("find", Path::new(text), &error))?;
                format!("file://{}", path.display())
            }
            _ => {
                let fix =
                    "write --storage s3, minio, gs or file with an address of that kind, or only --bucket with a bucket's URL";
                return Err(Error::invalid("--storage and --bucket name no bucket that is known here", fix));
            }
        };
        BucketUrl::parse(&url).map_err(|error| Error::invalid(format!("--bucket: {}", error.rule), error.fix))
    }

    /// A topology of one node and one volume in this bucket. `origin` is the file that it is meant for.
    pub fn topology(&self, volume: &str, region: &str, origin: &Path) -> Result<Topology, Error> {
        let keys = self.keys.as_ref().map(|_| ("file".to_owned(), Storage::key_file(origin).display().to_string()));
        self.topology_with((volume, region), keys, None, origin)
    }

    /// The same with the kind and the place of the bucket's credentials. `host` has the node and the console's address of a deployment that
    /// other machines reach, which also gets a backup and an audit log.
    #[doc(hidden)]
    pub fn topology_with(
        &self,
        (volume, region): (&str, &str),
        credentials: Option<(String, String)>,
        host: Option<(&NodeSpec, SocketAddr)>,
        origin: &Path,
    ) -> Result<Topology, Error> {
        let url = self.url()?;
        let mut bucket = InlineTable::from_iter([("url", url.to_string())]);
        if let Some(source) = credentials.or_else(|| url.kind().chain().map(|chain| ("chain".to_owned(), chain.to_owned()))) {
            bucket.insert("credentials", InlineTable::from_iter([source]).into());
        }
        let mut node = InlineTable::from_iter([("name", "node"), ("listen", "127.0.0.1:7411")]);
        let (mut console, mut settings) = (String::new(), String::new());
        if let Some((spec, address)) = host {
            node.extend([("name", spec.name.clone()), ("listen", spec.listen.to_string())]);
            node.extend(spec.advertise.iter().map(|address| ("advertise", address)));
            node.extend(spec.metrics.map(|address| ("metrics", address.to_string())));
            console = format!("console = {{ listen = \"{address}\" }}\n");
            settings = format!("backup = {{ every = \"1h\", keep = \"7d\", to = [{region:?}] }}\naudit = {{ keep = \"30d\" }}\n");
        }
        let [region_key, volume_key] = [region, volume].map(toml_edit::Key::new);
        let text = format!(
            "format = 1\nname = {volume:?}\n{console}\n[region.{region_key}]\nnodes = [{node}]\n\
             bucket = {bucket}\nworker = true\n\n[volume.{volume_key}]\ninitial_primary = {region:?}\n{settings}"
        );
        Ok(Topology::parse(&text, origin)?)
    }

    /// Where the keys of the topology in this file are written.
    #[doc(hidden)]
    pub fn key_file(topology: &Path) -> PathBuf {
        topology.with_file_name(KEY_FILE)
    }

    /// Writes the keys, readable by the owner only, and then the topology's file.
    pub fn write(&self, topology: &Topology) -> Result<(), Error> {
        let write = |path: &Path, text: &str, mode: u32| {
            farshore_disk::write_durably(path, text.as_bytes(), mode).map_err(|error| io_error("write", path, &error))
        };
        if let Some((access, secret)) = &self.keys {
            let json = serde_json::json!({ "access_key": access, "secret_key": secret });
            write(&Storage::key_file(&topology.origin), &format!("{json}\n"), 0o600)?;
        }
        write(&topology.origin, &topology.text, 0o644)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn storage(kind: &str, bucket: &str) -> Storage {
        Storage { kind: Some(kind.to_owned()), bucket: bucket.to_owned(), keys: None }
    }

    #[test]
    fn the_addresses_of_juicefs_name_the_same_buckets() {
        for (kind, bucket, url) in [
            ("s3", "https://myjfs.s3.us-west-1.amazonaws.com", "s3://myjfs?region=us-west-1"),
            ("minio", "http://127.0.0.1:9000/data", "s3+http://127.0.0.1:9000/data"),
            ("file", "/srv/data", "file:///srv/data"),
        ] {
            assert_eq!(storage(kind, bucket).url().unwrap(), BucketUrl::parse(url).unwrap());
        }
        assert!(storage("redis", "x").url().is_err() && storage("file", "s3://data").url().is_err());
    }

    #[test]
    fn law_31_the_keys_go_to_a_private_file_and_not_into_the_topology() {
        let temp = tempfile::tempdir().unwrap();
        let storage = Storage { keys: Some(("access".into(), "canary".into())), ..storage("s3", "data") };
        let topology = storage.topology("myjfs", "local", &temp.path().join("topology.toml")).unwrap();
        storage.write(&topology).unwrap();
        assert!(!std::fs::read_to_string(&topology.origin).unwrap().contains("canary"));
        let keys = temp.path().join(KEY_FILE);
        assert!(std::fs::read_to_string(&keys).unwrap().contains("canary"));
        assert_eq!(keys.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn two_dots_lead_where_they_do_for_the_kernel() {
        let temp = tempfile::tempdir().unwrap();
        let top = temp.path().canonicalize().unwrap();
        std::fs::create_dir_all(top.join("a/b")).unwrap();
        std::os::unix::fs::symlink("a/b", top.join("link")).unwrap();
        let url = |path: &str| storage("file", top.join(path).to_str().unwrap()).url();
        assert_eq!(url("link/../new").unwrap(), url("a/new").unwrap());
        assert!(url("missing/../new").is_err());
    }
}
