//! Tokens, which say who may do what in a volume.

use crate::caller::{CALL_DEADLINE, all_addresses};
use crate::deployment::tls;
use crate::zones::anchors::is_announced;
use crate::zones::paths::{PathNames, is_unnamed};
use crate::{Deployment, Error, io_error};
use farshore_macros::boxed;
use farshore_objects::Credentials;
use farshore_types::name::{names_of, text};
use farshore_types::zone::ZoneId;
use farshore_types::{Access, Grant, Ino, LogTime, Token, TokenId, rfc3339};
use farshore_wire::admin::AdminCall;
use farshore_wire::authority::LIFETIME_MAX;
use farshore_wire::tls::{Holder, Identity, Material};
use farshore_wire::token::{self, BucketKeys, TokenFile};
use futures::future::join_all;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A token's certificate outlives the token by this much, so that the client can still connect and learn that its token has expired.
const CERTIFICATE_SPARE: Duration = Duration::from_secs(7 * 86_400);
/// How long an operation waits for the mirrors to apply its change, and the pause between two queries.
const MIRROR_WAIT: Duration = Duration::from_secs(5);
const MIRROR_POLL: Duration = Duration::from_millis(50);
/// How long it waits for the zones of a token's directory, which allows for an election.
const ZONE_WAIT: Duration = Duration::from_secs(20);

/// The options of [`Deployment::create_token`]. [`TokenOptions::new`] gives the defaults.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TokenOptions {
    pub volume: String,
    pub access: Access,
    /// The file that is written. Only a client's token file is replaced.
    pub out: PathBuf,
    /// Whether it also makes operators' calls. Such a token reads and writes the whole volume.
    pub is_operator: bool,
    /// The directory that its clients see as the root.
    pub subdir: String,
    /// The networks from which it may be used, such as `10.1.0.0/16`. An empty list means all.
    pub from: Vec<String>,
    /// How long it is valid. `None` means until it is revoked.
    pub expires: Option<Duration>,
    /// Whether its clients copy blocks and merge small writes. Only those of a read-write token can.
    pub background_jobs: bool,
    /// The user whose permissions its keys have at a gateway or a WebDAV server. Without one, those check no permissions.
    pub gateway_user: Option<token::GatewayUser>,
    /// Its purpose. The default is the name of its file.
    pub name: Option<String>,
    /// Credentials for the buckets of some regions, by the region's name. They reach all that the bucket has, also after a revocation. Without
    /// them the nodes sign each request, as far as the token allows it.
    pub credentials: Vec<(String, Credentials)>,
    /// The client's certificate, if this machine lacks the CA's key.
    pub certificate: Option<CertificateFiles>,
}

impl TokenOptions {
    /// A token for the whole volume and for any network, which does not expire.
    pub fn new(volume: impl Into<String>, access: Access, out: impl Into<PathBuf>) -> TokenOptions {
        TokenOptions {
            volume: volume.into(),
            access,
            out: out.into(),
            is_operator: false,
            subdir: "/".to_owned(),
            from: vec![],
            expires: None,
            background_jobs: true,
            gateway_user: None,
            name: None,
            credentials: vec![],
            certificate: None,
        }
    }
}

/// The files of a certificate and of its key.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// A token without its secret. The fields mean what those of [`TokenOptions`] do.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TokenInfo {
    pub id: String,
    pub name: String,
    pub access: Access,
    pub operator: bool,
    /// The present path of its directory, which may have been renamed. It is `(removed)` if that is gone for good, and `inode N` if a zone
    /// has not answered.
    pub subdir: String,
    pub from: Vec<String>,
    pub background_jobs: bool,
    /// When it expires, as RFC 3339 writes it.
    pub expires: Option<String>,
    pub expired: bool,
}

impl TokenInfo {
    fn of(token: Token) -> TokenInfo {
        TokenInfo {
            expired: token.has_expired(now()),
            id: token.id.to_string(),
            name: token.name,
            access: token.grant.access,
            operator: token.grant.is_operator,
            subdir: token.subdir,
            from: token.from,
            background_jobs: token.grant.background_jobs,
            expires: token.expires.map(|at| rfc3339(at.0)),
        }
    }
}

/// The tokens that one cluster knows.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TokenList {
    pub tokens: Vec<TokenInfo>,
    /// How old a mirror's list may be. `None` if it does not hear its primary.
    pub age_seconds: Option<f64>,
}

/// The outcome of [`Deployment::create_token`] and [`Deployment::revoke_token`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TokenChange {
    pub token: TokenInfo,
    /// The regions whose clusters have not confirmed the change yet. It takes effect there when they have caught up.
    pub unconfirmed: Vec<String>,
}

impl Deployment {
    /// Makes a token, and writes the file that has all that its clients need.
    #[boxed]
    pub async fn create_token(&self, options: &TokenOptions) -> Result<TokenChange, Error> {
        let part = &self.for_volume(Some(&options.volume))?;
        if options.out.exists() && !TokenFile::read(&options.out).is_ok_and(|file| file.has_secret()) {
            return Err(Error::invalid(
                format!("--out: {} exists, but is not a client's token file", options.out.display()),
                "name another file",
            ));
        }
        let id = TokenId(rand::random());
        let secret = token::secret(id, rand::random());
        let token = describe(options, id, &secret)?;
        let file = part.token_template(options)?.with_secret(secret);
        let token = add(part, token).await?;
        if let Err(error) = tls::write(&options.out, &file.text()) {
            // Nobody has the token's secret, so a failed revocation does no harm.
            let _ = part.call_primary(&AdminCall::TokenRevoke { id }).await;
            return Err(error);
        }
        Ok(added(part, token).await)
    }

    /// As [`Deployment::create_token`], but returns the text of the file instead of writing it. That text must not be printed.
    #[doc(hidden)]
    #[boxed]
    pub async fn create_token_text(&self, options: &TokenOptions) -> Result<(TokenChange, String), Error> {
        let id = TokenId(rand::random());
        let (secret, template) = (token::secret(id, rand::random()), self.token_template(options)?);
        Ok((self.add_token(options, id, &secret).await?, template.with_secret(secret).text()))
    }

    /// Makes the checks of [`Deployment::create_token`], and returns the token that it would make, without an id. Changes nothing.
    #[boxed]
    pub async fn preview_token(&self, options: &TokenOptions) -> Result<TokenInfo, Error> {
        let token = describe(options, TokenId([0; 8]), "")?;
        self.token_template(options)?;
        let part = &self.for_volume(Some(&options.volume))?;
        part.directory_at(options.subdir.as_bytes()).await?;
        Ok(TokenInfo { id: String::new(), ..TokenInfo::of(token) })
    }

    /// Makes a token whose secret the caller has chosen, and writes no file.
    #[doc(hidden)]
    #[boxed]
    pub async fn add_token(&self, options: &TokenOptions, id: TokenId, secret: &str) -> Result<TokenChange, Error> {
        let part = &self.for_volume(Some(&options.volume))?;
        let token = add(part, describe(options, id, secret)?).await?;
        Ok(added(part, token).await)
    }

    /// The file of such a token without its secret.
    #[doc(hidden)]
    pub fn token_template(&self, options: &TokenOptions) -> Result<TokenFile, Error> {
        let part = &self.for_volume(Some(&options.volume))?;
        let mut file = TokenFile::of(certificate(part, options, &name_of(options))?).with_secret(String::new());
        file.nodes = all_addresses(&part.topology);
        (file.access, file.background_jobs) = (Some(options.access), Some(has_background_jobs(options)));
        file.gateway_user.clone_from(&options.gateway_user);
        file.buckets = bucket_keys(part, options)?;
        Ok(file)
    }

    /// The credentials and the given certificate that such a file would have now. Unlike the file, this makes no key. It fails
    /// when that certificate has expired.
    #[doc(hidden)]
    pub fn token_inputs(&self, options: &TokenOptions) -> Result<Vec<Option<String>>, Error> {
        let keys = bucket_keys(&self.for_volume(Some(&options.volume))?, options)?.into_iter().map(|bucket| bucket.keys);
        let given = options.certificate.as_ref().map(|_| certificate(self, options, "")).transpose()?;
        Ok(keys.chain(given.into_iter().flat_map(|it| [it.authority, it.certificate, it.key]).map(Some)).collect())
    }

    /// The tokens that the cluster of a region knows. `None` means the only volume, and the primary.
    #[boxed]
    pub async fn tokens(&self, volume: Option<&str>, region: Option<&str>) -> Result<TokenList, Error> {
        let part = &self.for_volume(volume)?;
        let (tokens, age_seconds) = tokens(part, region).await?;
        Ok(TokenList { tokens: described(part, region, tokens).await, age_seconds })
    }

    /// The tokens that were made for this path, wherever their directories are now. Asks the primary.
    #[doc(hidden)]
    #[boxed]
    pub async fn tokens_made_for(&self, volume: Option<&str>, subdir: &str) -> Result<Vec<TokenInfo>, Error> {
        let part = &self.for_volume(volume)?;
        let (mut tokens, _) = tokens(part, None).await?;
        tokens.retain(|token| token.subdir == subdir);
        Ok(described(part, None, tokens).await)
    }

    /// Revokes the token with this id. Any credentials of buckets in its file work until the operator changes them.
    #[boxed]
    pub async fn revoke_token(&self, volume: &str, id: &str) -> Result<TokenChange, Error> {
        let part = &self.for_volume(Some(volume))?;
        let (known, _) = tokens(part, None).await?;
        let Some(token) = TokenId::parse(id).and_then(|id| known.into_iter().find(|token| token.id == id)) else {
            // The error omits the argument, which may be a secret that was pasted by mistake.
            return Err(Error::refused(format!("{volume} has no token with this id"), "`farshore token list` shows the ids"));
        };
        part.call_primary(&AdminCall::TokenRevoke { id: token.id }).await?;
        let unconfirmed = mirrors_behind(part, token.id, false).await;
        Ok(TokenChange { token: described(part, None, vec![token]).await.remove(0), unconfirmed })
    }
}

/// Gives tokens the present paths of their directories. A zone that does not answer keeps nobody from finding and revoking a token.
#[boxed]
async fn described(deployment: &Deployment, region: Option<&str>, tokens: Vec<Token>) -> Vec<TokenInfo> {
    let names = PathNames::new(deployment);
    let mut names = if let Some(region) = region { names.in_region(region) } else { names };
    let directories = Vec::from_iter(tokens.iter().map(|token| token.grant.root).filter(|root| *root != Ino::ROOT));
    names.learn(ZoneId::FIRST, &directories).await;
    let mut all = Vec::new();
    for mut token in tokens {
        let root = token.grant.root;
        if root != Ino::ROOT {
            let path = names.of_inode(root).await;
            token.subdir = match is_unnamed(&path) {
                false => text(&path),
                true if names.is_complete() => "(removed)".to_owned(),
                true => format!("inode {root}"),
            };
        }
        all.push(TokenInfo::of(token));
    }
    all
}

/// Zone 0 takes all tokens, but cannot look into another zone. So a directory that lies in a part is found here.
#[boxed]
async fn add(deployment: &Deployment, mut token: Token) -> Result<Token, Error> {
    let zones = if names_of(token.subdir.as_bytes()).count() > 0 { deployment.zones().await? } else { Vec::new() };
    if zones.len() > 1 {
        token.grant.root = deployment.directory_at(token.subdir.as_bytes()).await?;
    }
    deployment.call_primary(&AdminCall::TokenAdd { token: token.clone() }).await?;
    let announced = async {
        if zones.len() < 2 {
            return Ok(());
        }
        // The directory does not leave the zone in which it lies now before that has announced the token.
        let (home, _) = deployment.locate_path(token.subdir.as_bytes()).await?;
        while !is_announced(&zones, home.zone(), token.grant.root).await? {
            tokio::time::sleep(MIRROR_POLL).await;
        }
        Ok::<(), Error>(())
    };
    if !matches!(tokio::time::timeout(ZONE_WAIT, announced).await, Ok(Ok(()))) {
        deployment
            .context
            .note("the token reaches all of its directory only when each zone has a leader; see `farshore zone list`");
    }
    Ok(token)
}

async fn added(deployment: &Deployment, token: Token) -> TokenChange {
    deployment.keep_anchor(token.subdir.as_bytes()).await;
    TokenChange { unconfirmed: mirrors_behind(deployment, token.id, true).await, token: TokenInfo::of(token) }
}

fn name_of(options: &TokenOptions) -> String {
    options.name.clone().unwrap_or_else(|| options.out.file_stem().unwrap_or_default().to_string_lossy().into_owned())
}

fn has_background_jobs(options: &TokenOptions) -> bool {
    options.background_jobs && options.access == Access::ReadWrite
}

/// Builds the token's record for the clusters. The primary resolves `subdir` to the root inode.
fn describe(options: &TokenOptions, id: TokenId, secret: &str) -> Result<Token, Error> {
    if let Some(wrong) = options.from.iter().find(|text| token::network(text).is_none()) {
        return Err(Error::invalid(format!("--from: {wrong:?} is no network"), "write for example 10.1.0.0/16"));
    }
    if !options.subdir.starts_with('/') {
        return Err(Error::invalid(format!("--subdir: {:?} is not absolute", options.subdir), "write for example /projects/ada"));
    }
    let access = options.access;
    if options.is_operator && (access != Access::ReadWrite || options.subdir != "/") {
        return Err(Error::invalid("an operator's token cannot be restricted", "give it read-write access to the whole volume"));
    }
    let background_jobs = has_background_jobs(options);
    let expiry = |lifetime: Duration| LogTime(now().0.saturating_add(lifetime.min(LIFETIME_MAX).as_micros() as u64));
    Ok(Token {
        id,
        hash: token::hash(secret.as_bytes()),
        name: name_of(options),
        grant: Grant { access, root: Ino::ROOT, background_jobs, is_operator: options.is_operator },
        subdir: options.subdir.clone(),
        from: options.from.clone(),
        expires: options.expires.map(expiry),
    })
}

fn now() -> LogTime {
    LogTime(farshore_wire::wall_us())
}

fn certificate(deployment: &Deployment, options: &TokenOptions, name: &str) -> Result<Material, Error> {
    let Some(CertificateFiles { certificate, key }) = &options.certificate else {
        let lifetime = options.expires.map_or(LIFETIME_MAX, |lifetime| lifetime.saturating_add(CERTIFICATE_SPARE));
        let issued = tls::issue(&deployment.dir, &deployment.topology.name, Holder::Client, name, lifetime);
        return issued.map_err(|error| Error { fix: format!("{}; or give --certificate and --key", error.fix), ..error });
    };
    let read = |path: &Path| farshore_disk::text::read(path).map_err(|error| io_error("read", path, &error));
    let material = Material { certificate: read(certificate)?, key: read(key)?, ..deployment.identity()?.material() };
    // Any other certificate would have all rights without the token.
    match Identity::fixed(material.clone()).map(|identity| identity.holder()) {
        Ok(Holder::Client) => Ok(material),
        other => {
            let why = other.err().unwrap_or_else(|| format!("it is not for {}", Holder::Client.name(&deployment.topology.name)));
            Err(Error::invalid(format!("--certificate: {why}"), "see docs/concepts/SECURITY.md"))
        }
    }
}

/// Only the credentials that the operator has named for this token. The topology's stay with the nodes.
fn bucket_keys(deployment: &Deployment, options: &TokenOptions) -> Result<Vec<BucketKeys>, Error> {
    let entry = |(region, keys): &(String, Credentials)| {
        Ok(BucketKeys { url: deployment.region(region)?.bucket.url.to_string(), keys: keys.text() })
    };
    options.credentials.iter().map(entry).collect()
}

/// The tokens of a cluster, and how old that list may be.
pub(crate) async fn tokens(deployment: &Deployment, region: Option<&str>) -> Result<(Vec<Token>, Option<f64>), Error> {
    let answer = match region {
        Some(name) => deployment.caller(CALL_DEADLINE)?.ask(deployment.region(name)?, &AdminCall::Tokens).await?,
        None => deployment.call_primary(&AdminCall::Tokens).await?,
    };
    Ok(answer.try_into()?)
}

/// Waits briefly until every cluster has the token (`has`) or has dropped it. Returns the regions that have not confirmed that.
async fn mirrors_behind(deployment: &Deployment, id: TokenId, has: bool) -> Vec<String> {
    let Ok(zones) = deployment.zones().await else {
        return deployment.topology.clusters().map(|region| region.name.clone()).collect();
    };
    let asked: Vec<_> = deployment.topology.clusters().map(|region| if_behind(&zones, &region.name, id, has)).collect();
    join_all(asked).await.into_iter().flatten().collect()
}

/// Returns the region's name unless all zones of its cluster confirm the change in time.
async fn if_behind(zones: &[Deployment], region: &str, id: TokenId, has: bool) -> Option<String> {
    let mut waits = vec![];
    for zone in zones {
        waits.push(async move {
            while !tokens(zone, Some(region)).await.is_ok_and(|(known, _)| known.iter().any(|token| token.id == id) == has) {
                tokio::time::sleep(MIRROR_POLL).await;
            }
        });
    }
    tokio::time::timeout(MIRROR_WAIT, join_all(waits)).await.is_err().then(|| region.to_owned())
}

/// Reads how long a token is valid; `None` for `never`.
#[doc(hidden)]
pub fn parse_lifetime(text: &str) -> Result<Option<Duration>, &'static str> {
    let lifetime = farshore_types::topology::units::parse_duration(text).filter(|time| !time.is_zero());
    if lifetime.is_some() || text.trim() == "never" { Ok(lifetime) } else { Err("write for example 12h, 30d, 1y or never") }
}
