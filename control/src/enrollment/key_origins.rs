//! Follows the files from which the hosts' shared credentials were copied, because another program may renew them, or an operator.
//!
//! Only the host on which such an origin was named knows of it. Its node tries each new content on the bucket, and then declares it. It
//! replaces only credentials that came from that origin. So others that an operator has applied stay, and two hosts never take turns.

use super::declaration::{self, Declaration};
use super::{Host, stored};
use crate::Error;
use crate::deployment::{Directory, storage};
use farshore_disk::text;
use farshore_objects::Credentials;
use farshore_types::topology::Topology;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const MAGIC: &str = "farshore-key-origin";
/// Most contents of an origin that are remembered; the oldest goes first. A host that was cut off from the others finds an earlier one
/// in their declaration.
const SEEN_MAX: usize = 1024;

#[derive(Serialize, Deserialize)]
struct Origin {
    file: PathBuf,
    /// The fingerprints of the credentials that it has had, the newest last.
    seen: Vec<String>,
}

impl Origin {
    fn place(dir: &Directory, copy: &Path) -> PathBuf {
        dir.key_origins().join(copy.file_name().unwrap_or_default())
    }

    fn load(dir: &Directory, copy: &Path) -> Result<Option<Origin>, Error> {
        stored::load(MAGIC, &Origin::place(dir, copy))
    }

    fn note(&mut self, dir: &Directory, copy: &Path, text: &str) -> Result<(), Error> {
        let new = fingerprint(text);
        if self.seen.last() == Some(&new) {
            return Ok(());
        }
        self.seen.retain(|known| *known != new);
        self.seen.push(new);
        self.seen.drain(..self.seen.len().saturating_sub(SEEN_MAX));
        stored::save(MAGIC, &Origin::place(dir, copy), self)
    }
}

/// It is the same for all spellings of the same credentials.
fn fingerprint(text: &str) -> String {
    let plain = Credentials::parse(text, Path::new("")).ok().and_then(|keys| keys.text());
    blake3::hash(plain.as_deref().unwrap_or(text).as_bytes()).to_hex()[..16].to_owned()
}

/// Lets the shared file `copy` follow `file`, from which `copied` was read. What `copy` has now counts as an earlier content.
pub fn remember(dir: &Directory, copy: &Path, file: &Path, copied: &str) -> Result<(), Error> {
    let mut origin = Origin { file: file.to_owned(), seen: vec![] };
    text::read(copy).ok().as_deref().into_iter().chain([copied]).try_for_each(|text| origin.note(dir, copy, text))
}

/// The text that is to replace the credentials `present` of the shared file `copy`. An origin that was removed changes nothing.
pub(super) fn newer(dir: &Directory, copy: &Path, present: &str) -> Result<Option<String>, Error> {
    let Some(mut origin) = Origin::load(dir, copy)?.filter(|origin| origin.file.try_exists().unwrap_or(true)) else {
        return Ok(None);
    };
    let keys = Credentials::from_file(&origin.file).map_err(|error| Error::failed(error.to_string(), ""))?;
    // Where the origin is the shared file itself, another spelling would look like an edit of it.
    let is_copy = origin.file.canonicalize().ok() == copy.canonicalize().ok();
    let Some(now) = (if is_copy { text::read(copy).ok() } else { keys.text() }) else { return Ok(None) };
    let (old, new) = (fingerprint(present), fingerprint(&now));
    if old != new && !origin.seen.contains(&old) {
        let (file, copy) = (origin.file.display(), copy.display());
        let what = format!("{copy} has credentials that were never in {file}; put them there to have that file followed again");
        return Err(Error::failed(what, ""));
    }
    origin.note(dir, copy, &now)?;
    Ok((old != new).then_some(now))
}

/// Declares what is new in this host's origins. One that fails delays no other.
pub(super) async fn follow(dir: &Directory, host: &Host) -> Result<(), Error> {
    let mut outcome = Ok(());
    for name in Declaration::load(dir)?.iter().flat_map(|own| own.keys.keys()) {
        outcome = outcome.and(renew(dir, host, name).await);
    }
    outcome
}

async fn renew(dir: &Directory, host: &Host, name: &str) -> Result<(), Error> {
    let Some(own) = Declaration::load(dir)? else { return Ok(()) };
    let Some(present) = own.keys.get(name).cloned() else { return Ok(()) };
    let (place, copy) = (dir.clone(), host.topology.with_file_name(name));
    // The origin may lie on a file system that hangs.
    let read = tokio::task::spawn_blocking(move || newer(&place, &copy, &present)).await;
    let Some(text) = read.map_err(|error| Error::failed(error.to_string(), ""))?? else { return Ok(()) };
    let keys = Credentials::parse(&text, name.as_ref()).map_err(|error| Error::failed(error.to_string(), ""))?;
    let topology = Topology::parse(&own.text, &host.topology)?;
    for region in declaration::users(&topology, name) {
        let opened = farshore_objects::open(&region.bucket.url, Some(keys.clone())).await;
        declaration::try_keys(&*opened.map_err(|error| storage::bucket_error(region, &error))?, &topology, region).await?;
    }
    if tokio::task::block_in_place(|| own.renewed(name, text).follow(dir, host))? {
        tracing::info!("the file from which {name} was copied has new credentials, which all hosts get now");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn an_origin_replaces_only_what_came_from_it() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, copy, file) = (Directory::new(temp.path().join("data")), temp.path().join("r.keys"), temp.path().join("mine"));
        let keys = |access: &str| format!("access_key={access}\nsecret_key=s\n");
        let write = |access: &str| fs::write(&file, format!(r#"{{"AccessKeyId": "{access}", "SecretAccessKey": "s"}}"#)).unwrap();
        let after = |present: &str| newer(&dir, &copy, &keys(present)).map_err(|error| error.what);
        write("one");
        assert_eq!(after("other"), Ok(None), "this host knows no origin");
        remember(&dir, &copy, &file, &keys("one")).unwrap();
        assert_eq!(after("one"), Ok(None));
        write("two");
        assert_eq!(after("one"), Ok(Some(keys("two"))));
        write("three");
        assert_eq!([after("two"), after("one")], [Ok(Some(keys("three"))), Ok(Some(keys("three")))], "a renewal was lost");

        assert!(after("applied").unwrap_err().contains("never in"));
        write("applied");
        assert_eq!(after("applied"), Ok(None));
        write("four");
        assert_eq!(after("applied"), Ok(Some(keys("four"))));

        fs::write(&file, "access_key=hal").unwrap();
        assert!(after("four").unwrap_err().contains("secret_key"));
        fs::remove_file(&file).unwrap();
        assert_eq!(after("four"), Ok(None));
    }
}
