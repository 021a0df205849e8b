//! A certificate authority for a world whose operator has none. Keys are ECDSA on P-256.

#[cfg(feature = "test-support")]
use crate::tls::Identity;
use crate::tls::{Holder, Material};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
#[cfg(feature = "test-support")]
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long an authority lasts, and so the longest life of a certificate: ten years.
pub const LIFETIME_MAX: Duration = Duration::from_secs(3653 * 86_400);
/// How far certificates are backdated, because the clocks of other machines may be behind.
const BACKDATED: Duration = Duration::from_secs(86_400);
/// The length of a point of the curve that is not compressed.
const PUBLIC_KEY_BYTES: usize = 65;

/// An authority's certificate and its private key, in PEM.
pub struct Authority {
    pub world: String,
    pub certificate: String,
    pub key: String,
}

impl Authority {
    pub fn create(world: &str) -> Result<Authority, rcgen::Error> {
        let key = new_key()?;
        let certificate = own_params(world).self_signed(&key)?.pem();
        Ok(Authority { world: world.to_owned(), certificate, key: key.serialize_pem() })
    }

    /// Makes a key and its certificate. `name` is for people. The authority must be one that [`Authority::create`] has made.
    pub fn issue(&self, holder: Holder, name: &str, lifetime: Duration) -> Result<Material, rcgen::Error> {
        let key = new_key()?;
        Ok(Material {
            world: self.world.clone(),
            authority: self.certificate.clone(),
            certificate: self.certify(key.public_key_raw(), holder, name, lifetime)?,
            key: key.serialize_pem(),
            token: String::new(),
        })
    }

    /// Makes the certificate for a key of [`public_key`], whose private half stays where it is.
    pub fn certify(&self, public_key: &[u8], holder: Holder, name: &str, lifetime: Duration) -> Result<String, rcgen::Error> {
        if public_key.len() != PUBLIC_KEY_BYTES {
            return Err(rcgen::Error::CouldNotParseKeyPair);
        }
        let mut params = dated(CertificateParams::new([holder.name(&self.world)])?, name, lifetime.min(LIFETIME_MAX));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend((holder == Holder::Node).then_some(ExtendedKeyUsagePurpose::ServerAuth));
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(own_params(&self.world), KeyPair::from_pem(&self.key)?);
        Ok(params.signed_by(&PublicKey(public_key), &issuer)?.pem())
    }
}

struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// A new private key in PEM.
pub fn private_key() -> Result<String, rcgen::Error> {
    Ok(new_key()?.serialize_pem())
}

/// The public half of a key of [`private_key`].
pub fn public_key(private_key: &str) -> Result<Vec<u8>, rcgen::Error> {
    Ok(KeyPair::from_pem(private_key)?.public_key_raw().to_vec())
}

/// rcgen's own choice is P-384, for which ring has no assembly. Every command would pay for that with each node that it calls.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn own_params(world: &str) -> CertificateParams {
    let mut params = dated(CertificateParams::default(), &format!("Farshore authority of {world}"), LIFETIME_MAX);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn dated(mut params: CertificateParams, name: &str, lifetime: Duration) -> CertificateParams {
    let now = rcgen::date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (params.not_before, params.not_after) = (now - BACKDATED, now + lifetime);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

#[cfg(feature = "test-support")]
impl Identity {
    /// An identity for tests within one process, all of one authority that exists only in its memory.
    pub fn sample(holder: Holder) -> Identity {
        const WORKS: &str = "the kernel has random numbers";
        static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::create("sample").expect(WORKS));
        Identity::fixed(AUTHORITY.issue(holder, "sample", LIFETIME_MAX).expect(WORKS)).expect("it was made a moment ago")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_foreign_chain_is_accepted_and_ends_with_its_intermediate_authority() {
        const DAY: Duration = Duration::from_secs(86_400);
        let authority = |name, lifetime| {
            let mut params = dated(CertificateParams::default(), name, lifetime);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            (params, KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap())
        };
        let ((root, root_key), (middle, middle_key)) = (authority("root", LIFETIME_MAX), authority("intermediate", 3 * DAY));
        let root_pem = root.self_signed(&root_key).unwrap().pem();
        let middle_pem = middle.signed_by(&middle_key, &Issuer::new(root, root_key)).unwrap().pem();
        let (key, leaf) = (new_key().unwrap(), CertificateParams::new([Holder::Node.name("world")]).unwrap());
        let certificate =
            dated(leaf, "a", 90 * DAY).signed_by(&key, &Issuer::new(middle, middle_key)).unwrap().pem() + &middle_pem;
        let material =
            Material { world: "world".into(), authority: root_pem, certificate, key: key.serialize_pem(), token: String::new() };
        let identity = Identity::fixed(material).unwrap();
        assert_eq!((identity.expires() - crate::wall_us() / 1_000_000).div_ceil(DAY.as_secs()), 3);

        let (loaded, (near, far)) = (identity.loaded(), tokio::io::duplex(1 << 16));
        let connecting = tokio_rustls::TlsConnector::from(loaded.client.clone()).connect(loaded.node_name.clone(), near);
        tokio::try_join!(connecting, tokio_rustls::TlsAcceptor::from(loaded.server.clone()).accept(far)).unwrap();
    }

    #[test]
    fn keys_are_on_the_curve_that_is_fast() {
        let authority = Authority::create("world").unwrap();
        for key in [authority.issue(Holder::Operator, "name", LIFETIME_MAX).unwrap().key, authority.key] {
            assert_eq!(KeyPair::from_pem(&key).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
    }
}
