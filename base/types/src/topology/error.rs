//! The error of reading a topology. It names the key, the broken rule and the correction (law 30).

use std::fmt;

/// The kind of mistake, for callers and tests. People read the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopologyErrorKind {
    /// The text is not valid TOML.
    Syntax,
    UnknownKey,
    MissingKey,
    /// A value of another type than the key takes.
    WrongType,
    /// A value that breaks the key's rule.
    BadValue,
    /// The file uses a feature of a later version. It is refused, not ignored (law 28).
    NotAvailableYet,
    /// A name, port or bucket that another part of the file uses already.
    Duplicate,
    /// A reference to a name that the file does not declare.
    UnknownName,
    /// The file contains a secret. No message repeats its value (law 31).
    LiteralSecret,
    /// A listener without TLS that is not on loopback.
    OpenListener,
}

/// A topology that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyError {
    pub kind: TopologyErrorKind,
    /// The path of the file, or a label for text that comes from no file.
    pub origin: String,
    /// The key as a path, for example `region.eu-west.nodes[1].listen`; empty for a syntax error.
    pub key: String,
    /// The rule that the value breaks.
    pub rule: String,
    /// How to correct it.
    pub mend: String,
}

impl TopologyError {
    /// The first part of the message: the file, the key and the broken rule, without the correction.
    pub fn what(&self) -> String {
        match self.key.as_str() {
            "" => format!("{}: {}", self.origin, self.rule),
            key => format!("{}: `{key}` {}", self.origin, self.rule),
        }
    }
}

impl fmt::Display for TopologyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.what(), self.mend)
    }
}

impl std::error::Error for TopologyError {}
