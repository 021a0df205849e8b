//! Writes the file of `--manifest` atomically. An earlier manifest is kept, because it may be the only record of dismissed losses.

use super::lines::BEGINNING;
use super::remark;
use crate::Context;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Most earlier manifests that are kept under one name. Beyond that, writing fails.
const EARLIER_MAX: usize = 1000;

/// Fails unless a manifest can be written there. Leaves nothing behind.
pub fn check(path: &Path) -> io::Result<()> {
    earlier(path, BEGINNING.len())?;
    let probe = suffixed(path, &format!(".draft-{:08x}", rand::random::<u32>()));
    File::create_new(&probe)?;
    fs::remove_file(probe)
}

pub fn write(context: &Context, path: &Path, text: &str) -> io::Result<()> {
    let earlier = earlier(path, text.len() + 1)?;
    let differs = !earlier.is_empty() && earlier != text.as_bytes();
    farshore_disk::write_durably_with(path, text.as_bytes(), 0o600, || if differs { keep(context, path) } else { Ok(()) })
}

/// The first bytes of the manifest that is there, if any. Fails if something else is there.
fn earlier(path: &Path, length_max: usize) -> io::Result<Vec<u8>> {
    let file = match File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        opened => opened?,
    };
    if file.metadata()?.is_file() {
        let mut bytes = vec![];
        file.take(length_max as u64).read_to_end(&mut bytes)?;
        if bytes.is_empty() || bytes.starts_with(BEGINNING.as_bytes()) {
            return Ok(bytes);
        }
    }
    Err(io::Error::other("it exists and is no manifest; name another file"))
}

fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn keep(context: &Context, path: &Path) -> io::Result<()> {
    let mut names = (1..=EARLIER_MAX).map(|number| suffixed(path, &format!(".{number}")));
    let free = names.find(|name| name.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound));
    let free = free.ok_or_else(|| io::Error::other("too many earlier manifests have this name; name another file"))?;
    fs::rename(path, &free)?;
    remark(context, &format!("the earlier manifest differs, and is kept as {}", free.display()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_manifest_is_kept_if_it_differs_and_another_file_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let (path, text) = (temp.path().join("loss"), |end: &str| format!("{BEGINNING}{end}"));
        let read = |name: &str| fs::read_to_string(temp.path().join(name)).unwrap();
        for end in ["ab", "ab", "a", "c"] {
            check(&path).unwrap();
            write(&Context::default(), &path, &text(end)).unwrap();
        }
        assert_eq!(["loss.1", "loss.2", "loss"].map(read), ["ab", "a", "c"].map(text));
        fs::write(&path, "a thesis").unwrap();
        assert!(check(&path).is_err() && write(&Context::default(), &path, BEGINNING).is_err());
        assert_eq!(read("loss"), "a thesis");
        assert_eq!(temp.path().read_dir().unwrap().count(), 3, "no draft is left");
    }
}
