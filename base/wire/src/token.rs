//! The secret of a token, and the file that gives a client all that it needs (decision 0092).
//!
//! A secret is `fst_ID_RANDOM`, with 256 random bits. Clusters keep only its hash.

use crate::tls::{self, Identity, IdentityError, Material};
use farshore_types::{Access, Token, TokenId};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::Path;

const PREFIX: &str = "fst_";
/// Version of the file's format.
const FORMAT: u32 = 1;

/// The secret that is made of these random bytes.
pub fn secret(id: TokenId, random: [u8; 32]) -> String {
    format!("{PREFIX}{id}_{}", blake3::Hash::from_bytes(random).to_hex())
}

/// The hash that a cluster keeps in place of a secret.
pub fn hash(secret: &[u8]) -> [u8; 32] {
    *blake3::hash(secret).as_bytes()
}

/// The id in a secret; `None` if the bytes are no secret.
pub fn id_of(secret: &[u8]) -> Option<TokenId> {
    TokenId::parse(std::str::from_utf8(secret).ok()?.strip_prefix(PREFIX)?.split_once('_')?.0)
}

/// Whether this is the token's secret. The time that it takes does not depend on how much of it is right.
pub fn is_secret_of(secret: &[u8], token: &Token) -> bool {
    blake3::hash(secret) == token.hash
}

/// Reads a network in CIDR notation, or a single address.
pub fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// Whether a token with these [networks](Token::from) may be used from this address.
pub fn allows_address(from: &[String], address: IpAddr) -> bool {
    let contains = |text: &String| network(text).is_some_and(|network| network.contains(&address.to_canonical()));
    from.is_empty() || from.iter().any(contains)
}

/// A token file, which is TOML. Without a `token` its certificate is an operator's.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenFile {
    farshore_token: u32,
    pub world: String,
    /// Nodes that a client asks for the others, as `host:port`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The access that the token allows, so that a client does not try more. Clusters do not rely on this field.
    pub access: Option<Access>,
    pub background_jobs: Option<bool>,
    /// A program that does not know this key refuses the file, so no server accepts its keys without checking.
    pub gateway_user: Option<GatewayUser>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    token: String,
    authority: String,
    certificate: String,
    key: String,
    /// Credentials that the operator has added. Its clients reach all other buckets through the nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<BucketKeys>,
}

/// The user as whom the keys of a token act at a gateway or a WebDAV server. It is written `UID:GID`, with further groups after commas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GatewayUser {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
}

impl TryFrom<String> for GatewayUser {
    type Error = &'static str;

    fn try_from(text: String) -> Result<GatewayUser, Self::Error> {
        const FORM: &str = "write the numbers as UID:GID, with further groups after commas, such as 1000:100,27";
        // The highest number means "no change" to chown(2).
        let id = |text: &str| text.parse().ok().filter(|id| *id != u32::MAX).ok_or(FORM);
        let (uid, groups) = text.split_once(':').ok_or(FORM)?;
        let mut groups = groups.split(',').map(id).collect::<Result<Vec<u32>, _>>()?;
        Ok(GatewayUser { uid: id(uid)?, gid: groups.remove(0), groups })
    }
}

impl From<GatewayUser> for String {
    fn from(GatewayUser { uid, gid, groups }: GatewayUser) -> String {
        groups.iter().fold(format!("{uid}:{gid}"), |text, group| format!("{text},{group}"))
    }
}

/// The keys for the bucket at one URL.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketKeys {
    pub url: String,
    /// The text of a file of keys; `None`: what the cloud's own tools use on the client's machine.
    pub keys: Option<String>,
}

impl TokenFile {
    pub fn of(Material { world, authority, certificate, key, token }: Material) -> TokenFile {
        TokenFile { farshore_token: FORMAT, world, token, authority, certificate, key, ..TokenFile::default() }
    }

    /// The same file for another token.
    #[doc(hidden)]
    pub fn with_secret(self, token: String) -> TokenFile {
        TokenFile { token, ..self }
    }

    pub fn read(file: &Path) -> Result<TokenFile, IdentityError> {
        TokenFile::parse(&tls::read(file)?).map_err(|why| IdentityError { file: file.to_owned(), why })
    }

    /// The error never quotes the text.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Result<TokenFile, String> {
        let parsed: TokenFile = toml::from_str(text).map_err(|error| {
            let line = error.span().map_or(1, |span| text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1);
            format!("it is no token file, from line {line} on")
        })?;
        match parsed.farshore_token {
            FORMAT => Ok(parsed),
            other => Err(format!("it has format {other}; this version reads format {FORMAT}")),
        }
    }

    pub fn material(self) -> Material {
        let TokenFile { world, token, authority, certificate, key, .. } = self;
        Material { world, authority, certificate, key, token }
    }

    /// The file's text. Not to be printed.
    pub fn text(&self) -> String {
        let body = toml::to_string_pretty(self).expect("plain data always serialises");
        format!("# Whoever can read this file has its rights.\n{body}")
    }

    /// The access key and the secret key with which programs use this token at a gateway. Neither reveals the token's secret, and
    /// clusters, which have only its hash, cannot derive them. `None` if the file has no token.
    pub fn access_keys(&self) -> Option<(String, String)> {
        let secret = blake3::Hash::from_bytes(blake3::derive_key("farshore 2026-12-28 secret key", self.token.as_bytes()));
        Some((format!("FS{}", id_of(self.token.as_bytes())?).to_uppercase(), secret.to_hex()[..40].to_owned()))
    }

    /// Whether it has a token's secret.
    pub fn has_secret(&self) -> bool {
        !self.token.is_empty()
    }
}

impl Identity {
    /// The identity in a token file.
    pub fn of_token_file(file: &Path) -> Result<Identity, IdentityError> {
        let path = file.to_owned();
        Identity::following(file, move || TokenFile::read(&path).map(TokenFile::material))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::Grant;

    #[test]
    fn only_the_secret_itself_and_only_from_its_networks_is_a_token() {
        let id = TokenId([7; 8]);
        let (right, wrong) = (secret(id, [1; 32]), secret(id, [2; 32]));
        let (name, subdir, from) = (String::new(), String::new(), vec!["10.1.0.0/16".into(), "::1".into()]);
        let token = Token { id, hash: hash(right.as_bytes()), name, grant: Grant::ALL, subdir, from, expires: None };
        assert_eq!([right.as_bytes(), b"fst_07_x", b"\xff"].map(id_of), [Some(id), None, None]);
        assert_eq!(
            [right.as_bytes(), wrong.as_bytes(), &token.hash].map(|text| is_secret_of(text, &token)),
            [true, false, false]
        );
        let allows = |address: &str| allows_address(&token.from, address.parse().unwrap());
        assert_eq!(["10.1.2.3", "::ffff:10.1.2.3", "::1", "10.2.0.1", "::2"].map(allows), [true, true, true, false, false]);
    }

    #[test]
    fn laws_26_and_31_a_file_keeps_its_format_and_no_error_quotes_it() {
        let directory = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            std::fs::write(directory.path().join("token"), text).unwrap();
            TokenFile::read(&directory.path().join("token"))
        };
        let golden = "farshore_token = 1\nworld = \"w\"\nnodes = [\"h:1\"]\naccess = \"read-only\"\nbackground_jobs = false\n\
                      token = \"canary\"\nauthority = \"a\"\ncertificate = \"c\"\nkey = \"k\"\n\n[[buckets]]\nurl = \"s3://b\"\nkeys = \"x\"\n";
        assert!(read(golden).is_ok_and(|file| file.text().ends_with(golden)));
        let with_user = |user: &str| golden.replace("token = \"canary", &format!("gateway_user = \"{user}\"\ntoken = \"canary"));
        let file = read(&with_user("1000:100,4,27")).unwrap();
        assert_eq!(file.gateway_user, Some(GatewayUser { uid: 1000, gid: 100, groups: vec![4, 27] }));
        assert!(file.text().ends_with(&with_user("1000:100,4,27")));
        assert!(["", "1000", "ada:100", "1000:", "1:2,", "4294967295:1"].iter().all(|wrong| read(&with_user(wrong)).is_err()));
        farshore_mutate::each(golden.as_bytes(), |bytes| toml::from_slice::<TokenFile>(bytes).is_ok());
        for (broken, says) in [(golden.replace("\"canary\"", "canary"), "line 6"), (golden.replace("= 1", "= 2"), "format 2")] {
            let error = read(&broken).map(drop).unwrap_err().to_string();
            assert!(error.contains(says) && !error.contains("canary"), "{error}");
        }
    }
}
