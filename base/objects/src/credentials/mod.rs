//! Credentials of buckets: explicit, from the environment, from a file, or the cloud's own chain (law 31).
//!
//! A secret leaves this module only through [`Credentials::secret_key`]; it is never part of a message.

mod fields;
mod file;
mod line;
#[cfg(test)]
mod spellings;

pub use fields::key_names;
pub use file::key_file;

use crate::keys::Reader;
use fields::{ACCESS, Field, SECRET, TOKEN};
use std::fmt;
use std::path::{Path, PathBuf};

/// Suffixes of the names of environment variables.
const ENV_ACCESS: &str = "_ACCESS_KEY";
const ENV_SECRET: &str = "_SECRET_KEY";
const ENV_TOKEN: &str = "_SESSION_TOKEN";

/// The kind of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// The secret of an access key. At Azure the pair is an account's name and its key.
    Pair,
    /// A shared access signature of Azure.
    Sas,
    /// The secret of an application in Entra ID, whose id is the access key.
    Entra { tenant: String, authority: Option<String> },
    /// An OAuth token that another program renews.
    Token,
    /// A whole JSON file of Google's, such as the key of a service account.
    GoogleFile,
}

impl KeyKind {
    /// The keys of a file that make up such a secret.
    fn keys(&self) -> &'static [&'static str] {
        match self {
            KeyKind::Pair => &[ACCESS, SECRET, TOKEN],
            KeyKind::Sas => &["sas"],
            KeyKind::Entra { .. } => &["tenant_id", "client_id", "client_secret", "authority_host"],
            KeyKind::Token => &["access_token"],
            KeyKind::GoogleFile => &[],
        }
    }
}

/// When a [`crate::keeper::Keeper`] stands in for credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keeping {
    Never,
    IfRefused,
    Always,
}

/// How a client authenticates to a bucket.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    keys: Option<(String, String)>,
    kind: KeyKind,
    is_anonymous: bool,
    pub(crate) keeping: Keeping,
    /// Accompanies temporary keys.
    session_token: Option<String>,
    /// The file that the keys were read from.
    pub(crate) file: Option<PathBuf>,
    /// Finds the keys in that file, if it is not a file of keys.
    pub(crate) reader: Option<Reader>,
    /// See [`Credentials::ignored`].
    ignored: Option<String>,
}

/// Why credentials could not be read. Never contains a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    #[error("the environment variable {0} is not set: set it, or name other credentials")]
    NotSet(String),
    #[error("cannot read credentials from {}: {reason}", .path.display())]
    File { path: PathBuf, reason: String },
    #[error("{} has no `{key}`: give access_key and secret_key, as lines `key=value` or as JSON; docs/operating/BUCKETS.md has other forms, and the credentials of Azure and Google", .path.display())]
    Missing { path: PathBuf, key: &'static str },
}

impl Credentials {
    /// A pair of keys.
    pub fn new(access_key: impl Into<String>, secret_key: impl Into<String>) -> Credentials {
        Credentials { keys: Some((access_key.into(), secret_key.into())), ..Credentials::chain() }
    }

    /// The chain of the cloud's own SDK: its environment variables, its profile files, the machine's role.
    pub fn chain() -> Credentials {
        Credentials {
            keys: None,
            kind: KeyKind::Pair,
            is_anonymous: false,
            keeping: Keeping::Never,
            session_token: None,
            file: None,
            reader: None,
            ignored: None,
        }
    }

    /// No credentials, for a public bucket. Requests are not signed.
    pub fn anonymous() -> Credentials {
        Credentials { is_anonymous: true, ..Credentials::chain() }
    }

    /// No credentials, because the volume's nodes keep them. Only [`crate::open_kept`] takes these.
    pub fn kept() -> Credentials {
        Credentials { keeping: Keeping::Always, ..Credentials::chain() }
    }

    /// These credentials, for which the volume's nodes stand in while the bucket refuses them.
    pub fn or_kept(self) -> Credentials {
        Credentials { keeping: Keeping::IfRefused, ..self }
    }

    /// Whether these are [`Credentials::kept`].
    pub fn is_kept(&self) -> bool {
        self.keeping == Keeping::Always
    }

    pub fn is_anonymous(&self) -> bool {
        self.is_anonymous
    }

    /// Whether the cloud SDK's own credential chain is used.
    pub fn is_chain(&self) -> bool {
        self.keys.is_none() && !self.is_anonymous && !self.is_kept()
    }

    pub fn kind(&self) -> &KeyKind {
        &self.kind
    }

    /// The access key, or another name of the secret that may be printed; `None` for the chain.
    pub fn access_key(&self) -> Option<&str> {
        self.keys.as_ref().map(|(access, _)| access.as_str())
    }

    /// The secret key; `None` for the chain. Not to be printed.
    pub fn secret_key(&self) -> Option<&str> {
        self.keys.as_ref().map(|(_, secret)| secret.as_str())
    }

    /// Fails unless the credentials are a key pair or the SDK's chain.
    pub fn require_pair(&self) -> Result<(), String> {
        if self.kind == KeyKind::Pair {
            Ok(())
        } else {
            Err("these credentials are for another cloud: give access_key and secret_key".to_owned())
        }
    }

    /// The session token that goes with keys that expire. Callers must not print it.
    pub fn session_token(&self) -> Option<&str> {
        self.session_token.as_deref()
    }

    /// The file that the keys came from, if any. [`crate::Keys`] reloads the file to pick up rotated keys.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Says which value of the file is not used because the file has its key twice. Holds no secret.
    pub fn ignored(&self) -> Option<&str> {
        self.ignored.as_deref()
    }

    /// From `PREFIX_ACCESS_KEY`, `PREFIX_SECRET_KEY` and perhaps `PREFIX_SESSION_TOKEN`, or from the other names of a file, such as `PREFIX_SAS`.
    pub fn from_env(prefix: &str) -> Result<Credentials, CredentialsError> {
        Credentials::from_variables(prefix, |name| std::env::var(name).ok())
    }

    /// Like [`Credentials::from_env`], but reads variables with `variable`.
    pub fn from_variables(prefix: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Credentials, CredentialsError> {
        let read = |suffix: &str| {
            let name = format!("{prefix}{suffix}");
            variable(&name).filter(|value| !value.is_empty()).ok_or(CredentialsError::NotSet(name))
        };
        if read(ENV_ACCESS).is_err()
            && let Some(other) = Credentials::other(|name| read(&format!("_{}", name.to_uppercase())).ok())
        {
            return Ok(other);
        }
        Ok(Credentials { session_token: read(ENV_TOKEN).ok(), ..Credentials::new(read(ENV_ACCESS)?, read(ENV_SECRET)?) })
    }

    /// From a file in one of the forms that docs/operating/BUCKETS.md lists: lines, JSON or a table.
    pub fn from_file(path: &Path) -> Result<Credentials, CredentialsError> {
        let text = file::text(path).map_err(|reason| CredentialsError::File { path: path.to_owned(), reason })?;
        Ok(Credentials { file: Some(path.to_owned()), ..Credentials::parse(&text, path)? })
    }

    /// The text of a file with these keys; `None` for the chain. Not to be printed.
    pub fn text(&self) -> Option<String> {
        let (access, secret) = self.keys.as_ref()?;
        let optional =
            |name: &str, value: &Option<String>| value.as_ref().map(|value| format!("{name}={value}\n")).unwrap_or_default();
        Some(match &self.kind {
            KeyKind::Pair => {
                format!("access_key={access}\nsecret_key={secret}\n{}", optional("session_token", &self.session_token))
            }
            KeyKind::Sas => format!("sas={secret}\n"),
            KeyKind::Token => format!("access_token={secret}\n"),
            KeyKind::Entra { tenant, authority } => {
                format!(
                    "tenant_id={tenant}\nclient_id={access}\nclient_secret={secret}\n{}",
                    optional("authority_host", authority)
                )
            }
            KeyKind::GoogleFile => secret.clone(),
        })
    }

    /// Finds credentials other than a key pair: a shared access signature, an OAuth token or an Entra ID secret.
    fn other(value: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
        let single = |name: &str, kind| Some(Credentials { kind, ..Credentials::new(format!("`{name}`"), value(name)?) });
        single("sas", KeyKind::Sas).or_else(|| single("access_token", KeyKind::Token)).or_else(|| {
            let kind = KeyKind::Entra { tenant: value("tenant_id")?, authority: value("authority_host") };
            Some(Credentials { kind, ..Credentials::new(value("client_id")?, value("client_secret")?) })
        })
    }

    /// From the text of such a file. `path` names it in errors.
    pub fn parse(text: &str, path: &Path) -> Result<Credentials, CredentialsError> {
        let failed = |reason| CredentialsError::File { path: path.to_owned(), reason };
        let text = text.trim_start_matches('\u{feff}');
        let Some(json) = fields::json(text).map_err(failed)? else {
            return Credentials::of_fields(&fields::of_text(text).map_err(failed)?, path);
        };
        let fields = fields::of_json(&json, true);
        match json["type"].as_str().filter(|_| fields.iter().all(|field| field.key != ACCESS)) {
            Some(kind) => {
                let name = json["private_key_id"].as_str().unwrap_or(kind);
                Ok(Credentials { kind: KeyKind::GoogleFile, ..Credentials::new(name, text) })
            }
            None => Credentials::of_fields(&fields, path),
        }
    }

    /// From the result of [`Credentials::text`], which has no comments, so that a secret may look like one.
    pub fn from_text(text: &str, path: &Path) -> Result<Credentials, CredentialsError> {
        if text.trim_start().starts_with('{') {
            Credentials::parse(text, path)
        } else {
            Credentials::of_fields(&fields::verbatim(text), path)
        }
    }

    /// Keys under their exact names decide if they are complete, and the first value of each counts. Otherwise all spellings count, and
    /// a key must have one value.
    fn of_fields(all: &[Field], path: &Path) -> Result<Credentials, CredentialsError> {
        let failed = |reason| CredentialsError::File { path: path.to_owned(), reason };
        // A session token belongs to the exact keys unless the file has other ones.
        let has_others = all.iter().any(|field| field.key == ACCESS && field.rank.is_none());
        let mut used: Vec<&Field> =
            all.iter().filter(|field| field.rank.is_some() || field.key == TOKEN && !has_others).collect();
        used.sort_by_key(|field| field.rank.unwrap_or(usize::MAX));
        let first = |used: &[&Field], key: &str| {
            used.iter().find(|field| field.key == key).map(|field| field.value.clone().unwrap_or_default())
        };
        let is_exact = Credentials::of_values(|key| first(&used, key)).is_ok();
        if !is_exact {
            used = all.iter().collect();
        }
        let found = Credentials::of_values(|key| first(&used, key));
        let found = found.map_err(|key| CredentialsError::Missing { path: path.to_owned(), key })?;
        let mut ignored = None;
        for field in found.kind.keys().iter().filter_map(|key| used.iter().find(|field| field.key == *key)) {
            if let Err(fault) = field.value {
                return Err(failed(format!("{} {fault}", field.named())));
            }
            match all.iter().find(|other| other.key == field.key && other.value != field.value) {
                Some(other) if is_exact => {
                    ignored.get_or_insert_with(|| format!("{} is ignored, because {} counts", other.named(), field.named()));
                }
                Some(other) => return Err(failed(format!("{} and {} differ: keep one of them", field.named(), other.named()))),
                None => {}
            }
        }
        Ok(Credentials { ignored, ..found })
    }

    /// The error is the name of a key that is missing.
    fn of_values(value: impl Fn(&str) -> Option<String>) -> Result<Credentials, &'static str> {
        let Some(access) = value(ACCESS) else { return Credentials::other(value).ok_or(ACCESS) };
        Ok(Credentials { session_token: value(TOKEN), ..Credentials::new(access, value(SECRET).ok_or(SECRET)?) })
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.keys {
            Some((access, _)) => write!(f, "Credentials(access key {access}, secret hidden)"),
            None if self.is_anonymous => f.write_str("Credentials(anonymous)"),
            None if self.is_kept() => f.write_str("Credentials(kept by the nodes)"),
            None => f.write_str("Credentials(chain)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CANARY: &str = "canary-secret-7c1";

    #[test]
    fn no_message_shows_the_secret() {
        let credentials = Credentials { session_token: Some(CANARY.to_owned()), ..Credentials::new("AK", CANARY) };
        assert!(!format!("{credentials:?} {credentials:#?}").contains(CANARY));
        let path = Path::new("/x");
        let texts = [format!("{{\"access_key\": \"AK\", \"secret_key\": \"{CANARY}\", }}"), format!("secret_key={CANARY}")];
        for text in texts {
            let error = Credentials::parse(&text, path).unwrap_err();
            assert!(!format!("{error} {error:?}").contains(CANARY), "{error}");
        }
    }

    #[test]
    fn the_secrets_of_other_clouds_are_recognised_and_not_shown() {
        let entra = KeyKind::Entra { tenant: "t".to_owned(), authority: None };
        let texts = [
            (format!("sas=sv=1&sig={CANARY}"), KeyKind::Sas),
            (format!("access_token={CANARY}"), KeyKind::Token),
            (format!("tenant_id=t\nclient_id=c\nclient_secret={CANARY}"), entra),
            (format!(r#"{{"type": "service_account", "private_key": "{CANARY}"}}"#), KeyKind::GoogleFile),
        ];
        for (text, kind) in texts {
            let found = Credentials::parse(&text, Path::new("/x")).unwrap();
            assert_eq!(found.kind, kind);
            assert_eq!(Credentials::parse(&found.text().unwrap(), Path::new("/y")).as_ref(), Ok(&found));
            assert!(found.secret_key().unwrap().contains(CANARY) && !format!("{found:?}").contains(CANARY));
        }
        let found = Credentials::from_variables("MINE", |name| (name == "MINE_SAS").then(|| CANARY.to_owned()));
        assert_eq!(found.unwrap().kind, KeyKind::Sas);
    }

    #[test]
    fn lines_json_and_environment_give_the_same() {
        let expected = Credentials::new("AK", "S=K");
        let path = Path::new("/x");
        let texts = [
            "access_key=AK\nsecret_key = S=K\n",
            "[default]\naws_access_key_id = AK\naws_secret_access_key = \"S=K\"",
            r#" {"access_key": "AK", "secret_key": "S=K"}"#,
            r#"{"AccessKeyId": "AK", "SecretAccessKey": "S=K"}"#,
        ];
        for text in texts {
            assert_eq!(Credentials::parse(text, path).as_ref(), Ok(&expected), "{text}");
        }
        let variables = |name: &str| match name {
            "FARSHORE_X_ACCESS_KEY" => Some("AK".to_owned()),
            "FARSHORE_X_SECRET_KEY" => Some("S=K".to_owned()),
            _ => None,
        };
        assert_eq!(Credentials::from_variables("FARSHORE_X", variables), Ok(expected));
        let expiring = r#"{"Version": 1, "AccessKeyId": "AK", "SecretAccessKey": "S=K", "SessionToken": "T"}"#;
        assert_eq!(Credentials::parse(expiring, path).unwrap().session_token(), Some("T"));
        let missing = Credentials::from_variables("FARSHORE_Y", variables);
        assert_eq!(missing, Err(CredentialsError::NotSet("FARSHORE_Y_ACCESS_KEY".to_owned())));
    }

    #[test]
    fn a_session_token_is_read_from_its_variable() {
        let found = Credentials::from_variables("MINE", |name| Some(name.to_owned())).unwrap();
        assert_eq!(found.session_token(), Some("MINE_SESSION_TOKEN"));
    }

    #[test]
    fn profiles_are_not_mixed() {
        let text = "[one]\naccess_key=A\nsecret_key=B\n[two]\naccess_key=C\nsecret_key=D\nsession_token=T\n";
        assert!(Credentials::parse(text, Path::new("/x")).unwrap_err().to_string().contains("several profiles"));
    }
}
