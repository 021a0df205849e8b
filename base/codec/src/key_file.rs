//! RSA keys in PEM files, which wrap a volume's key by RSA-OAEP with SHA-256.

use crate::key::VolumeKey;
use farshore_types::{Keyring, WrappedKey};
use rsa::pkcs1::DecodeRsaPrivateKey;
use rsa::pkcs8::{DecodePrivateKey, EncodePublicKey};
use rsa::traits::PublicKeyParts;
use rsa::{PrivateKey, PublicKey};
use sha2::{Digest, Sha256};
use std::fmt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The variables that may hold a passphrase: Farshore's, and that of JuiceFS.
pub const PASSPHRASE_VARIABLES: [&str; 2] = ["FARSHORE_RSA_PASSPHRASE", "JFS_RSA_PASSPHRASE"];
const BITS_MIN: usize = 2048;
/// Most bytes that are read of a key's file. A path may name a device without an end.
const FILE_BYTES_MAX: u64 = 64 << 10;
const MAKE_ONE: &str = "`openssl genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:3072 -out key.pem` makes one";

/// Why an RSA key cannot be used, and what to do. It never contains a key or a passphrase (law 31).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}; {fix}")]
pub struct KeyError {
    pub what: String,
    pub fix: String,
}

/// The file of an RSA key, in PKCS#8 or PKCS#1. It is read when it is used.
#[derive(Clone)]
pub struct KeyFile {
    path: PathBuf,
    passphrase: Option<Zeroizing<Vec<u8>>>,
}

impl KeyFile {
    /// If the key has a passphrase, that is taken from one of the [`PASSPHRASE_VARIABLES`].
    pub fn new(path: impl Into<PathBuf>) -> KeyFile {
        let passphrase = PASSPHRASE_VARIABLES.iter().find_map(std::env::var_os);
        KeyFile { path: path.into(), passphrase: passphrase.map(|text| text.into_encoded_bytes().into()) }
    }

    pub fn with_passphrase(self, passphrase: impl Into<Vec<u8>>) -> KeyFile {
        KeyFile { passphrase: Some(passphrase.into().into()), ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn error(&self, why: impl fmt::Display, fix: impl Into<String>) -> KeyError {
        KeyError { what: format!("the key {} {why}", self.path.display()), fix: fix.into() }
    }

    fn read(&self) -> Result<PrivateKey, KeyError> {
        let read = std::fs::File::open(&self.path).and_then(|file| farshore_disk::text::bytes(file, FILE_BYTES_MAX));
        let unreadable = |error| self.error(format!("cannot be read: {error}"), "name the file of the volume's RSA key");
        let bytes = Zeroizing::new(read.map_err(unreadable)?);
        let text = Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned());
        let key = if let Some(pem) = section(&text, "ENCRYPTED PRIVATE KEY") {
            let fix = || format!("put the key's passphrase into ${}", PASSPHRASE_VARIABLES[0]);
            let passphrase = self.passphrase.as_ref().ok_or_else(|| self.error("has a passphrase", fix()))?;
            let key = PrivateKey::from_pkcs8_encrypted_pem(&pem, &**passphrase);
            Some(key.map_err(|_| self.error("does not open with this passphrase as an RSA key under AES", fix()))?)
        } else if text.contains("Proc-Type: 4,ENCRYPTED") {
            let fix = "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD.pem -out NEW.pem`";
            return Err(self.error("is encrypted in the old way of OpenSSL, which is weak", fix));
        } else if let Some(pem) = section(&text, "RSA PRIVATE KEY") {
            PrivateKey::from_pkcs1_pem(&pem).ok()
        } else {
            section(&text, "PRIVATE KEY").and_then(|pem| PrivateKey::from_pkcs8_pem(&pem).ok())
        };
        match key.ok_or_else(|| self.error("is no private RSA key in PEM", MAKE_ONE))? {
            key if key.size() * 8 < BITS_MIN => Err(self.error(format!("has fewer than {BITS_MIN} bits"), MAKE_ONE)),
            key => Ok(key),
        }
    }

    fn fingerprint_of(&self, key: &PrivateKey) -> Result<[u8; 32], KeyError> {
        let public =
            PublicKey::from(key).to_public_key_der().map_err(|error| self.error(format!("is unusable: {error}"), MAKE_ONE))?;
        Ok(Sha256::digest(public.as_bytes()).into())
    }

    /// The SHA-256 of the public key in DER. Fails if the file is no key that can be used.
    pub fn fingerprint(&self) -> Result<[u8; 32], KeyError> {
        self.fingerprint_of(&self.read()?)
    }

    /// A copy of a volume's key that only this RSA key opens.
    pub fn wrap(&self, volume: &VolumeKey) -> Result<WrappedKey, KeyError> {
        let key = self.read()?;
        let bytes = PublicKey::from(&key).oaep_encrypt::<Sha256>(&*volume.secret);
        let bytes = bytes.map_err(|error| self.error(format!("is unusable: {error}"), MAKE_ONE))?;
        Ok(WrappedKey { fingerprint: self.fingerprint_of(&key)?, bytes })
    }

    /// Draws the key of a new volume. Returns its keyring, which this RSA key opens.
    pub fn new_keyring(&self) -> Result<Keyring, KeyError> {
        let key = VolumeKey::new(Zeroizing::new(rand::random()), vec![]);
        Ok(Keyring { wrapped: vec![self.wrap(&key)?], ..key.keyring().clone() })
    }

    /// As [`KeyFile::new_keyring`], for a volume whose foreign blocks JuiceFS has encrypted with this RSA key. The keyring has a sealed copy
    /// of the key, so these blocks stay readable after a rotation.
    pub fn new_keyring_for_foreign(&self) -> Result<Keyring, KeyError> {
        let keyring = self.new_keyring()?;
        let sealed = crate::foreign::seal_key(&self.unlock(&keyring)?, &self.read()?);
        Ok(Keyring { foreign_key: sealed.ok_or_else(|| self.error("is unusable", MAKE_ONE))?, ..keyring })
    }

    /// Takes the volume's key out of its keyring.
    pub fn unlock(&self, keyring: &Keyring) -> Result<VolumeKey, KeyError> {
        let key = self.read()?;
        let own = self.fingerprint_of(&key)?;
        let wrapped = keyring.wrapped.iter().find(|wrapped| wrapped.fingerprint == own).ok_or_else(|| {
            let known = keyring.wrapped.iter().map(|wrapped| WrappedKey::short(&wrapped.fingerprint)).collect::<Vec<_>>();
            let why = format!("is not a key of this volume: its fingerprint begins with {}", WrappedKey::short(&own));
            self.error(why, format!("use the key whose fingerprint begins with {}", known.join(" or ")))
        })?;
        let secret = key.oaep_decrypt::<Sha256>(&wrapped.bytes).ok().map(Zeroizing::new);
        let secret = secret.and_then(|secret| <[u8; 32]>::try_from(&secret[..]).ok());
        let found =
            secret.and_then(|secret| VolumeKey::new(secret.into(), keyring.wrapped.clone()).with_foreign(&keyring.foreign_key));
        let damaged = || self.error("does not open the volume's keyring, which is damaged", "use another copy of the keyring");
        found.filter(|found| found.keyring() == keyring).ok_or_else(damaged)
    }
}

/// Shows nothing of the passphrase (law 31).
impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyFile({})", self.path.display())
    }
}

/// The part of a PEM file that has this label, as a strict parser wants it. Editors and other tools add marks, blanks and further parts.
fn section(text: &str, label: &str) -> Option<Zeroizing<String>> {
    let (begin, end) = (format!("-----BEGIN {label}-----"), format!("-----END {label}-----"));
    let body = text.split_once(&begin)?.1.split_once(&end)?.0;
    let mut pem = Zeroizing::new(String::with_capacity(2 * text.len()));
    pem.push_str(&begin);
    for (at, character) in body.chars().filter(|character| !character.is_whitespace()).enumerate() {
        pem.extend(at.is_multiple_of(64).then_some('\n').into_iter().chain([character]));
    }
    pem.extend(["\n", &end, "\n"]);
    Some(pem)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs OpenSSL in a directory, so that the keys are those that people have.
    fn openssl(directory: &Path, line: &str) {
        let done = std::process::Command::new("openssl").args(line.split(' ')).current_dir(directory).output();
        assert!(done.expect("the tests need the program openssl; .ci/setup installs it").status.success(), "{line}");
    }

    fn key(directory: &Path, name: &str) -> KeyFile {
        KeyFile { path: directory.join(name), passphrase: None }
    }

    #[test]
    fn a_key_opens_its_keyring_in_every_form_in_which_people_keep_it() {
        let temp = tempfile::tempdir().unwrap();
        let at = temp.path();
        openssl(at, "genpkey -algorithm RSA -out pkcs8");
        openssl(at, "rsa -in pkcs8 -traditional -out pkcs1");
        openssl(at, "pkcs8 -topk8 -in pkcs8 -v2 aes-256-cbc -passout pass:right -out secret");
        let text = std::fs::read_to_string(at.join("pkcs8")).unwrap();
        std::fs::write(at.join("edited"), format!("\u{feff}A note\r\n{}\r\n\r\n", text.replace('\n', " \r\n"))).unwrap();
        std::fs::write(at.join("one-line"), text.replace('\n', " ")).unwrap();
        let keyring = key(at, "pkcs8").new_keyring().unwrap();
        for name in ["pkcs8", "pkcs1", "secret", "edited", "one-line"] {
            assert_eq!(*key(at, name).with_passphrase("right").unlock(&keyring).unwrap().keyring(), keyring, "{name}");
        }
        openssl(at, "pkey -in pkcs8 -pubout -outform DER -out public");
        assert_eq!(keyring.wrapped[0].fingerprint[..], Sha256::digest(std::fs::read(at.join("public")).unwrap())[..]);
        std::fs::write(at.join("wrapped"), &keyring.wrapped[0].bytes).unwrap();
        let oaep = "-pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:sha256";
        openssl(at, &format!("pkeyutl -decrypt -inkey pkcs8 -in wrapped -out opened {oaep}"));
        assert_eq!(std::fs::read(at.join("opened")).unwrap(), key(at, "pkcs8").unlock(&keyring).unwrap().secret[..]);
    }

    #[test]
    fn law_31_a_key_that_cannot_be_used_is_refused_with_the_reason_and_without_its_secrets() {
        let temp = tempfile::tempdir().unwrap();
        let at = temp.path();
        openssl(at, "genpkey -algorithm RSA -out own");
        openssl(at, "genpkey -algorithm RSA -out other");
        openssl(at, "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:1024 -out short");
        openssl(at, "genpkey -algorithm ED25519 -out curve");
        openssl(at, "pkey -in own -pubout -out public");
        openssl(at, "pkcs8 -topk8 -in own -v2 aes-256-cbc -passout pass:right -out secret");
        openssl(at, "rsa -in own -traditional -aes256 -passout pass:right -out old");
        let mut keyring = key(at, "own").new_keyring().unwrap();
        let refusals = [
            (key(at, "absent"), "cannot be read"),
            (key(at, "/dev/zero"), "more than 65536 bytes"),
            (key(at, "other"), "not a key of this volume"),
            (key(at, "short"), "fewer than 2048 bits"),
            (key(at, "curve"), "no private RSA key"),
            (key(at, "public"), "no private RSA key"),
            (key(at, "secret"), "$FARSHORE_RSA_PASSPHRASE"),
            (key(at, "secret").with_passphrase("canary"), "does not open with this passphrase"),
            (key(at, "old"), "openssl pkcs8 -topk8"),
        ];
        for (file, says) in refusals {
            let said = format!("{} {file:?}", file.unlock(&keyring).unwrap_err());
            assert!(said.contains(says) && !said.contains("canary") && !said.contains("BEGIN"), "{said}");
        }
        keyring.backup_key[0] ^= 1;
        assert!(key(at, "own").unlock(&keyring).unwrap_err().what.contains("damaged"));
    }
}
