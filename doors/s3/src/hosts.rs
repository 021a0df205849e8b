//! Finds the bucket in the name of a request's host. Any other host has the bucket in the path.

use http::HeaderMap;
use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};
use std::str::FromStr;

/// A name of the DNS, without a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain(String);

impl FromStr for Domain {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Domain, &'static str> {
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        match text.split('.').all(is_label) && text.parse::<std::net::IpAddr>().is_err() {
            true => Ok(Domain(text.to_ascii_lowercase())),
            false => Err("write a host's name without a scheme and a port, such as s3.example.com"),
        }
    }
}

#[derive(Clone)]
pub(crate) struct Hosts(pub Vec<Domain>);

impl Hosts {
    /// The longest domain counts that the host is, or lies below.
    fn bucket(&self, host: &str) -> Option<String> {
        let host = host.split(':').next()?.to_ascii_lowercase();
        let below = |Domain(domain): &Domain| host.strip_suffix(domain).filter(|rest| rest.is_empty() || rest.ends_with('.'));
        self.0.iter().filter_map(below).min_by_key(|rest| rest.len())?.strip_suffix('.').map(str::to_owned)
    }

    pub fn bucket_of(&self, headers: &HeaderMap) -> Option<String> {
        self.bucket(headers.get(http::header::HOST)?.to_str().ok()?)
    }
}

impl S3Host for Hosts {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.bucket(host).into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_below_a_domain_names_a_bucket() {
        let hosts = Hosts(["example.com", "s3.example.com"].map(|text| text.parse().unwrap()).into());
        assert_eq!(hosts.bucket("a.b.S3.example.com:9000").as_deref(), Some("a.b"));
        assert!(["s3.example.com", "anexample.com", "localhost:1", "[::1]:1"].iter().all(|host| hosts.bucket(host).is_none()));
    }
}
