//! Reads one table of the file. Every error names the key, and unknown keys are refused (laws 28, 30).

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::{nearest::nearest, units};
use crate::ByteCount;
use std::net::SocketAddr;
use std::time::Duration;
use toml::{Table, Value};

/// Longest value that a message repeats, in bytes.
const ECHO_BYTES_MAX: usize = 48;
/// Longest name of a world, region, node or volume, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 63;

/// The keys of a table.
pub(super) struct Keys {
    pub known: &'static [&'static str],
}

/// A table and its key path. All of its keys are known.
pub(super) struct Section<'a> {
    pub origin: &'a str,
    path: String,
    table: &'a Table,
}

impl<'a> Section<'a> {
    /// Opens a table. Refuses unknown keys.
    pub fn open(origin: &'a str, path: String, table: &'a Table, keys: &Keys) -> Result<Self, TopologyError> {
        let section = Section { origin, path, table };
        for name in table.keys() {
            if keys.known.contains(&name.as_str()) {
                continue;
            }
            let mend = match nearest(name, keys.known.iter().copied()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("the keys here are: {}", keys.known.join(", ")),
            };
            return Err(section.error(Kind::UnknownKey, name, "is not a key of the topology", mend));
        }
        Ok(section)
    }

    /// A section whose keys are names chosen by the operator.
    pub fn of_names(origin: &'a str, path: String, table: &'a Table) -> Result<Self, TopologyError> {
        let section = Section { origin, path, table };
        for name in table.keys() {
            section.check_name(name, name)?;
        }
        Ok(section)
    }

    /// The key path of `name` in this table.
    pub fn key(&self, name: &str) -> String {
        let bare = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
        let name = if bare { name.to_owned() } else { format!("{name:?}") };
        if self.path.is_empty() { name } else { format!("{}.{name}", self.path) }
    }

    pub fn error(&self, kind: Kind, name: &str, rule: impl Into<String>, mend: impl Into<String>) -> TopologyError {
        error_at(self.origin, kind, self.key(name), rule, mend)
    }

    pub fn names(&self) -> impl Iterator<Item = &'a str> {
        self.table.keys().map(String::as_str)
    }

    pub fn has(&self, name: &str) -> bool {
        self.table.contains_key(name)
    }

    pub fn text(&self, name: &str) -> Result<Option<&'a str>, TopologyError> {
        self.typed(name, Value::as_str, "a string")
    }

    pub fn required_text(&self, name: &str) -> Result<&'a str, TopologyError> {
        self.text(name)?.ok_or_else(|| self.missing(name))
    }

    pub fn integer(&self, name: &str) -> Result<Option<i64>, TopologyError> {
        self.typed(name, Value::as_integer, "a whole number")
    }

    pub fn boolean(&self, name: &str) -> Result<Option<bool>, TopologyError> {
        self.typed(name, Value::as_bool, "true or false")
    }

    pub fn array(&self, name: &str) -> Result<Option<&'a [Value]>, TopologyError> {
        self.typed(name, |value| value.as_array().map(Vec::as_slice), "an array")
    }

    /// A sub-table with fixed keys.
    pub fn section(&self, name: &str, keys: &Keys) -> Result<Option<Section<'a>>, TopologyError> {
        match self.typed(name, Value::as_table, "a table")? {
            Some(table) => Section::open(self.origin, self.key(name), table, keys).map(Some),
            None => Ok(None),
        }
    }

    /// A sub-table whose keys are names.
    pub fn named(&self, name: &str) -> Result<Option<Section<'a>>, TopologyError> {
        match self.typed(name, Value::as_table, "a table")? {
            Some(table) => Section::of_names(self.origin, self.key(name), table).map(Some),
            None => Ok(None),
        }
    }

    pub fn duration(&self, name: &str) -> Result<Option<Duration>, TopologyError> {
        self.parsed(
            name,
            units::parse_duration,
            "is not a duration",
            "write numbers with ms, s, m, h, d or w, such as \"10s\" or \"1h30m\"",
        )
    }

    pub fn size(&self, name: &str) -> Result<Option<ByteCount>, TopologyError> {
        self.parsed(name, units::parse_size, "is not a size", "write a number and its unit, such as \"4MiB\" or \"1.5GB\"")
    }

    /// An address to listen on. Its port must not be 0.
    pub fn address(&self, name: &str) -> Result<Option<SocketAddr>, TopologyError> {
        let mend = "write ADDRESS:PORT, such as \"127.0.0.1:7411\"";
        let Some(address) = self.parsed(name, |text| text.parse::<SocketAddr>().ok(), "is not an address", mend)? else {
            return Ok(None);
        };
        if address.port() == 0 {
            return Err(self.error(Kind::BadValue, name, "has port 0, which means a random port", "give it a fixed port"));
        }
        Ok(Some(address))
    }

    /// The listen address of a server without TLS, which must be on loopback.
    pub fn listener(&self, name: &str) -> Result<Option<SocketAddr>, TopologyError> {
        let Some(address) = self.address(name)? else { return Ok(None) };
        if !address.ip().is_loopback() {
            let rule = format!("listens on {}, which is off loopback, and only nodes speak TLS", address.ip());
            return Err(self.error(
                Kind::OpenListener,
                name,
                rule,
                "listen on 127.0.0.1 or ::1, and tunnel if others must reach it",
            ));
        }
        Ok(Some(address))
    }

    pub fn required_listener(&self, name: &str) -> Result<SocketAddr, TopologyError> {
        self.listener(name)?.ok_or_else(|| self.missing(name))
    }

    /// Allows lower-case letters, digits and dashes, since names become file names, metric labels and prefixes of object keys.
    pub fn check_name(&self, key: &str, value: &str) -> Result<(), TopologyError> {
        let good = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        if value.is_empty() || value.len() > NAME_BYTES_MAX || !value.bytes().all(good) || value.starts_with('-') {
            let rule = format!("is not a valid name{}", echo(value));
            let mend = format!("use 1 to {NAME_BYTES_MAX} of a-z, 0-9 and -, not starting with -");
            return Err(self.error(Kind::BadValue, key, rule, mend));
        }
        Ok(())
    }

    pub fn missing(&self, name: &str) -> TopologyError {
        self.error(Kind::MissingKey, name, "is missing", "add it")
    }

    fn typed<T>(&self, name: &str, read: impl Fn(&'a Value) -> Option<T>, wanted: &str) -> Result<Option<T>, TopologyError> {
        let Some(value) = self.table.get(name) else { return Ok(None) };
        let wrong = || self.error(Kind::WrongType, name, format!("is a {}", value.type_str()), format!("write {wanted}"));
        read(value).map(Some).ok_or_else(wrong)
    }

    fn parsed<T>(
        &self,
        name: &str,
        read: impl Fn(&str) -> Option<T>,
        rule: &str,
        mend: &str,
    ) -> Result<Option<T>, TopologyError> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let wrong = || self.error(Kind::BadValue, name, format!("{rule}{}", echo(text)), mend);
        read(text).map(Some).ok_or_else(wrong)
    }
}

pub(super) fn error_at(
    origin: &str,
    kind: Kind,
    key: impl Into<String>,
    rule: impl Into<String>,
    mend: impl Into<String>,
) -> TopologyError {
    TopologyError { kind, origin: origin.to_owned(), key: key.into(), rule: rule.into(), mend: mend.into() }
}

/// Formats a short value as ` ("value")` for an error message; empty for a long one. `secrets` has refused secret values before.
pub(super) fn echo(value: &str) -> String {
    if value.len() <= ECHO_BYTES_MAX { format!(" ({value:?})") } else { String::new() }
}
