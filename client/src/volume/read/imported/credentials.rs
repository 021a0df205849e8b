//! The list of the buckets from which this machine reads imported files, with the credentials of each.
//!
//! A client connects only to an address of this list, and with the options that stand there, whatever a reference says (law 31).

use farshore_disk::text;
use farshore_objects::{BucketUrl, Credentials, key_file};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The environment variable that names the list.
pub const CREDENTIALS_VARIABLE: &str = "FARSHORE_IMPORT_CREDENTIALS";
const USUAL_LIST: &str = "/etc/farshore/import-credentials";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportCredentialsError {
    #[error("{list} has no credentials for {url}; add a line with that URL and a file of credentials, `chain` or `anonymous`")]
    Missing { list: String, url: String },
    #[error("{list}: {why}")]
    Unusable { list: String, why: String },
}

/// A line of the list.
#[derive(Clone, Debug)]
pub struct ImportCredentials {
    pub url: BucketUrl,
    pub credentials: Credentials,
}

/// Whether both URLs lead to one bucket, whatever their prefixes are.
pub fn is_same_bucket(one: &BucketUrl, other: &BucketUrl) -> bool {
    (one.kind(), one.endpoint(), one.namespace(), one.bucket())
        == (other.kind(), other.endpoint(), other.namespace(), other.bucket())
}

fn said(part: &str) -> &str {
    text::entry(part.as_bytes()).and_then(|said| str::from_utf8(said).ok()).unwrap_or_default()
}

impl ImportCredentials {
    /// Reads this machine's list, and returns the line with the longest prefix that covers all of `url`. Blocks while it reads.
    pub fn find(url: &BucketUrl) -> Result<ImportCredentials, ImportCredentialsError> {
        ImportCredentials::find_in(&std::env::var_os(CREDENTIALS_VARIABLE).map_or(USUAL_LIST.into(), PathBuf::from), url)
    }

    fn find_in(list: &Path, url: &BucketUrl) -> Result<ImportCredentials, ImportCredentialsError> {
        let unusable = |why: String| ImportCredentialsError::Unusable { list: list.display().to_string(), why };
        let lines = match text::read(list) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(|error| unusable(error.to_string()))?,
        };
        let mut covering = Vec::new();
        for (number, line) in (1..).zip(lines.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // The line is not quoted, because it may have a secret by mistake.
            let parsed = line
                .split_once(char::is_whitespace)
                .and_then(|(url, keys)| Some((BucketUrl::parse(&farshore_objects::as_url(said(url))).ok()?, keys)));
            let wrong = || {
                unusable(format!(
                    "line {number} is not a bucket's URL, a space, and a file of credentials, `chain` or `anonymous`"
                ))
            };
            let (listed, keys) = parsed.ok_or_else(wrong)?;
            if is_same_bucket(&listed, url) && url.prefix().starts_with(listed.prefix()) {
                covering.push((number, listed, keys.trim()));
            }
        }
        let missing = || ImportCredentialsError::Missing { list: list.display().to_string(), url: url.to_string() };
        let (number, url, keys) = covering.into_iter().max_by_key(|(_, url, _)| url.prefix().len()).ok_or_else(missing)?;
        let file_of = |name: &str| key_file(list.parent().unwrap_or(list), name.as_ref());
        // The name of a file that exists may look like a comment or a quotation.
        let keys = if file_of(keys).is_file() { keys } else { said(keys) };
        let credentials = match file_of(keys) {
            _ if keys == "chain" => Credentials::chain(),
            file if file.is_file() => Credentials::from_file(&file).map_err(|error| unusable(error.to_string()))?,
            _ if keys == "anonymous" => Credentials::anonymous(),
            _ => return Err(unusable(format!("line {number} names no file that exists; correct its path"))),
        };
        Ok(ImportCredentials { url, credentials })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_31_credentials_serve_only_their_address_and_no_error_shows_a_line() {
        let directory = tempfile::tempdir().unwrap();
        let list = directory.path().join("list");
        std::fs::write(directory.path().join("keys"), "access_key=a\nsecret_key=s\n").unwrap();
        std::fs::write(&list, "# ours\ns3://abc/p chain\n\ns3://abc/p/q  keys\ns3://def SECRET\n").unwrap();
        let find = |url: &str| ImportCredentials::find_in(&list, &BucketUrl::parse(url).unwrap());
        assert!(find("s3://abc/p/r").unwrap().credentials.is_chain());
        assert_eq!(find("s3://abc/p/q/r").unwrap().credentials.access_key(), Some("a"));
        for other in ["s3://abc", "s3://abc/pq", "s3://abcd/p", "gs://abc/p", "s3+http://127.0.0.1:1/abc/p"] {
            assert!(matches!(find(other), Err(ImportCredentialsError::Missing { .. })), "{other}");
        }
        std::fs::write(&list, "http://127.0.0.1:1/abc keys\n").unwrap();
        assert_eq!(find("s3+http://127.0.0.1:1/abc/p").unwrap().credentials.access_key(), Some("a"));
        std::fs::write(directory.path().join("a #1"), "access_key=b\nsecret_key=s\n").unwrap();
        let saved = "\u{feff}'s3://ghi' \"a #1\" # ours\r\ns3://jkl a #1\r\ns3://mno chain # theirs\r\n\r\ns3://def SECRET";
        std::fs::write(&list, Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        assert_eq!(["s3://ghi", "s3://jkl"].map(|url| find(url).unwrap().credentials.access_key() == Some("b")), [true; 2]);
        assert!(find("s3://mno").unwrap().credentials.is_chain());
        let error = find("s3://def").unwrap_err().to_string();
        assert!(error.contains("line 5") && !error.contains("SECRET"), "{error}");
    }
}
