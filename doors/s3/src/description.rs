//! What S3 knows of an object besides its bytes. It is kept in extended attributes, where mounts see it too (law 26).
//!
//! | attribute | value |
//! |---|---|
//! | `user.s3.digests` | JSON: the ETag, the checksum and the [`Parts`], with the size and the time of modification for which they hold |
//! | `user.s3.content-type` and the other [`HEADERS`] | the header's text |
//! | `user.s3.meta.NAME` | the text of `x-amz-meta-NAME` |
//! | `user.s3.tags` | JSON: the tags, as one object |

use crate::checksum::Checksum;
use crate::error::OrS3;
use crate::parts::Parts;
use farshore_client::Volume;
use farshore_types::{Attr, Timestamp, Xattr};
use http::HeaderMap;
use s3s::dto::{ETag, Metadata};
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const DIGESTS: &str = "user.s3.digests";
pub(crate) const TAGS: &str = "user.s3.tags";
const PREFIX: &str = "user.s3.";
const META: &str = "user.s3.meta.";
/// The headers that a GET returns as its PUT gave them.
pub(crate) const HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
/// Amazon's limits: the bytes of all metadata, the number of tags, and the characters of a tag's key and value.
const METADATA_BYTES_MAX: usize = 2048;
const TAGS_MAX: usize = 10;
const TAG_CHARACTERS_MAX: (usize, usize) = (128, 256);

pub(crate) type Tags = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digests {
    pub etag: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<Checksum>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<Parts>,
}

/// The digests are void once a mount has changed the file.
#[derive(Serialize, Deserialize)]
struct StoredDigests {
    #[serde(flatten)]
    digests: Digests,
    size: u64,
    mtime: Timestamp,
}

impl Digests {
    /// Those of an empty object, which a directory stands for.
    pub fn of_directory() -> Digests {
        Digests { etag: "d41d8cd98f00b204e9800998ecf8427e".to_owned(), checksum: None, parts: None }
    }

    /// Those that a gateway has stored for the file's present content.
    pub fn stored(attr: &Attr, xattrs: &[Xattr]) -> Option<Digests> {
        let stored: StoredDigests =
            serde_json::from_slice(&xattrs.iter().find(|it| it.name == DIGESTS.as_bytes())?.value).ok()?;
        let is_etag = stored.digests.etag.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let is_whole = stored.digests.parts.as_ref().is_none_or(|parts| parts.make(attr.size));
        (is_etag && is_whole && (stored.size, stored.mtime) == (attr.size, attr.mtime)).then_some(stored.digests)
    }

    /// The ETag of a file that no gateway has written changes with its version. Its dash tells clients that it is no MD5.
    pub fn of(attr: &Attr, xattrs: &[Xattr]) -> Digests {
        if attr.kind == farshore_types::NodeKind::Directory {
            return Digests::of_directory();
        }
        let etag = || {
            format!("{}-1", &blake3::hash(format!("{} {} {:?}", attr.ino.0, attr.version, attr.ctime).as_bytes()).to_hex()[..32])
        };
        Digests::stored(attr, xattrs).unwrap_or_else(|| Digests { etag: etag(), checksum: None, parts: None })
    }

    pub async fn read(volume: &Volume, attr: &Attr) -> S3Result<Digests> {
        Ok(Digests::of(attr, &volume.xattrs(attr).await.or_s3()?))
    }

    pub fn e_tag(&self) -> Option<ETag> {
        Some(ETag::Strong(self.etag.clone()))
    }

    pub fn xattr(&self, attr: &Attr) -> (String, String) {
        (DIGESTS.to_owned(), json(&StoredDigests { digests: self.clone(), size: attr.size, mtime: attr.mtime }))
    }
}

pub(crate) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data always serialises")
}

/// What a client has said about an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Description {
    pub headers: BTreeMap<String, String>,
    pub metadata: BTreeMap<String, String>,
    pub tags: Tags,
}

pub(crate) fn checked_tags(pairs: Vec<(String, String)>) -> S3Result<Tags> {
    let is_text = |text: &str, most: usize| text.chars().count() <= most && !text.chars().any(char::is_control);
    let (count, tags): (usize, Tags) = (pairs.len(), pairs.into_iter().collect());
    let is_tag = |(key, value): (&String, &String)| {
        !key.is_empty() && is_text(key, TAG_CHARACTERS_MAX.0) && is_text(value, TAG_CHARACTERS_MAX.1)
    };
    match count <= TAGS_MAX && count == tags.len() && tags.iter().all(is_tag) {
        true => Ok(tags),
        false => Err(s3_error!(
            InvalidTag,
            "an object has up to {TAGS_MAX} tags, with different keys of 1 to 128 characters, and values of up to 256"
        )),
    }
}

impl Description {
    pub fn of_request(headers: &HeaderMap, metadata: Option<Metadata>, tagging: Option<&str>) -> S3Result<Description> {
        let metadata: BTreeMap<String, String> = metadata.into_iter().flatten().collect();
        if metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES_MAX
            || metadata.keys().any(|name| META.len() + name.len() > farshore_types::xattr::MAX_XATTR_NAME)
        {
            return Err(s3_error!(MetadataTooLarge, "metadata has up to {METADATA_BYTES_MAX} bytes, and a name up to 242"));
        }
        let header = |name: &str| {
            let mut text = String::from_utf8_lossy(headers.get(name)?.as_bytes()).into_owned();
            if name == "content-encoding" {
                // That encoding is of the request, and not of the object.
                text = text.split(',').filter(|it| it.trim() != "aws-chunked").collect::<Vec<_>>().join(",").trim().to_owned();
            }
            (!text.is_empty()).then(|| (name.to_owned(), text))
        };
        let tags = checked_tags(crate::guard::pairs(tagging.unwrap_or_default()))?;
        Ok(Description { headers: HEADERS.into_iter().filter_map(header).collect(), metadata, tags })
    }

    /// As [`Description::of_request`]. Amazon's SDK for JavaScript moves the metadata and the tags of a presigned request into its query.
    pub fn of_upload(
        uri: &http::Uri,
        headers: &HeaderMap,
        metadata: Option<Metadata>,
        tagging: Option<&str>,
    ) -> S3Result<Description> {
        let query = crate::guard::pairs(uri.query().unwrap_or_default());
        let moved = query
            .iter()
            .filter_map(|(name, value)| Some((name.to_lowercase().strip_prefix("x-amz-meta-")?.to_owned(), value.clone())));
        let tagging = tagging.or(query.iter().find(|(name, _)| name == "x-amz-tagging").map(|(_, tags)| tags.as_str()));
        Description::of_request(headers, Some(moved.chain(metadata.into_iter().flatten()).collect()), tagging)
    }

    /// Leaves out what a mount has written and no header can carry.
    pub fn of_xattrs(xattrs: &[Xattr]) -> Description {
        let mut description = Description::default();
        for Xattr { name, value } in xattrs {
            let (Ok(name), Ok(value)) = (str::from_utf8(name), str::from_utf8(value)) else { continue };
            let is_name = |name: &&str| http::HeaderName::from_bytes(name.as_bytes()).is_ok();
            if name == TAGS {
                description.tags = serde_json::from_str(value).unwrap_or_default();
            } else if value.chars().any(char::is_control) {
            } else if let Some(name) = name.strip_prefix(META).filter(is_name) {
                description.metadata.insert(name.to_lowercase(), value.to_owned());
            } else if let Some(name) = name.strip_prefix(PREFIX).filter(|name| HEADERS.contains(name)) {
                description.headers.insert(name.to_owned(), value.to_owned());
            }
        }
        description
    }

    pub fn xattrs(&self) -> Vec<(String, String)> {
        let headers = self.headers.iter().map(|(name, value)| (format!("{PREFIX}{name}"), value.clone()));
        let metadata = self.metadata.iter().map(|(name, value)| (format!("{META}{name}"), value.clone()));
        headers.chain(metadata).chain((!self.tags.is_empty()).then(|| (TAGS.to_owned(), json(&self.tags)))).collect()
    }

    /// Whether an attribute is one of those that S3 keeps.
    pub fn owns(name: &[u8]) -> bool {
        name.starts_with(PREFIX.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum::Algorithm;
    use farshore_types::{Ino, NodeKind};

    #[test]
    fn law_26_digests_have_a_golden_form_and_hold_only_for_their_content() {
        let attr = Attr { size: 3, mtime: Timestamp { secs: 5, nanos: 6 }, ..Attr::zero(Ino(2), NodeKind::File) };
        let digests = Digests {
            etag: "ab".into(),
            checksum: Some(Checksum { algorithm: Algorithm::Crc64Nvme, value: "AA==".into() }),
            parts: None,
        };
        let (name, value) = digests.xattr(&attr);
        assert_eq!(
            value,
            r#"{"etag":"ab","checksum":{"algorithm":"crc64nvme","value":"AA=="},"size":3,"mtime":{"secs":5,"nanos":6}}"#
        );
        let xattrs = [Xattr { name: name.into(), value: value.into() }];
        assert_eq!(Digests::of(&attr, &xattrs), digests);
        assert!(Digests::of(&Attr { mtime: Timestamp { secs: 5, nanos: 7 }, ..attr }, &xattrs).etag.ends_with("-1"));
    }
}
