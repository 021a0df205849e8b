//! The options of a bucket's URL: what follows its question mark. A topology has a key for each.

use std::fmt;
use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

/// All options. One that is absent leaves the choice to the service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketOptions {
    /// The region that requests are signed for.
    pub region: Option<String>,
    /// The service's address, such as `https://storage.example`, without a slash at the end.
    pub endpoint: Option<String>,
    /// A PEM file with the only trusted certificate authorities. `None`: trust the machine's authorities.
    pub ca: Option<PathBuf>,
    /// The key that the service encrypts new objects with.
    pub kms_key: Option<String>,
    /// The storage class of new objects.
    pub storage_class: Option<String>,
    /// The kind of encryption that each upload asks S3 for.
    pub sse: Option<String>,
    /// The canned ACL of new objects in S3.
    pub acl: Option<String>,
    /// Whether the requests to S3 say that their sender pays for them.
    pub requester_pays: Option<bool>,
    /// Whether the name of an S3 bucket is part of the host's. `None`: only if the URL has no endpoint.
    pub virtual_host: Option<bool>,
    /// Most requests a second, in each process.
    pub requests: Option<NonZeroU32>,
    /// Most requests at a time, in each process.
    pub in_flight: Option<NonZeroU32>,
}

/// Why an option cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionError {
    Unknown,
    /// Only other kinds of buckets have this option.
    Foreign,
    /// The URL says this already.
    Twice,
    /// The value is invalid for this option.
    Value {
        takes: &'static str,
    },
}

/// Classes of S3 whose objects must be restored before they can be read, which takes hours.
const FROZEN: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

impl BucketOptions {
    /// The names of all options, for error messages.
    pub(crate) const NAMES: &str = "region, endpoint, ca, kms_key, storage_class, sse, acl, requester_pays, virtual_host, requests, \
                                    in_flight, shards and hash_prefix";

    /// Fills the unset options from `others`.
    pub fn or(self, others: BucketOptions) -> BucketOptions {
        BucketOptions {
            region: self.region.or(others.region),
            endpoint: self.endpoint.or(others.endpoint),
            ca: self.ca.or(others.ca),
            kms_key: self.kms_key.or(others.kms_key),
            storage_class: self.storage_class.or(others.storage_class),
            sse: self.sse.or(others.sse),
            acl: self.acl.or(others.acl),
            requester_pays: self.requester_pays.or(others.requester_pays),
            virtual_host: self.virtual_host.or(others.virtual_host),
            requests: self.requests.or(others.requests),
            in_flight: self.in_flight.or(others.in_flight),
        }
    }

    /// Sets one option from its text. Fails if the option is set already.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), OptionError> {
        let text = || Some(value.to_owned()).filter(|value| !value.is_empty() && value.chars().all(is_plain));
        let one_of = |words: [&str; 2]| text().filter(|_| words.contains(&value));
        match name {
            "region" => put(&mut self.region, text(), "a region's name, such as eu-west-1"),
            "endpoint" => put(&mut self.endpoint, endpoint(value), "https://HOST or https://HOST:PORT"),
            "ca" => {
                let path = text().map(PathBuf::from).filter(|path| path.is_absolute());
                put(&mut self.ca, path, "the full path of a PEM file, of letters, digits and -._/")
            }
            "kms_key" => put(&mut self.kms_key, text(), "the id, the ARN or an alias of a key"),
            "storage_class" => {
                let class = text().filter(|class| !FROZEN.contains(&class.as_str()));
                put(&mut self.storage_class, class, "a class whose objects can be read at once, such as STANDARD")
            }
            "sse" => put(&mut self.sse, one_of(["AES256", "aws:kms"]), "AES256 or aws:kms"),
            "acl" => put(&mut self.acl, one_of(["bucket-owner-full-control", "private"]), "bucket-owner-full-control or private"),
            "requester_pays" => put(&mut self.requester_pays, value.parse().ok(), "true or false"),
            "virtual_host" => put(&mut self.virtual_host, value.parse().ok(), "true or false"),
            "requests" => put(&mut self.requests, value.parse().ok(), "a whole number above 0"),
            "in_flight" => put(&mut self.in_flight, value.parse().ok(), "a whole number above 0"),
            _ => Err(OptionError::Unknown),
        }
    }

    /// Refuses options that cannot hold together, or for this bucket at this endpoint.
    pub(crate) fn check(&self, bucket: &str, endpoint: Option<&str>) -> Result<(), OptionError> {
        let (protocol, host) = endpoint.and_then(|endpoint| endpoint.split_once("://")).unwrap_or_default();
        let is_address = host.starts_with('[') || host.split(':').next().is_some_and(|it| it.parse::<Ipv4Addr>().is_ok());
        let takes = if self.ca.is_some() && protocol == "http" {
            "a value only for https, because http has no certificates"
        } else if self.kms_key.is_some() && self.sse.as_deref() == Some("AES256") {
            "no such value here: with `sse` AES256 the service uses its own key, and no `kms_key`"
        } else if self.virtual_host == Some(true) && (is_address || bucket.contains(['.', '_'])) {
            "no such value here: `virtual_host` needs a server with a name, and a bucket without dots and underscores"
        } else {
            return Ok(());
        };
        Err(OptionError::Value { takes })
    }
}

fn put<T>(field: &mut Option<T>, value: Option<T>, takes: &'static str) -> Result<(), OptionError> {
    match (&field, value) {
        (_, None) => Err(OptionError::Value { takes }),
        (Some(_), _) => Err(OptionError::Twice),
        (None, value) => {
            *field = value;
            Ok(())
        }
    }
}

/// Whether the character needs no escaping in an option's value.
fn is_plain(c: char) -> bool {
    c.is_alphanumeric() || "-._:/+@,~".contains(c)
}

fn endpoint(text: &str) -> Option<String> {
    let (protocol, host) = text.split_once("://")?;
    let host = host.trim_end_matches('/');
    (matches!(protocol, "http" | "https") && check_host(host).is_ok()).then(|| format!("{protocol}://{host}"))
}

/// Checks `HOST` or `HOST:PORT`. The error is the broken rule.
pub(crate) fn check_host(host: &str) -> Result<(), &'static str> {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !name.is_empty() && !port.ends_with(']') => {
            if port.parse::<u16>().is_err() {
                return Err("the port is not a number from 0 to 65535");
            }
            name
        }
        _ => host,
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let bracketed = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    let known = match bracketed {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !name.is_empty() && name.chars().all(plain),
    };
    if known { Ok(()) } else { Err("the host is missing, or is neither a name nor an address") }
}

/// As a URL has them: `?region=eu-west-1&in_flight=64`. Nothing if there are none.
impl fmt::Display for BucketOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |number: Option<NonZeroU32>| number.map(|number| number.to_string());
        let all = [
            ("region", self.region.clone()),
            ("endpoint", self.endpoint.clone()),
            ("ca", self.ca.as_deref().and_then(Path::to_str).map(str::to_owned)),
            ("kms_key", self.kms_key.clone()),
            ("storage_class", self.storage_class.clone()),
            ("sse", self.sse.clone()),
            ("acl", self.acl.clone()),
            ("requester_pays", self.requester_pays.map(|is_on| is_on.to_string())),
            ("virtual_host", self.virtual_host.map(|is_on| is_on.to_string())),
            ("requests", number(self.requests)),
            ("in_flight", number(self.in_flight)),
        ];
        let set = all.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        set.enumerate().try_for_each(|(at, (name, value))| write!(f, "{}{name}={value}", if at == 0 { '?' } else { '&' }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_come_back_from_their_text() {
        let set = [
            ("in_flight", "64"),
            ("ca", "/etc/farshore/ca.pem"),
            ("kms_key", "arn:aws:kms:eu-west-1:111122223333:alias/farshore"),
            ("region", "eu-west-1"),
            ("requests", "3000"),
            ("endpoint", "https://storage.example:9000/"),
            ("storage_class", "STANDARD_IA"),
            ("sse", "aws:kms"),
            ("acl", "bucket-owner-full-control"),
            ("requester_pays", "true"),
            ("virtual_host", "false"),
        ];
        let mut options = BucketOptions::default();
        set.iter().for_each(|(name, value)| options.set(name, value).unwrap());
        let text = options.to_string();
        assert!(text.starts_with("?region=eu-west-1&endpoint=https://storage.example:9000&ca=/etc/farshore/ca.pem&"), "{text}");
        let mut again = BucketOptions::default();
        text[1..]
            .split('&')
            .for_each(|pair| again.set(pair.split_once('=').unwrap().0, pair.split_once('=').unwrap().1).unwrap());
        assert_eq!(again, options);
        assert_eq!(BucketOptions::default().to_string(), "");
    }

    #[test]
    fn wrong_values_say_what_to_write() {
        let wrong = [
            ("region", ""),
            ("region", "a&b"),
            ("endpoint", "storage.example"),
            ("endpoint", "https://h:99999"),
            ("ca", "ca.pem"),
            ("storage_class", "DEEP_ARCHIVE"),
            ("sse", "aes256"),
            ("acl", "public-read"),
            ("requester_pays", ""),
            ("requests", "0"),
            ("in_flight", "-1"),
        ];
        for (name, value) in wrong {
            let error = BucketOptions::default().set(name, value).unwrap_err();
            assert!(matches!(error, OptionError::Value { takes } if !takes.is_empty()), "{name}={value}: {error:?}");
        }
        let mut options = BucketOptions::default();
        assert_eq!(options.set("secret", "x"), Err(OptionError::Unknown));
        options.set("region", "a").unwrap();
        assert_eq!(options.set("region", "a"), Err(OptionError::Twice));
    }
}
