//! Finds the values in a file of keys, whether it is JSON, lines or a table, and whichever tool has named them.
//!
//! No error quotes the file, because any part of it may be a secret. Errors name a key by Farshore's own name for it, and a line by its number.

use super::line;
use serde_json::Value;

pub(super) const ACCESS: &str = "access_key";
pub(super) const SECRET: &str = "secret_key";
pub(super) const TOKEN: &str = "session_token";

/// A key that a file may have.
struct Key {
    /// Its exact names, in the order of their precedence. The first is Farshore's own.
    exact: &'static [&'static str],
    /// All of its names in lower case, without separators and without the name of a vendor.
    folded: &'static [&'static str],
}

const KEYS: [Key; 9] = [
    Key { exact: &[ACCESS, "aws_access_key_id", "AccessKeyId"], folded: &["accesskey", "accesskeyid", "secretid", "rootuser"] },
    Key {
        exact: &[SECRET, "aws_secret_access_key", "SecretAccessKey"],
        folded: &["secretkey", "secretaccesskey", "accesskeysecret", "rootpassword"],
    },
    Key { exact: &[TOKEN, "aws_session_token", "SessionToken"], folded: &["sessiontoken", "securitytoken"] },
    Key { exact: &["sas"], folded: &["sas", "sastoken"] },
    Key { exact: &["access_token"], folded: &["accesstoken"] },
    Key { exact: &["tenant_id"], folded: &["tenantid"] },
    Key { exact: &["client_id"], folded: &["clientid"] },
    Key { exact: &["client_secret"], folded: &["clientsecret"] },
    Key { exact: &["authority_host"], folded: &["authorityhost"] },
];
/// Prefixes of the names of variables, as in `MINIO_ROOT_USER`.
const VENDORS: [&str; 8] = ["", "aws", "s3", "minio", "azure", "azurestorage", "oss", "alibabacloud"];
/// What stands between the cells of a table.
const DELIMITERS: [u8; 3] = *b",;\t";

/// Farshore's own names of all keys. In capitals, they are the ends of the variables of `env=PREFIX`.
pub fn key_names() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|key| key.exact[0])
}

/// One value of a key.
pub(super) struct Field {
    /// Farshore's own name of the key.
    pub key: &'static str,
    /// The precedence of an exact name, in a line `name=value` or at the top of a JSON object. `None` for all other spellings.
    pub rank: Option<usize>,
    /// The value, which is not empty, or what is wrong with it.
    pub value: Result<String, &'static str>,
    /// `None` in JSON.
    pub line: Option<u64>,
}

impl Field {
    /// `None` if no key has this name. `may_be_exact` is false if the name has a prefix, such as `export`, or another separator than `=`.
    fn of(name: &str, may_be_exact: bool, line: Option<u64>, value: impl FnOnce(bool) -> line::Value) -> Option<Field> {
        let key = key_of(name)?;
        let rank = key.exact.iter().position(|exact| may_be_exact && *exact == name);
        let value = value(rank.is_some()).and_then(checked);
        (value.as_deref() != Ok("")).then_some(Field { key: key.exact[0], rank, value, line })
    }

    /// Names the field in a message.
    pub fn named(&self) -> String {
        self.line.map_or_else(|| format!("`{}`", self.key), |line| format!("`{}` in line {line}", self.key))
    }
}

fn key_of(name: &str) -> Option<&'static Key> {
    let folded = name.replace(['_', '-', ' ', '"', '\'', '\u{a0}'], "").to_ascii_lowercase();
    let is_named =
        |key: &&Key| VENDORS.iter().filter_map(|vendor| folded.strip_prefix(vendor)).any(|rest| key.folded.contains(&rest));
    KEYS.iter().find(is_named)
}

fn checked(value: String) -> line::Value {
    if value.contains(char::REPLACEMENT_CHARACTER) {
        Err("has bytes that are not text: save the file as UTF-8")
    } else if value.contains(|c: char| line::is_invisible(c) || c.is_control() && c != '\t') {
        Err("has an invisible character: type or copy it again")
    } else {
        Ok(value)
    }
}

/// The JSON of a file that is meant to be JSON. A line such as `[default]` begins with a bracket too.
pub(super) fn json(text: &str) -> Result<Option<Value>, String> {
    match (serde_json::from_str::<Value>(text), text.trim_start().starts_with('{')) {
        (Ok(json), _) => Ok(Some(json)),
        // The parser's own message may quote the file, so it is not passed on.
        (Err(error), true) => Err(format!("it is no JSON object, from line {} on", error.line())),
        (Err(_), false) => Ok(None),
    }
}

/// The keys at any depth, as in the answers of `aws iam create-access-key`. The JSON parser bounds the depth.
pub(super) fn of_json(json: &Value, is_top: bool) -> Vec<Field> {
    let of_member = |(name, value): (&String, &Value)| match value.as_str() {
        Some(text) => Field::of(name, is_top, None, |is_exact| Ok(if is_exact { text } else { text.trim() }.to_owned()))
            .into_iter()
            .collect(),
        None => of_json(value, false),
    };
    match json {
        Value::Object(members) => members.iter().flat_map(of_member).collect(),
        Value::Array(items) => items.iter().flat_map(|item| of_json(item, false)).collect(),
        _ => Vec::new(),
    }
}

/// The keys in lines `name=value` whose values are meant exactly as they stand.
pub(super) fn verbatim(text: &str) -> Vec<Field> {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs.filter_map(|(name, value)| Field::of(name, true, None, |_| Ok(value.trim().trim_matches('"').to_owned()))).collect()
}

/// The keys in a text that is not JSON.
pub(super) fn of_text(text: &str) -> Result<Vec<Field>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if text.lines().filter(|line| line.trim_start().starts_with('[')).count() > 1 {
        return Err("it has several profiles: give a file with one, or use the chain and set AWS_PROFILE".to_owned());
    }
    if ["kind: Secret", "data:"].iter().all(|mark| text.lines().any(|line| line.trim_end() == *mark)) {
        return Err(
            "it is the manifest of a Kubernetes secret, whose values are in base64: give a file of the mounted secret".to_owned()
        );
    }
    let of_line = |(text, number)| {
        let line = line::split(text)?;
        Field::of(line.name, line.is_plain, Some(number), |is_exact| line.value(is_exact))
    };
    let fields: Vec<Field> = text.lines().zip(1..).filter_map(of_line).collect();
    if !fields.is_empty() {
        return Ok(fields);
    }
    Ok(DELIMITERS.iter().find_map(|delimiter| of_table(&text, *delimiter)).unwrap_or_default())
}

/// The cells below a row that names an access key and its secret, as in the CSV files of Amazon's console. `None` without such a row.
fn of_table(text: &str, delimiter: u8) -> Option<Vec<Field>> {
    let mut format = csv::ReaderBuilder::new();
    format.delimiter(delimiter).has_headers(false).flexible(true).trim(csv::Trim::All);
    let mut rows = format.from_reader(text.as_bytes()).into_records().map_while(Result::ok);
    let names = |row: &csv::StringRecord, key| row.iter().filter_map(key_of).any(|found| found.exact[0] == key);
    let header = rows.find(|row| names(row, ACCESS) && names(row, SECRET))?;
    let mut fields = Vec::new();
    for row in rows.filter(|row| !row.as_slice().starts_with('#')) {
        let is_shifted = row.iter().skip(header.len()).any(|cell| !cell.is_empty());
        let value = |cell: &str| match cell {
            _ if is_shifted => Err("is in a row with more cells than the table has columns: download the file again"),
            "#NAME?" => Err("was taken for a formula by a spreadsheet: download the file again"),
            _ => line::unquoted(cell.trim_matches(line::is_blank)),
        };
        let number = row.position().map(csv::Position::line);
        fields.extend(header.iter().zip(&row).filter_map(|(name, cell)| Field::of(name, false, number, |_| value(cell))));
    }
    Some(fields)
}
