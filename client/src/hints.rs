//! What a client with only a token remembers between its runs: the volume's present nodes, and its own region.
//!
//! The nodes in a token file or a URL may all be gone by the next boot. Hints only add addresses, and a node must still prove itself by its
//! certificate. So a file that is missing, damaged or cannot be written is passed over.

use farshore_types::VolumeRecord;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

/// The machine's cache. Root's hints lie there whatever the environment says, which `sudo` may pass on, and which a mount at boot lacks.
pub const SYSTEM_CACHE_DIR: &str = "/var/cache/farshore";

/// The user's directory for what Farshore keeps between its runs, by the XDG Base Directory Specification.
pub fn state_dir(variable: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    let absolute = |name| variable(name).filter(|path| path.is_absolute());
    Some(absolute("XDG_STATE_HOME").or_else(|| Some(absolute("HOME")?.join(".local/state")))?.join("farshore"))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hints {
    pub nodes: Vec<String>,
    pub region: Option<String>,
}

/// The file with one client's hints. The default is none.
#[derive(Clone, Debug, Default)]
pub struct HintFile(Option<PathBuf>);

impl HintFile {
    /// The file for a volume of the deployment with this CA. Copies of a deployment share the CA, so the nodes that the user has named count too.
    pub(crate) fn of(authority: &str, volume: &str, named: &[String]) -> HintFile {
        let of_user = || state_dir(|name| std::env::var_os(name).map(PathBuf::from));
        let directory = if rustix::process::geteuid().is_root() { Some(SYSTEM_CACHE_DIR.into()) } else { of_user() };
        let name = blake3::hash([authority, volume, &named.join(",")].join("\n").as_bytes()).to_hex();
        HintFile(directory.map(|directory| directory.join("nodes").join(&name[..32])))
    }

    pub(crate) fn read(&self) -> Hints {
        self.0.as_ref().and_then(|path| serde_json::from_slice(&std::fs::read(path).ok()?).ok()).unwrap_or_default()
    }

    pub(crate) async fn remember_nodes(&self, record: &VolumeRecord) {
        let mut nodes = Vec::from_iter(record.present().flat_map(|region| region.nodes.clone()));
        nodes.sort();
        self.change(move |hints| hints.nodes = nodes).await;
    }

    pub(crate) async fn remember_region(&self, region: String) {
        self.change(move |hints| hints.region = Some(region)).await;
    }

    async fn change(&self, change: impl FnOnce(&mut Hints) + Send + 'static) {
        let (Some(path), file) = (self.0.clone(), self.clone()) else { return };
        let write = move || {
            let before = file.read();
            let mut hints = before.clone();
            change(&mut hints);
            if hints == before {
                return Ok(());
            }
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(&path))?;
            farshore_disk::write_durably(&path, &serde_json::to_vec(&hints)?, 0o600)
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::debug!(%error, "the volume's nodes are not remembered");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_nodes_and_the_region_are_kept_apart_and_a_damaged_file_is_replaced() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("nodes/file");
        let (file, mut record) = (HintFile(Some(path.clone())), VolumeRecord::sample("v", &["a", "b"]));
        (record.regions[0].nodes, record.regions[1].nodes) = (vec!["z:1".into()], vec!["y:1".into()]);
        file.remember_region("b".into()).await;
        file.remember_nodes(&record).await;
        assert_eq!(file.read(), Hints { nodes: vec!["y:1".into(), "z:1".into()], region: Some("b".into()) });
        std::fs::write(&path, "{").unwrap();
        assert_eq!(file.read(), Hints::default());
        file.remember_nodes(&record).await;
        assert_eq!(file.read().nodes.len(), 2);
    }

    #[test]
    fn a_copy_of_a_deployment_at_other_addresses_has_hints_of_its_own() {
        let at = |node: &str| HintFile::of("ca", "v", &[node.to_owned()]).0;
        assert!(at("a:1") == at("a:1") && at("a:1") != at("b:1"));
    }
}
