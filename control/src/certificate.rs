//! A CA and its certificates, for operators who have none of their own.

pub use farshore_wire::tls::Holder;

use crate::deployment::tls;
use crate::{Deployment, Error};
use farshore_wire::tls::Identity;
use farshore_wire::token::TokenFile;
use std::path::PathBuf;
use std::time::Duration;

/// The options of [`Deployment::issue_certificate`].
#[derive(Clone, Debug)]
pub struct CertificateOptions {
    pub holder: Holder,
    /// Whose certificate it is, for people.
    pub name: String,
    /// The directory that gets the files.
    pub out: PathBuf,
    pub lifetime: Duration,
}

/// The outcome of [`Deployment::issue_certificate`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct IssuedCertificate {
    /// When it expires, in microseconds since 1970.
    pub expires_us: u64,
}

impl Deployment {
    /// Makes a CA and an operator's token in the deployment's directory. Returns `false` if the CA was there already.
    pub fn ensure_ca(&self) -> Result<bool, Error> {
        self.dir.check_not_foreign()?;
        tls::ensure_authority(&self.dir, &self.topology.name)
    }

    /// Issues a certificate by that CA. A node or a client gets `ca.pem`, its certificate and its key; an operator gets `operator.token`.
    pub fn issue_certificate(&self, options: &CertificateOptions) -> Result<IssuedCertificate, Error> {
        let (holder, out) = (options.holder, &options.out);
        let material = tls::issue(&self.dir, &self.topology.name, holder, &options.name, options.lifetime)?;
        let until = Identity::fixed(material.clone()).map_err(|why| Error::failed(why, ""))?.expires();
        if holder == Holder::Operator {
            tls::write(&out.join(tls::OPERATOR), &TokenFile::of(material).text())?;
        } else {
            tls::write(&out.join(tls::AUTHORITY), &material.authority)?;
            tls::write_pair(out, if holder == Holder::Node { "node" } else { "client" }, &material)?;
        }
        Ok(IssuedCertificate { expires_us: until * 1_000_000 })
    }
}
