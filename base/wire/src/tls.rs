//! Mutual TLS 1.3, which every connection to a node speaks (decision 0091).
//!
//! A DNS name in a certificate states the holder's role and world: `node.WORLD.farshore`, `operator.WORLD.farshore` or
//! `client.WORLD.farshore`. The connecting side verifies the node name, whatever address it has dialled. An [`Identity`] reads its
//! source again each second, and new connections use what it has read last. Open connections go on.

use farshore_types::Locked;
use rustls::client::{Resumption, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Interval between two readings of an identity's source.
const READ_EVERY: Duration = Duration::from_secs(1);
/// A time at which every certificate has expired, in seconds since 1970: the year 10000.
const END_OF_TIME: u64 = 253_402_300_800;

/// How the error begins for a certificate that is not valid yet. A new certificate would not help.
pub const CLOCK_IS_BEHIND: &str = "this machine's clock seems to be behind";

/// The kind of holder that a certificate names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node may do everything.
    Node,
    /// An operator may make all client and admin calls, without a token.
    Operator,
    /// A client may do what its token allows.
    Client,
}

impl Holder {
    /// The DNS name that its certificate has in this world.
    pub fn name(self, world: &str) -> String {
        let holder = match self {
            Holder::Node => "node",
            Holder::Operator => "operator",
            Holder::Client => "client",
        };
        format!("{holder}.{world}.farshore")
    }

    /// The kind of holder that a verified certificate names in this world.
    fn of(certificate: &CertificateDer<'_>, world: &str) -> Option<Holder> {
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        let has = |name: String| ServerName::try_from(name).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok());
        // The weakest comes first, so that a wildcard, which matches all three, makes nobody a node.
        [Holder::Client, Holder::Operator, Holder::Node].into_iter().find(|holder| has(holder.name(world)))
    }
}

/// The texts of an identity. All but the names are PEM.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Material {
    pub world: String,
    /// The certificates of all authorities that are trusted: two during a rotation.
    pub authority: String,
    /// The own certificate, then those of intermediate authorities.
    pub certificate: String,
    pub key: String,
    /// The secret of a token; empty if there is none.
    pub token: String,
}

/// Why an identity cannot be used. It never contains a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", .file.display())]
pub struct IdentityError {
    pub file: PathBuf,
    pub why: String,
}

/// One reading of an identity, ready for use.
pub(crate) struct Loaded {
    material: Material,
    holder: Holder,
    expires: u64,
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
    pub node_name: ServerName<'static>,
}

impl Loaded {
    fn of(material: Material) -> Result<Loaded, String> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        for authority in certificates(&material.authority, "the CA")? {
            roots.add(authority).map_err(|error| format!("the CA's certificate cannot be used: {error}"))?;
        }
        let (roots, chain) = (Arc::new(roots), certificates(&material.certificate, "the certificate")?);
        // The parser's own message may quote the key.
        let key = PrivateKeyDer::from_pem_slice(material.key.as_bytes()).map_err(|_| "the key is no private key in PEM")?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let verifier = verifier.build().map_err(|error| error.to_string())?;
        let verify = |at: UnixTime| verifier.verify_client_cert(&chain[0], &chain[1..], at);
        verify(UnixTime::now()).map_err(|error| match error {
            rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => {
                let [now, from] =
                    [time, not_before].map(|time| farshore_types::rfc3339(time.as_secs().saturating_mul(1_000_000)));
                format!("{CLOCK_IS_BEHIND}: it says {now}, and the certificate is valid only from {from}")
            }
            error => format!("the CA does not vouch for the certificate now: {error}"),
        })?;
        // The verifier reports the expiry time when it refuses an expired certificate, which saves a second parser of X.509.
        let mut expires = END_OF_TIME;
        while let Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) =
            verify(UnixTime::since_unix_epoch(Duration::from_secs(expires)))
            && not_after.as_secs() < expires
        {
            expires = not_after.as_secs();
        }
        let world = &material.world;
        let holder = Holder::of(&chain[0], world).ok_or_else(|| {
            let names = [Holder::Node, Holder::Operator, Holder::Client].map(|holder| holder.name(world));
            format!("the certificate has none of the DNS names {}", names.join(", "))
        })?;
        let unfit = |error: rustls::Error| format!("the key does not fit the certificate: {error}");
        let versions = [&rustls::version::TLS13];
        let client = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&versions).map_err(unfit)?;
        let mut client =
            client.with_root_certificates(roots).with_client_auth_cert(chain.clone(), key.clone_key()).map_err(unfit)?;
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions).map_err(unfit)?;
        let mut server = server.with_client_cert_verifier(verifier).with_single_cert(chain, key).map_err(unfit)?;
        // A resumed connection would outlive the authority that has admitted it.
        (client.resumption, server.send_tls13_tickets) = (Resumption::disabled(), 0);
        (client.alpn_protocols, server.alpn_protocols) = (vec![b"h2".to_vec()], vec![b"h2".to_vec()]);
        let node_name = ServerName::try_from(Holder::Node.name(world)).map_err(|error| error.to_string())?;
        Ok(Loaded { material, holder, expires, client: Arc::new(client), server: Arc::new(server), node_name })
    }

    /// The kind of holder that a peer's verified certificate names; `None` if it belongs to another world.
    pub fn holder_of(&self, certificate: &CertificateDer<'_>) -> Option<Holder> {
        Holder::of(certificate, &self.material.world)
    }
}

fn certificates(pem: &str, what: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| format!("{what} is no certificate in PEM"))
}

/// The certificate that a process shows to nodes, with its key, and the authorities that the process trusts.
#[derive(Clone)]
pub struct Identity(Arc<Mutex<Arc<Loaded>>>);

impl Identity {
    /// An identity that never changes.
    pub fn fixed(material: Material) -> Result<Identity, String> {
        Ok(Identity(Arc::new(Mutex::new(Arc::new(Loaded::of(material)?)))))
    }

    /// The identity in three files of PEM.
    pub fn of_files(world: &str, authority: &Path, certificate: &Path, key: &Path) -> Result<Identity, IdentityError> {
        let (world, files) = (world.to_owned(), [authority, certificate, key].map(Path::to_owned));
        Identity::following(certificate, move || {
            let [authority, certificate, key] = files.each_ref().map(|file| read(file));
            Ok(Material {
                world: world.clone(),
                authority: authority?,
                certificate: certificate?,
                key: key?,
                token: String::new(),
            })
        })
    }

    /// The identity that `read` returns, now and later. `file` names it in messages. If a reload fails, the identity logs the error and
    /// keeps its previous value, because a certificate and its key are not replaced at the same moment.
    pub fn following(
        file: &Path,
        read: impl Fn() -> Result<Material, IdentityError> + Send + 'static,
    ) -> Result<Identity, IdentityError> {
        let file = file.to_owned();
        let identity = Identity::fixed(read()?).map_err(|why| IdentityError { file: file.clone(), why })?;
        let (weak, name) = (Arc::downgrade(&identity.0), file.clone());
        // A thread, because a file may lie on a disk that hangs.
        let thread = std::thread::Builder::new().name("identity".to_owned()).spawn(move || follow(&weak, &name, read));
        thread.map_err(|error| IdentityError { file, why: format!("cannot watch it: {error}") })?;
        Ok(identity)
    }

    pub(crate) fn loaded(&self) -> Arc<Loaded> {
        self.0.locked().clone()
    }

    pub fn holder(&self) -> Holder {
        self.loaded().holder
    }

    /// The last second in which the certificate and those of its intermediate authorities are valid, since 1970.
    pub fn expires(&self) -> u64 {
        self.loaded().expires
    }

    /// The texts that were read last. Not to be printed.
    pub fn material(&self) -> Material {
        self.loaded().material.clone()
    }

    /// The secret of its token, for [`crate::v1::Header::token`]; empty if it has none.
    pub fn token(&self) -> bytes::Bytes {
        self.loaded().material.token.clone().into()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let loaded = self.loaded();
        write!(f, "Identity({})", loaded.holder.name(&loaded.material.world))
    }
}

pub(crate) fn read(file: &Path) -> Result<String, IdentityError> {
    farshore_disk::text::read(file).map_err(|error| IdentityError { file: file.to_owned(), why: error.to_string() })
}

fn follow(identity: &Weak<Mutex<Arc<Loaded>>>, file: &Path, read: impl Fn() -> Result<Material, IdentityError>) {
    let mut failure = None;
    loop {
        std::thread::sleep(READ_EVERY);
        let Some(identity) = identity.upgrade().map(Identity) else { return };
        let changed = read().map(|material| Some(material).filter(|material| *material != identity.loaded().material));
        let load = |material| Loaded::of(material).map_err(|why| IdentityError { file: file.to_owned(), why });
        match changed.and_then(|changed| changed.map(load).transpose()) {
            Ok(loaded) => {
                failure = None;
                if let Some(loaded) = loaded {
                    tracing::info!(file = %file.display(), "new connections use the changed certificate or token");
                    *identity.0.locked() = Arc::new(loaded);
                }
            }
            Err(error) if failure.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!("{error}; the certificate of before stays in use");
                failure = Some(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::Authority;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn a_certificate_says_what_its_holder_is_and_when_it_ends() {
        let authority = Authority::create("demo").unwrap();
        for holder in [Holder::Node, Holder::Operator, Holder::Client] {
            let identity = Identity::fixed(authority.issue(holder, "one", 30 * DAY).unwrap()).unwrap();
            assert_eq!(identity.holder(), holder);
            assert_eq!((identity.expires() - UnixTime::now().as_secs()).div_ceil(DAY.as_secs()), 30);
        }
    }

    #[test]
    fn law_31_what_cannot_be_used_is_refused_with_the_reason_and_without_the_key() {
        let issue = || Authority::create("demo").unwrap().issue(Holder::Node, "one", DAY).unwrap();
        let (good, other) = (issue(), issue());
        let refusal = |material: Material| Identity::fixed(material).unwrap_err();
        assert!(refusal(Material { authority: other.authority, ..good.clone() }).contains("does not vouch"));
        assert!(refusal(Material { key: other.key, ..good.clone() }).contains("does not fit"));
        assert!(refusal(Material { world: "prod".into(), ..good.clone() }).contains("node.prod.farshore"));
        assert!(refusal(Material { certificate: String::new(), ..good.clone() }).contains("no certificate"));
        let key = "-----BEGIN PRIVATE KEY-----\ncanary!\n-----END PRIVATE KEY-----\n".to_owned();
        assert_eq!(refusal(Material { key, ..good }), "the key is no private key in PEM");
    }
}
