//! Mutual TLS 1.3 between the clients of a cache group (decision 0130).
//!
//! The certificate of a client says nothing about its token, and many clients may have the same one. So each process makes a certificate
//! of its own, and tells its cluster the fingerprint. The others trust no authority here, but only what the cluster says about that.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Names the protocol inside, with its version.
const PROTOCOL: &[u8] = b"farshore-cache/1";

pub type PinnedStream = tokio_rustls::TlsStream<TcpStream>;

/// BLAKE3 of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

impl Fingerprint {
    fn of(certificate: &CertificateDer<'_>) -> Fingerprint {
        Fingerprint(blake3::hash(certificate).into())
    }
}

/// Verifies that the other side has the key of its certificate, and that this is the `expected` one.
#[derive(Debug)]
struct Pin {
    expected: Option<Fingerprint>,
    provider: Arc<CryptoProvider>,
}

/// The methods that the verifiers of both sides have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Pin {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.expected == Some(Fingerprint::of(certificate)) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    signatures!();
}

/// Accepts any certificate, because the caller of [`PeerKey::accept`] asks the cluster about it.
impl ClientCertVerifier for Pin {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

/// The certificate of one process, with its key. Both are only ever in memory.
pub struct PeerKey {
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
    provider: Arc<CryptoProvider>,
    acceptor: TlsAcceptor,
}

impl PeerKey {
    pub fn generate() -> io::Result<PeerKey> {
        let made = rcgen::generate_simple_self_signed(["cache.farshore".to_owned()]).map_err(io::Error::other)?;
        let (certificate, key) = (made.cert.der().clone(), PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into()));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let server = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[&rustls::version::TLS13]);
        let server = server.map_err(io::Error::other)?;
        let server = server.with_client_cert_verifier(Arc::new(Pin { expected: None, provider: provider.clone() }));
        let mut server = server.with_single_cert(vec![certificate.clone()], key.clone_key()).map_err(io::Error::other)?;
        (server.alpn_protocols, server.send_tls13_tickets) = (vec![PROTOCOL.to_vec()], 0);
        Ok(PeerKey { certificate, key, provider, acceptor: Arc::new(server).into() })
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.certificate)
    }

    /// Connects to the holder of the `expected` certificate. The caller bounds the time.
    pub async fn connect(&self, address: SocketAddr, expected: Fingerprint) -> io::Result<PinnedStream> {
        let client =
            ClientConfig::builder_with_provider(self.provider.clone()).with_protocol_versions(&[&rustls::version::TLS13]);
        let pin = Arc::new(Pin { expected: Some(expected), provider: self.provider.clone() });
        let client = client.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(pin);
        let mut client =
            client.with_client_auth_cert(vec![self.certificate.clone()], self.key.clone_key()).map_err(io::Error::other)?;
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(TlsConnector::from(Arc::new(client)).connect(address.ip().into(), socket).await?.into())
    }

    /// Answers a handshake. Returns the fingerprint of the certificate whose key the other side has. The caller bounds the time.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<(PinnedStream, Fingerprint)> {
        socket.set_nodelay(true)?;
        let stream = self.acceptor.accept(socket).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()).map(Fingerprint::of);
        Ok((stream.into(), shown.ok_or(io::ErrorKind::PermissionDenied)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_reaches_only_the_certificate_that_it_expects_and_is_known_by_its_own() {
        let [server, client, other] = [(); 3].map(|()| PeerKey::generate().unwrap());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let accept = async || server.accept(listener.accept().await.unwrap().0).await;
        let (connected, accepted) = tokio::join!(client.connect(address, server.fingerprint()), accept());
        assert!(connected.is_ok());
        assert_eq!(accepted.unwrap().1, client.fingerprint());
        let (connected, accepted) = tokio::join!(client.connect(address, other.fingerprint()), accept());
        assert!(connected.is_err() && accepted.is_err());
    }
}
