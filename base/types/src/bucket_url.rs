//! Parses the URLs of buckets, for topologies and for clients.
//!
//! `embedded://NAME` is a bucket whose server the world runs; only the topology knows its address. `file:///DIRECTORY` is a local
//! directory. All other URLs may end in a key prefix: `s3://bucket[/prefix]`, `s3+http://host:port/bucket[/prefix]`. They may
//! also have [`BucketOptions`], such as `?region=R`. So a URL says everything about a bucket but its keys (law 31), and can be
//! printed anywhere.
//!
//! A scheme with `+http` or `+https` names a self-hosted server, and the others name clouds. Only clouds use environment variables, such as
//! `HTTPS_PROXY`.

use crate::BucketLayout;
use crate::bucket_options::{BucketOptions, OptionError, check_host};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// Requests are signed for this region if the URL names none. Servers with a single region accept any.
const REGION_DEFAULT: &str = "us-east-1";

/// The kind of storage behind a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketKind {
    /// An S3 server that the world runs itself.
    Embedded,
    S3,
    Gcs,
    Azure,
    /// A further store, through Apache OpenDAL.
    OpenDal,
    File,
}

impl BucketKind {
    /// The cargo feature that a program needs for such buckets; `None` if every program has them.
    pub fn feature(self) -> Option<&'static str> {
        match self {
            BucketKind::Gcs => Some("google"),
            BucketKind::Azure => Some("azure"),
            BucketKind::OpenDal => Some("opendal"),
            BucketKind::Embedded | BucketKind::S3 | BucketKind::File => None,
        }
    }

    /// The name of the cloud's own chain of credentials in a topology.
    pub fn chain(self) -> Option<&'static str> {
        match self {
            BucketKind::S3 => Some("aws"),
            BucketKind::Gcs => Some("google"),
            BucketKind::Azure => Some("azure"),
            BucketKind::Embedded | BucketKind::OpenDal | BucketKind::File => None,
        }
    }

    /// Whether such a bucket could not honour the option.
    fn lacks(self, option: &str) -> bool {
        matches!(
            (self, option),
            (BucketKind::File, _)
                | (BucketKind::Azure, "region")
                | (BucketKind::Gcs, "region" | "ca")
                | (BucketKind::OpenDal, "kms_key" | "storage_class")
        ) || (self != BucketKind::S3 && matches!(option, "sse" | "acl" | "requester_pays" | "virtual_host"))
    }
}

/// A URL scheme, and who supports it.
#[derive(Debug, PartialEq, Eq)]
pub struct Scheme {
    /// The part before `://`.
    pub name: &'static str,
    pub kind: BucketKind,
    /// The form of such a URL, for error messages.
    pub form: &'static str,
    /// Whether clients open such a bucket by its URL.
    pub opened: bool,
}

/// All schemes. A program opens some of them only if it has their [`BucketKind::feature`].
pub static SCHEMES: [Scheme; 10] = [
    Scheme { name: "embedded", kind: BucketKind::Embedded, form: "embedded://NAME with a `listen`", opened: false },
    Scheme { name: "s3", kind: BucketKind::S3, form: "s3://BUCKET", opened: true },
    Scheme { name: "s3+http", kind: BucketKind::S3, form: "s3+http://HOST:PORT/BUCKET", opened: true },
    Scheme { name: "s3+https", kind: BucketKind::S3, form: "s3+https://HOST:PORT/BUCKET", opened: true },
    Scheme { name: "file", kind: BucketKind::File, form: "file:///DIRECTORY", opened: true },
    Scheme { name: "gs", kind: BucketKind::Gcs, form: "gs://BUCKET", opened: true },
    Scheme { name: "az", kind: BucketKind::Azure, form: "az://ACCOUNT/CONTAINER", opened: true },
    Scheme { name: "az+http", kind: BucketKind::Azure, form: "az+http://HOST:PORT/ACCOUNT/CONTAINER", opened: true },
    Scheme { name: "az+https", kind: BucketKind::Azure, form: "az+https://HOST:PORT/ACCOUNT/CONTAINER", opened: true },
    Scheme { name: "opendal", kind: BucketKind::OpenDal, form: "opendal://SERVICE/BUCKET", opened: true },
];

impl Scheme {
    /// The scheme of a URL, whose rest may be invalid; `None` if the scheme is missing or unknown.
    pub fn of(url: &str) -> Option<&'static Scheme> {
        let (name, _) = url.split_once("://")?;
        SCHEMES.iter().find(|scheme| scheme.name == name)
    }

    /// The forms of the selected schemes as `A, B or C`, for error messages.
    pub fn forms(of: impl Fn(&Scheme) -> bool) -> String {
        let forms: Vec<&str> = SCHEMES.iter().filter(|scheme| of(scheme)).map(|scheme| scheme.form).collect();
        match forms.split_last() {
            Some((last, [])) => (*last).to_owned(),
            Some((last, others)) => format!("{} or {last}", others.join(", ")),
            None => String::new(),
        }
    }
}

/// A parsed URL of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    scheme: &'static Scheme,
    /// The text between the scheme and the options, without a slash at the end.
    location: String,
    /// The server that `location` begins with, such as `http://127.0.0.1:7301`.
    server: Option<String>,
    /// The part before the bucket's name: an account of Azure, or a service of OpenDAL.
    namespace: String,
    bucket: String,
    prefix: String,
    options: BucketOptions,
    layout: BucketLayout,
}

/// An invalid bucket URL: the rule that it breaks, and how to correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bucket URL `{url}` is wrong: {rule}; {fix}")]
pub struct BucketUrlError {
    /// The URL without user information and options, which may hold secrets.
    pub url: String,
    pub rule: &'static str,
    pub fix: String,
}

impl BucketUrl {
    /// Parses a URL.
    pub fn parse(text: &str) -> Result<BucketUrl, BucketUrlError> {
        let wrong = |rule, fix: &str| wrong(text, rule, fix);
        let forms = || format!("write {}", Scheme::forms(|scheme| scheme.opened));
        let (name, rest) = text.split_once("://").ok_or_else(|| wrong("it has no scheme", &forms()))?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        if rest.split('/').next().is_some_and(|host| host.contains('@')) {
            return Err(wrong("it carries credentials", "pass them in the environment or in a file"));
        }
        if text.chars().any(|c| c.is_control() || c.is_whitespace()) {
            return Err(wrong("it contains a space or a control character", "remove it"));
        }
        let scheme = Scheme::of(text).ok_or_else(|| wrong("the scheme is unknown", &forms()))?;
        let (server, path) = match (scheme.kind, name.split_once('+')) {
            (BucketKind::File, _) => return parse_file(text, scheme, rest)?.with_query(text, query),
            (BucketKind::Embedded, _) if rest.trim_end_matches('/').contains('/') || text.contains('?') => {
                return Err(wrong("an embedded bucket has a name and nothing after it", "write embedded://NAME"));
            }
            (_, Some((_, protocol))) => {
                let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
                check_host(host).map_err(|rule| wrong(rule, &format!("write {}", scheme.form)))?;
                (Some(format!("{protocol}://{host}")), path)
            }
            _ => (None, rest),
        };
        let (namespace, path) = parse_namespace(text, scheme, path)?;
        let (bucket, prefix) = parse_bucket(text, scheme, path)?;
        let (location, options) = (rest.trim_end_matches('/').to_owned(), BucketOptions::default());
        BucketUrl { scheme, location, server, namespace, bucket, prefix, options, layout: BucketLayout::PLAIN }
            .with_query(text, query)
    }

    /// Adds the options that follow the question mark in `text`.
    fn with_query(self, text: &str, query: &str) -> Result<BucketUrl, BucketUrlError> {
        let wrong = |rule, fix: &str| wrong(text, rule, fix);
        query.split('&').filter(|pair| !pair.is_empty()).try_fold(self, |url, pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            url.with_option(name, value).map_err(|error| match error {
                OptionError::Unknown => wrong("it has an unknown option", &format!("the options are {}", BucketOptions::NAMES)),
                OptionError::Foreign => {
                    wrong("it has an option that is not for this kind of bucket", &format!("remove `{name}`"))
                }
                OptionError::Twice => wrong("it says something twice", &format!("say `{name}` once")),
                OptionError::Value { takes } => wrong("an option has a wrong value", &format!("`{name}` takes {takes}")),
            })
        })
    }

    /// The same bucket with one more option, by its name in a URL.
    pub fn with_option(mut self, name: &str, value: &str) -> Result<BucketUrl, OptionError> {
        if BucketLayout::has_option(name) {
            return self.layout.set(name, value, &self.location).map(|()| self);
        }
        if name == "endpoint" && self.server.is_some() {
            return Err(OptionError::Twice);
        }
        if self.kind().lacks(name) {
            return Err(OptionError::Foreign);
        }
        if self.kind() == BucketKind::Azure && name == "storage_class" && !matches!(value, "Hot" | "Cool" | "Cold") {
            return Err(OptionError::Value { takes: "a tier whose objects can be read at once: Hot, Cool or Cold" });
        }
        self.options.set(name, value)?;
        self.options.check(&self.bucket, self.endpoint())?;
        Ok(self)
    }

    /// The same bucket, where all names of objects begin with `prefix` and a slash.
    pub fn below(&self, prefix: &str) -> Result<BucketUrl, BucketUrlError> {
        if prefix.contains('?') {
            return Err(wrong(&self.to_string(), "the prefix has a question mark", "remove it"));
        }
        BucketUrl::parse(&format!("{}://{}/{prefix}{}", self.scheme.name, self.location, self.query()))
    }

    /// The options and the layout with their question mark; empty if there are none.
    fn query(&self) -> String {
        let join = |query: String, option| format!("{query}{}{option}", if query.is_empty() { '?' } else { '&' });
        self.layout.options().fold(self.options.to_string(), join)
    }

    pub fn layout(&self) -> BucketLayout {
        self.layout
    }

    /// The single buckets behind this URL, in order and without a layout.
    pub fn shards(&self) -> Vec<BucketUrl> {
        let plain = BucketUrl { layout: BucketLayout::PLAIN, ..self.clone() };
        let shard = |number: u16| {
            let name = |text: &String| text.replace(BucketLayout::NUMBER, &number.to_string());
            BucketUrl { location: name(&self.location), bucket: name(&self.bucket), prefix: name(&self.prefix), ..plain.clone() }
        };
        if self.layout.shards > 1 { (0..self.layout.shards).map(shard).collect() } else { vec![plain] }
    }

    /// Refuses a bucket's name with `%d` and without `shards`. A topology adds that option to a URL that was parsed without it.
    pub fn check_shards(&self) -> Result<(), BucketUrlError> {
        let lacks = self.layout.shards == 1 && self.bucket.contains(BucketLayout::NUMBER);
        if lacks {
            Err(wrong(&self.to_string(), "it has %d and no shards", "say with `shards` how many buckets there are"))
        } else {
            Ok(())
        }
    }

    /// Whether both URLs lead to the same objects, whatever their options are. The layout is part of the location.
    pub fn has_location_of(&self, other: &BucketUrl) -> bool {
        let identity = |url: &BucketUrl| (url.kind(), url.endpoint().map(str::to_owned), url.bucket.clone(), url.prefix.clone());
        identity(self) == identity(other) && (&self.namespace, self.layout) == (&other.namespace, other.layout)
    }

    pub fn scheme(&self) -> &'static Scheme {
        self.scheme
    }

    pub fn kind(&self) -> BucketKind {
        self.scheme.kind
    }

    /// Whether the URL names an endpoint that is called without TLS.
    pub fn is_plain_http(&self) -> bool {
        self.endpoint().is_some_and(|endpoint| endpoint.starts_with("http://"))
    }

    /// The service's address; `None` for the cloud's default.
    pub fn endpoint(&self) -> Option<&str> {
        self.server.as_deref().or(self.options.endpoint.as_deref())
    }

    /// The region that requests are signed for.
    pub fn region(&self) -> &str {
        self.options.region.as_deref().unwrap_or(REGION_DEFAULT)
    }

    pub fn options(&self) -> &BucketOptions {
        &self.options
    }

    /// The same bucket with these options, which override the URL's own.
    pub fn with_options(self, options: BucketOptions) -> BucketUrl {
        BucketUrl { options: options.or(self.options), ..self }
    }

    /// Whether the bucket is in a cloud, and not on a self-hosted server.
    pub fn is_cloud(&self) -> bool {
        self.server.is_none() && !matches!(self.kind(), BucketKind::File | BucketKind::Embedded)
    }

    /// The account of an Azure bucket, or the service of an OpenDAL bucket; empty for other kinds.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The bucket's name; empty for a `file` URL.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The prefix of all object names: empty, or ends in a slash. For a `file` URL, the directory without its first slash.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The directory of a `file` URL.
    pub fn directory(&self) -> Option<PathBuf> {
        (self.kind() == BucketKind::File).then(|| Path::new("/").join(&self.prefix))
    }
}

fn wrong(text: &str, rule: &'static str, fix: &str) -> BucketUrlError {
    BucketUrlError { url: printable(text), rule, fix: fix.to_owned() }
}

/// Splits `ACCOUNT/` or `SERVICE/` from the paths that begin with one.
fn parse_namespace<'a>(text: &str, scheme: &Scheme, path: &'a str) -> Result<(String, &'a str), BucketUrlError> {
    if !matches!(scheme.kind, BucketKind::Azure | BucketKind::OpenDal) {
        return Ok((String::new(), path));
    }
    let (name, rest) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-') {
        let rule = "its account or service is not a name of lower-case letters, digits and dashes";
        return Err(wrong(text, rule, &format!("write {}", scheme.form)));
    }
    Ok((name.to_owned(), rest))
}

/// Splits `BUCKET/PREFIX`. The prefix gets a slash at its end, unless it is empty.
fn parse_bucket(text: &str, scheme: &Scheme, path: &str) -> Result<(String, String), BucketUrlError> {
    let wrong = |rule, fix| Err(wrong(text, rule, fix));
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.' || c == '_';
    if bucket.is_empty() {
        return wrong("it names no bucket", &format!("write {}", scheme.form));
    }
    if !(3..=63).contains(&bucket.len()) || !bucket.replace(BucketLayout::NUMBER, "0").chars().all(plain) {
        return wrong("the bucket's name is not 3 to 63 lower-case letters, digits, dots or dashes", "correct the name");
    }
    let prefix = prefix.trim_end_matches('/');
    if prefix.split('/').any(|part| matches!(part, "." | "..")) || prefix.contains("//") || prefix.starts_with('/') {
        return wrong("the prefix has a part that is empty, `.` or `..`", "remove that part");
    }
    let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
    Ok((bucket.to_owned(), prefix))
}

fn parse_file(text: &str, scheme: &'static Scheme, rest: &str) -> Result<BucketUrl, BucketUrlError> {
    let wrong = |rule, fix| Err(wrong(text, rule, fix));
    let Some(path) = rest.strip_prefix('/') else {
        return wrong("the directory is not absolute", "write file:///DIRECTORY, with three slashes");
    };
    let path = path.trim_end_matches('/');
    if path.is_empty() || path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return wrong("the directory is the root or has a part that is empty, `.` or `..`", "write the full path");
    }
    Ok(BucketUrl {
        scheme,
        location: format!("/{path}"),
        server: None,
        namespace: String::new(),
        bucket: String::new(),
        prefix: path.to_owned(),
        options: BucketOptions::default(),
        layout: BucketLayout::PLAIN,
    })
}

/// The URL without user information and options, which may hold a secret by mistake.
fn printable(text: &str) -> String {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let rest = rest.split('?').next().unwrap_or_default();
    let rest = rest.rsplit_once('@').map_or(rest, |(_, behind)| behind);
    if scheme.is_empty() { rest.to_owned() } else { format!("{scheme}://{rest}") }
}

impl FromStr for BucketUrl {
    type Err = BucketUrlError;

    fn from_str(text: &str) -> Result<BucketUrl, BucketUrlError> {
        BucketUrl::parse(text)
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme.name, self.location, self.query())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_known_forms_are_taken_apart() {
        let url = BucketUrl::parse("s3+http://127.0.0.1:7301/us-east/vol/a/").unwrap();
        assert_eq!(url.kind(), BucketKind::S3);
        assert_eq!((url.endpoint(), url.bucket(), url.prefix()), (Some("http://127.0.0.1:7301"), "us-east", "vol/a/"));
        let url = BucketUrl::parse("s3://data?region=eu-west-1&endpoint=https://s3.example").unwrap();
        assert_eq!((url.endpoint(), url.region(), url.prefix()), (Some("https://s3.example"), "eu-west-1", ""));
        let url = BucketUrl::parse("file:///var/data/").unwrap();
        assert_eq!(url.directory(), Some(PathBuf::from("/var/data")));
        assert_eq!(BucketUrl::parse("gs://data/x").unwrap().kind(), BucketKind::Gcs);
        let url = BucketUrl::parse("az://mine/data/x").unwrap();
        assert_eq!((url.kind(), url.namespace(), url.bucket(), url.prefix()), (BucketKind::Azure, "mine", "data", "x/"));
        assert!(!url.has_location_of(&BucketUrl::parse("az://yours/data/x").unwrap()));
        assert_eq!(BucketUrl::parse("s3+http://[::1]:80/abc").unwrap().endpoint(), Some("http://[::1]:80"));
        assert_eq!(BucketUrl::parse("s3+https://host/abc").unwrap().endpoint(), Some("https://host"));
    }

    #[test]
    fn a_url_with_options_comes_back_from_its_text() {
        let parse = |text: &str| BucketUrl::parse(text).unwrap();
        let url = parse("s3://data/prod/?kms_key=alias/x&region=eu-west-1");
        assert_eq!(url.to_string(), "s3://data/prod?region=eu-west-1&kms_key=alias/x");
        assert_eq!(parse(&url.to_string()), url);
        let plain = parse("s3://data?region=eu-west-1").with_option("kms_key", "alias/x").unwrap();
        assert_eq!(plain.below("prod/").unwrap(), url);
        assert!(plain.below("/prod").is_err() && plain.below("prod?region=x").is_err());
        assert!(url.has_location_of(&parse("s3://data/prod")) && !url.has_location_of(&plain));
        assert!(parse("s3://data?endpoint=https://h").has_location_of(&parse("s3+https://h/data")));
        assert!(url.is_cloud() && !parse("s3+https://h/data").is_cloud() && !parse("file:///data").is_cloud());
    }

    #[test]
    fn wrong_urls_name_the_rule_and_the_fix() {
        let wrong = [
            "",
            "bucket",
            "http://x/y",
            "s3://",
            "s3://AB",
            "s3://Upper",
            "s3+http:///bucket",
            "s3+http://h:99999/bucket",
            "s3+http://h:1",
            "file://relative/x",
            "file:///",
            "file:///a/../b",
            "s3://abc/a/../b",
            "s3://abc//x",
            "s3://abc?unknown=1",
            "s3://abc?region=",
            "s3://abc?region=a&region=a",
            "s3+https://h/abc?endpoint=https://i",
            "s3+http://h/abc?ca=/ca.pem",
            "s3://abc?ca=/ca.pem&endpoint=http://h",
            "az://data",
            "az://a.example/data",
            "az://mine/data?region=x",
            "az://mine/data?storage_class=Archive",
            "gs://data?ca=/ca.pem",
            "opendal://oss/data?kms_key=x",
            "gs://data?requester_pays=true",
            "s3://abc?sse=AES256&kms_key=x",
            "s3://a.c?virtual_host=true",
            "s3://abc?virtual_host=true&endpoint=http://10.0.0.1:9000",
            "file:///a?x",
            "s3://a bc",
            "s3+http://h o/abc",
            "s3+http://[x]/abc",
            "embedded://",
            "embedded://us-east/x",
            "embedded://us-east?region=x",
        ];
        for text in wrong {
            let error = BucketUrl::parse(text).expect_err(text);
            assert!(!error.rule.is_empty() && !error.fix.is_empty());
        }
    }

    #[test]
    fn a_slash_at_the_end_makes_no_other_bucket() {
        for text in ["embedded://us-east", "s3+http://127.0.0.1:7301/us-east", "s3://data/x", "file:///var/data"] {
            assert_eq!(BucketUrl::parse(&format!("{text}/")).unwrap(), BucketUrl::parse(text).unwrap());
        }
    }

    #[test]
    fn what_messages_tell_to_write_is_understood() {
        for scheme in &SCHEMES {
            let form = scheme.form.split(' ').next().unwrap();
            let url = form.replace("HOST:PORT", "localhost:80").to_lowercase();
            assert_eq!(BucketUrl::parse(&url).unwrap().scheme(), scheme, "{url}");
        }
        assert_eq!(Scheme::forms(|scheme| matches!(scheme.name, "s3" | "gs")), "s3://BUCKET or gs://BUCKET");
    }

    #[test]
    fn credentials_in_a_url_are_refused_and_not_shown() {
        let error = BucketUrl::parse("s3+http://key:canary@host:1/bucket").unwrap_err();
        assert_eq!(error.rule, "it carries credentials");
        assert!(!error.to_string().contains("canary"), "{error}");
        let error = BucketUrl::parse("s3://bucket?secret=canary").unwrap_err();
        assert!(!error.to_string().contains("canary"), "{error}");
    }
}
