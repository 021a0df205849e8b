//! The flags that name a bucket and its credentials, which are the same on every verb that takes one.

use crate::error::CliError;
use clap::builder::{PathBufValueParser, TypedValueParser};
pub use farshore_control::internal::credentials::Source;
pub use farshore_control::regions::region_url;
use farshore_objects::{BucketUrl, Credentials};
use std::path::Path;

/// Reads the value of a flag that says where credentials are.
pub fn source() -> impl TypedValueParser<Value = Source> {
    PathBufValueParser::new().map(|word| Source::parse(&word))
}

/// Writes a file of credentials that only its owner can read. Returns `false` if it is there already. A file with others is the operator's,
/// and is never replaced.
pub fn write_keys(path: &Path, text: &str) -> Result<bool, CliError> {
    if !path.exists() {
        return Ok(farshore_control::internal::deployment::tls::write(path, text).map(|()| true)?);
    }
    let is_same = Credentials::from_file(path).is_ok_and(|known| known.text().as_deref() == Some(text));
    let fix = "name it with --credentials, or remove it";
    if is_same { Ok(false) } else { Err(CliError::usage(format!("{} exists, with other credentials", path.display()), fix)) }
}

/// `--access-key` and `--secret-key`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct KeyPairArgs {
    /// The bucket's access key; other users see arguments, so better use a file or variables
    #[arg(long, value_name = "KEY")]
    access_key: Option<String>,
    /// Its secret key
    #[arg(long, value_name = "KEY")]
    secret_key: Option<String>,
}

impl KeyPairArgs {
    pub fn is_given(&self) -> bool {
        self.access_key.is_some() || self.secret_key.is_some()
    }

    pub fn get(&self) -> Result<Option<Source>, CliError> {
        match (&self.access_key, &self.secret_key) {
            (Some(access), Some(secret)) => Ok(Some(Source::Keys(Credentials::new(access, secret)))),
            (None, None) => Ok(None),
            _ => Err(CliError::usage("only one of the bucket's two keys is given", "give --access-key and --secret-key")),
        }
    }
}

/// The credentials of a region's new bucket.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct CredentialArgs {
    /// The bucket's credentials: a file, env=PREFIX or chain [default: $FARSHORE_ACCESS_KEY and $FARSHORE_SECRET_KEY, or else the cloud's own chain]
    #[arg(long, value_name = "SOURCE", value_parser = source(), conflicts_with_all = ["access_key", "secret_key"])]
    credentials: Option<Source>,
    #[command(flatten)]
    keys: KeyPairArgs,
}

impl CredentialArgs {
    pub fn is_given(&self) -> bool {
        self.credentials.is_some() || self.keys.is_given()
    }

    /// Refuses the flags if the command names no bucket.
    pub fn check_unused(&self) -> Result<(), CliError> {
        if self.is_given() {
            Err(CliError::usage("credentials are given, but no bucket", "name it with --bucket"))
        } else {
            Ok(())
        }
    }

    /// `None` for a kind of bucket that needs none, such as a directory.
    pub fn get(&self, url: &BucketUrl) -> Result<Option<Source>, CliError> {
        let needs_some = url.directory().is_none() && url.kind() != farshore_types::BucketKind::Embedded;
        let key = |given: &Option<String>, variable: &str| {
            given.clone().or_else(|| std::env::var(variable).ok().filter(|_| needs_some))
        };
        let KeyPairArgs { access_key, secret_key } = &self.keys;
        let keys = KeyPairArgs {
            access_key: key(access_key, "FARSHORE_ACCESS_KEY"),
            secret_key: key(secret_key, "FARSHORE_SECRET_KEY"),
        };
        match &self.credentials {
            Some(source) => Ok(Some(source.clone())),
            None => Ok(keys.get()?.or_else(|| url.kind().chain().map(|_| Source::Chain(None)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relative_directory_is_a_bucket_but_a_bare_name_is_not() {
        let url = format!("file://{}/src/new", std::env::current_dir().unwrap().display());
        for text in ["src/new", "./src/new", "../cli/src/new"] {
            assert_eq!(region_url(text).unwrap(), url);
        }
        assert!(region_url("photos").unwrap_err().fix.contains("./photos"));
    }
}
