//! Both listings of objects, and that of their versions.

use crate::description::{DIGESTS, Digests};
use crate::error::OrS3;
use crate::place::{Bucket, is_implicit};
use crate::walk::{Found, Tree, Walk};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use farshore_client::internal::Use;
use farshore_client::{FsError, Volume};
use farshore_server::names;
use farshore_types::NodeKind;
use futures::future::try_join_all;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::*;
use s3s::{S3Result, s3_error};

/// Most keys in a page, as at Amazon.
const KEYS_MAX: i32 = 1000;
pub(crate) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'*');

/// What a listing asks for.
pub(crate) struct Asked<'a> {
    pub prefix: &'a str,
    delimiter: Option<&'a str>,
    /// The key or common prefix after which the page begins.
    pub after: &'a str,
    pub limit: usize,
    is_escaped: bool,
}

impl<'a> Asked<'a> {
    pub fn new(
        (prefix, delimiter): (&'a Option<String>, &'a Option<String>),
        after: Option<&'a str>,
        limit: Option<i32>,
        encoding: Option<&EncodingType>,
    ) -> S3Result<Asked<'a>> {
        if encoding.is_some_and(|it| it.as_str() != EncodingType::URL) {
            return Err(s3_error!(InvalidArgument, "the only encoding-type is url"));
        }
        Ok(Asked {
            prefix: prefix.as_deref().unwrap_or_default(),
            delimiter: delimiter.as_deref().filter(|it| !it.is_empty()),
            after: after.unwrap_or_default(),
            limit: page_size(limit)?,
            is_escaped: encoding.is_some(),
        })
    }

    /// The common prefix that stands for a key which has the prefix.
    pub fn common<'k>(&self, key: &'k str) -> Option<&'k str> {
        let delimiter = self.delimiter?;
        Some(&key[..self.prefix.len() + key[self.prefix.len()..].find(delimiter)? + delimiter.len()])
    }

    /// What the listing does in the directory with this key. It shows no entry of those that only lead to its prefix.
    fn use_of(&self, directory: &str) -> Use<'static> {
        if self.prefix.strip_prefix(directory).is_some_and(|rest| rest.contains('/')) { Use::Search } else { Use::List }
    }

    pub fn shown(&self, key: &str) -> String {
        if self.is_escaped { utf8_percent_encode(key, ESCAPED).to_string() } else { key.to_owned() }
    }
}

pub(crate) fn page_size(asked: Option<i32>) -> S3Result<usize> {
    usize::try_from(asked.unwrap_or(KEYS_MAX).min(KEYS_MAX))
        .map_err(|_| s3_error!(InvalidArgument, "the size of a page is not negative"))
}

enum Item {
    Object(Found),
    Prefix(String),
}

/// Whether a directory is listed as an object: if a PUT has made it, or if it would otherwise not show.
async fn is_object(bucket: &Bucket, directory: &Found) -> Result<bool, FsError> {
    let xattrs = match bucket.volume.xattrs(&directory.attr).await {
        Err(error) if error.is_missing() => return Ok(false),
        xattrs => xattrs?,
    };
    let was_put = xattrs.iter().any(|xattr| xattr.name == DIGESTS.as_bytes());
    Ok(was_put || !is_implicit(&xattrs) && bucket.volume.page(directory.attr.ino, None, 1).await?.0.is_empty())
}

/// A listing is refused if its user may not see all of it. Otherwise a client that mirrors it would delete what it lacks.
async fn enter(bucket: &Bucket, asked: &Asked<'_>, walk: &mut Walk<'_, Volume>, directory: &Found) -> Result<(), FsError> {
    match bucket.actor.check(&bucket.volume, &directory.attr, asked.use_of(&directory.key)).await {
        Err(error) if error.is_missing() => Ok(()),
        Err(error) => Err(error),
        Ok(()) => walk.enter(directory).await,
    }
}

/// One item more than the page has, if there is one.
async fn items(bucket: &Bucket, asked: &Asked<'_>) -> Result<Vec<Item>, FsError> {
    bucket.actor.check_at(&bucket.volume, bucket.top, asked.use_of("")).await?;
    let (mut walk, mut items) = (Walk::new(&*bucket.volume, bucket.top, asked.prefix.max(asked.after).into()).await?, Vec::new());
    while items.len() <= asked.limit
        && let Some(found) = walk.next(asked.limit + 1 - items.len()).await?
    {
        let is_directory = found.attr.kind == NodeKind::Directory;
        if !found.key.starts_with(asked.prefix) {
            if !is_directory || !asked.prefix.starts_with(&found.key) {
                break;
            }
            enter(bucket, asked, &mut walk, &found).await?;
        } else if let Some(common) = asked.common(&found.key) {
            if common != found.key || !is_directory {
                // No key has the byte 255, so this is after all that have the common prefix.
                walk = Walk::new(&*bucket.volume, bucket.top, [common.as_bytes(), &[u8::MAX]].concat()).await?;
            }
            items.extend((common > asked.after).then(|| Item::Prefix(common.to_owned())));
        } else {
            if is_directory {
                enter(bucket, asked, &mut walk, &found).await?;
            }
            if found.key.as_str() > asked.after && (!is_directory || is_object(bucket, &found).await?) {
                items.push(Item::Object(found));
            }
        }
    }
    Ok(items)
}

struct Page {
    contents: Vec<Object>,
    prefixes: Vec<CommonPrefix>,
    /// The last key or prefix, if more follow.
    last: Option<String>,
}

async fn page(bucket: &Bucket, asked: &Asked<'_>, names_owner: bool) -> S3Result<Page> {
    let mut items = items(bucket, asked).await.or_s3()?;
    let is_truncated = items.len() > asked.limit;
    items.truncate(asked.limit);
    let last = items.last().filter(|_| is_truncated).map(|(Item::Object(Found { key, .. }) | Item::Prefix(key))| key.clone());
    let object = async |Found { key, attr }: Found| {
        let digests = match bucket.digests(&attr).await {
            // It was removed or replaced since it was listed.
            Err(error) if error.is_missing() => Digests::of(&attr, &[]),
            digests => digests.or_s3()?,
        };
        S3Result::<_>::Ok(Object {
            key: Some(asked.shown(&key)),
            size: Some(if attr.kind == NodeKind::File { attr.size as i64 } else { 0 }),
            e_tag: digests.e_tag(),
            last_modified: Some(names::system_time(attr.mtime).into()),
            storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
            owner: names_owner.then(|| Bucket::owner(&bucket.volume)),
            ..Default::default()
        })
    };
    let (mut objects, mut prefixes) = (Vec::new(), Vec::new());
    for item in items {
        match item {
            Item::Object(found) => objects.push(object(found)),
            Item::Prefix(prefix) => prefixes.push(CommonPrefix { prefix: Some(asked.shown(&prefix)) }),
        }
    }
    Ok(Page { contents: try_join_all(objects).await?, prefixes, last })
}

pub(crate) async fn list(bucket: &Bucket, input: ListObjectsInput) -> S3Result<ListObjectsOutput> {
    let asked =
        Asked::new((&input.prefix, &input.delimiter), input.marker.as_deref(), input.max_keys, input.encoding_type.as_ref())?;
    let Page { contents, prefixes, last } = page(bucket, &asked, true).await?;
    Ok(ListObjectsOutput {
        name: Some(bucket.name.clone()),
        // Clients do not decode the prefix of this listing.
        prefix: Some(asked.prefix.to_owned()),
        marker: Some(asked.shown(asked.after)),
        delimiter: asked.delimiter.map(|it| asked.shown(it)),
        max_keys: Some(asked.limit as i32),
        is_truncated: Some(last.is_some()),
        next_marker: last.map(|key| asked.shown(&key)),
        contents: Some(contents),
        common_prefixes: Some(prefixes),
        encoding_type: input.encoding_type.clone(),
        ..Default::default()
    })
}

pub(crate) async fn list_v2(bucket: &Bucket, input: ListObjectsV2Input) -> S3Result<ListObjectsV2Output> {
    let decode = |token: &String| String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok();
    let token = input
        .continuation_token
        .as_ref()
        .map(|token| decode(token).ok_or_else(|| s3_error!(InvalidArgument, "the token is wrong")));
    let after = token.transpose()?.max(input.start_after.clone());
    let asked = Asked::new((&input.prefix, &input.delimiter), after.as_deref(), input.max_keys, input.encoding_type.as_ref())?;
    let Page { contents, prefixes, last } = page(bucket, &asked, input.fetch_owner == Some(true)).await?;
    Ok(ListObjectsV2Output {
        name: Some(bucket.name.clone()),
        prefix: Some(asked.shown(asked.prefix)),
        start_after: input.start_after.as_ref().map(|it| asked.shown(it)),
        continuation_token: input.continuation_token.clone(),
        delimiter: asked.delimiter.map(|it| asked.shown(it)),
        max_keys: Some(asked.limit as i32),
        key_count: Some((contents.len() + prefixes.len()) as i32),
        is_truncated: Some(last.is_some()),
        next_continuation_token: last.map(|key| URL_SAFE_NO_PAD.encode(key)),
        contents: Some(contents),
        common_prefixes: Some(prefixes),
        encoding_type: input.encoding_type.clone(),
        ..Default::default()
    })
}

/// As in a bucket that never had versioning, each object has the one version `null`.
pub(crate) async fn list_versions(bucket: &Bucket, input: ListObjectVersionsInput) -> S3Result<ListObjectVersionsOutput> {
    const NULL: &str = "null";
    if input.version_id_marker.as_deref().is_some_and(|id| !id.is_empty() && id != NULL) {
        return Err(s3_error!(InvalidArgument, "the only version of an object is null"));
    }
    let asked =
        Asked::new((&input.prefix, &input.delimiter), input.key_marker.as_deref(), input.max_keys, input.encoding_type.as_ref())?;
    let Page { contents, prefixes, last } = page(bucket, &asked, true).await?;
    let version = |Object { key, size, e_tag, last_modified, owner, .. }| {
        let (version_id, storage_class) =
            (Some(NULL.to_owned()), Some(ObjectVersionStorageClass::from_static(ObjectVersionStorageClass::STANDARD)));
        ObjectVersion {
            key,
            size,
            e_tag,
            last_modified,
            owner,
            version_id,
            storage_class,
            is_latest: Some(true),
            ..Default::default()
        }
    };
    Ok(ListObjectVersionsOutput {
        name: Some(bucket.name.clone()),
        prefix: Some(asked.shown(asked.prefix)),
        key_marker: Some(asked.shown(asked.after)),
        version_id_marker: Some(input.version_id_marker.clone().unwrap_or_default()),
        delimiter: asked.delimiter.map(|it| asked.shown(it)),
        max_keys: Some(asked.limit as i32),
        is_truncated: Some(last.is_some()),
        next_version_id_marker: last.as_ref().map(|_| NULL.to_owned()),
        next_key_marker: last.map(|key| asked.shown(&key)),
        versions: Some(contents.into_iter().map(version).collect()),
        common_prefixes: Some(prefixes),
        encoding_type: input.encoding_type.clone(),
        ..Default::default()
    })
}
