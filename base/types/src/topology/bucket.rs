//! Parses the bucket of a region or a witness. Its keys beside `url` are folded into the URL, so that a file, a command line and a record say the same in
//! the same way.

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{Keys, Section, echo};
use super::{BucketSpec, Credentials, EmbeddedBucket};
use crate::{BucketKind, BucketUrl, OptionError, Scheme};
use std::path::PathBuf;

const BUCKET: Keys = Keys {
    known: &[
        "url",
        "listen",
        "credentials",
        "aws_region",
        "prefix",
        "ca",
        "kms_key",
        "storage_class",
        "sse",
        "acl",
        "requester_pays",
        "virtual_host",
        "limits",
        "shards",
        "hash_prefix",
    ],
};
const LIMITS: Keys = Keys { known: &["requests_per_second", "in_flight"] };
const CREDENTIALS: Keys = Keys { known: &["file", "env", "chain"] };
/// Keys that are options of the bucket's URL, with the names that they have there.
const OPTIONS: [(&str, &str); 6] = [
    ("aws_region", "region"),
    ("ca", "ca"),
    ("kms_key", "kms_key"),
    ("storage_class", "storage_class"),
    ("sse", "sse"),
    ("acl", "acl"),
];
/// Keys that are true or false, and have the same names in the URL.
const SWITCHES: [&str; 2] = ["requester_pays", "virtual_host"];

/// The bucket of a region.
pub(super) fn spec(region: &Section) -> Result<BucketSpec, TopologyError> {
    let Some(section) = region.section("bucket", &BUCKET)? else {
        return Err(region.error(Kind::MissingKey, "bucket", "is missing", "give the region a bucket: bucket = { url = ... }"));
    };
    let declared = declared_url(&section)?;
    match declared.kind() {
        BucketKind::Embedded => embedded(&section, declared),
        BucketKind::File => directory(&section, declared),
        _ => remote(&section, declared),
    }
}

/// The bucket of a volume's witness.
pub(super) fn of_witness(volume: &Section) -> Result<BucketSpec, TopologyError> {
    let mend = "name a bucket that survives the loss of any region: witness = { url = ... }";
    let Some(section) = volume.section("witness", &BUCKET)? else {
        return Err(volume.error(Kind::MissingKey, "witness", "is missing, and fencing = \"witness\" needs it", mend));
    };
    let declared = declared_url(&section)?;
    let spec = match declared.kind() {
        BucketKind::Embedded => return Err(section.error(Kind::BadValue, "url", "is embedded, so it is part of a region", mend)),
        BucketKind::File => directory(&section, declared)?,
        _ => remote(&section, declared)?,
    };
    if matches!(&spec.credentials, Credentials::File(path) if path.is_relative() && !path.starts_with("~")) {
        let mend =
            "write an absolute path, or one that begins with ~/: the nodes run on a copy of the topology in another directory";
        return Err(section.error(Kind::BadValue, "credentials", "names its file by a relative path", mend));
    }
    Ok(spec)
}

fn declared_url(section: &Section) -> Result<BucketUrl, TopologyError> {
    let text = section.required_text("url")?;
    if Scheme::of(text).is_none() {
        let (rule, mend) = (format!("is not a bucket URL{}", echo(text)), format!("write {}", Scheme::forms(|_| true)));
        return Err(section.error(Kind::BadValue, "url", rule, mend));
    }
    BucketUrl::parse(text).map_err(|error| {
        section.error(Kind::BadValue, "url", format!("is not a bucket URL{}: {}", echo(&error.url), error.rule), error.fix)
    })
}

fn embedded(section: &Section, declared: BucketUrl) -> Result<BucketSpec, TopologyError> {
    let name = declared.bucket();
    section.check_name("url", name)?;
    for key in BUCKET.known.iter().filter(|key| !matches!(**key, "url" | "listen" | "limits" | "hash_prefix")) {
        refuse(section, key, "is not for an embedded bucket", "remove it: `up` makes the bucket and its credentials")?;
    }
    let listen = section.required_listener("listen")?;
    let url = BucketUrl::parse(&format!("s3+http://{listen}/{name}")).expect("the address and the name were checked");
    Ok(BucketSpec {
        url: laid_out(section, limited(section, url)?)?,
        embedded: Some(EmbeddedBucket { name: name.to_owned(), listen }),
        credentials: Credentials::Generated,
        declared,
    })
}

fn directory(section: &Section, declared: BucketUrl) -> Result<BucketSpec, TopologyError> {
    for key in BUCKET.known.iter().filter(|key| !matches!(**key, "url" | "shards" | "hash_prefix")) {
        refuse(section, key, "is not for a directory", "remove it: file:///DIRECTORY says everything")?;
    }
    Ok(BucketSpec { url: laid_out(section, declared.clone())?, declared, embedded: None, credentials: Credentials::None })
}

fn remote(section: &Section, declared: BucketUrl) -> Result<BucketSpec, TopologyError> {
    refuse(section, "listen", "is for embedded buckets only", "remove it, or use url = \"embedded://NAME\"")?;
    let mut url = declared.clone();
    if let Some(prefix) = section.text("prefix")? {
        if !url.prefix().is_empty() {
            return Err(section.error(Kind::BadValue, "prefix", "is in the URL already", "remove it here or there"));
        }
        let wrong = |rule| {
            section.error(
                Kind::BadValue,
                "prefix",
                format!("cannot begin the names of objects{}: {rule}", echo(prefix)),
                "write for example \"prod/\"",
            )
        };
        url = url.below(prefix).map_err(|error| wrong(error.rule))?;
    }
    for (key, option) in OPTIONS {
        if let Some(value) = section.text(key)? {
            url = with_option(section, key, url, option, value)?;
        }
    }
    for key in SWITCHES {
        if let Some(is_on) = section.boolean(key)? {
            url = with_option(section, key, url, key, &is_on.to_string())?;
        }
    }
    let url = laid_out(section, limited(section, url)?)?;
    Ok(BucketSpec { url, credentials: credentials(section, declared.kind())?, declared, embedded: None })
}

fn credentials(bucket: &Section, kind: BucketKind) -> Result<Credentials, TopologyError> {
    let section = bucket.section("credentials", &CREDENTIALS)?.ok_or_else(|| bucket.missing("credentials"))?;
    match (section.text("file")?, section.text("env")?, section.text("chain")?) {
        (Some(file), None, None) => Ok(Credentials::File(PathBuf::from(file))),
        (None, Some(env), None) => Ok(Credentials::Env(env.to_owned())),
        (None, None, Some(chain)) if kind.chain() == Some(chain) => Ok(Credentials::Chain),
        (None, None, Some(other)) => {
            let mend = kind.chain().map_or("name a `file` or an `env` instead".to_owned(), |chain| format!("write {chain:?}"));
            Err(section.error(Kind::BadValue, "chain", format!("is none that this bucket has{}", echo(other)), mend))
        }
        _ => {
            let chain = kind.chain().map_or(String::new(), |chain| format!(" or {{ chain = {chain:?} }}"));
            let mend = format!("write {{ file = \"PATH\" }} or {{ env = \"PREFIX\" }}{chain}");
            Err(bucket.error(Kind::BadValue, "credentials", "must name exactly one source", mend))
        }
    }
}

/// Adds the layout to the URL. A default adds nothing, because another URL would mean another bucket.
fn laid_out(bucket: &Section, mut url: BucketUrl) -> Result<BucketUrl, TopologyError> {
    if let Some(shards) = bucket.integer("shards")?.filter(|shards| *shards != 1) {
        url = with_option(bucket, "shards", url, "shards", &shards.to_string())?;
    }
    if bucket.boolean("hash_prefix")? == Some(true) {
        url = with_option(bucket, "hash_prefix", url, "hash_prefix", "true")?;
    }
    url.check_shards().map_err(|error| bucket.error(Kind::BadValue, "url", format!("is wrong: {}", error.rule), error.fix))?;
    Ok(url)
}

/// Adds the limits to the URL.
fn limited(bucket: &Section, mut url: BucketUrl) -> Result<BucketUrl, TopologyError> {
    let Some(limits) = bucket.section("limits", &LIMITS)? else { return Ok(url) };
    for (key, option) in [("requests_per_second", "requests"), ("in_flight", "in_flight")] {
        if let Some(limit) = limits.integer(key)? {
            url = with_option(&limits, key, url, option, &limit.to_string())?;
        }
    }
    Ok(url)
}

fn with_option(section: &Section, key: &str, url: BucketUrl, option: &str, value: &str) -> Result<BucketUrl, TopologyError> {
    url.with_option(option, value).map_err(|error| match error {
        OptionError::Value { takes } => {
            section.error(Kind::BadValue, key, format!("has a wrong value{}", echo(value)), format!("it takes {takes}"))
        }
        OptionError::Foreign => section.error(Kind::BadValue, key, "is not for this kind of bucket", "remove it"),
        OptionError::Twice | OptionError::Unknown => {
            section.error(Kind::BadValue, key, "is in the URL already", "remove it here or there")
        }
    })
}

fn refuse(section: &Section, key: &str, rule: &str, mend: &str) -> Result<(), TopologyError> {
    if section.has(key) { Err(section.error(Kind::BadValue, key, rule, mend)) } else { Ok(()) }
}
