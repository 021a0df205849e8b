//! The frame of the small files in which a host keeps its state: a magic, a version and a checksum around JSON (law 26).

use crate::{Error, io_error};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io::ErrorKind;
use std::path::Path;

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Frame {
    magic: String,
    version: u32,
    body: Value,
    /// CRC-32C of the body's JSON.
    checksum: u32,
}

fn sum(body: &Value) -> u32 {
    let mut sorted = body.clone();
    sorted.sort_all_objects();
    crc32c::crc32c(sorted.to_string().as_bytes())
}

pub(super) fn encode(magic: &str, body: &impl Serialize) -> Result<String, serde_json::Error> {
    let body = serde_json::to_value(body)?;
    serde_json::to_string(&Frame { magic: magic.to_owned(), version: VERSION, checksum: sum(&body), body })
}

/// The error quotes nothing of the text, which may have secrets (law 31).
pub(super) fn decode<T: DeserializeOwned>(magic: &str, bytes: &[u8]) -> Result<T, &'static str> {
    match serde_json::from_slice::<Frame>(bytes) {
        Ok(frame) if frame.magic == magic && frame.version > VERSION => Err("a newer release has written it"),
        Ok(frame) if frame.magic == magic && frame.version == VERSION && frame.checksum == sum(&frame.body) => {
            serde_json::from_value(frame.body).map_err(|_| "its content is not as this release writes it")
        }
        _ => Err("it is cut, changed or damaged"),
    }
}

/// `None` if there is no such file.
pub(super) fn load<T: DeserializeOwned>(magic: &str, path: &Path) -> Result<Option<T>, Error> {
    let damaged = |why| Error::failed(format!("cannot use {}: {why}", path.display()), "bring the file back");
    match std::fs::read(path) {
        Ok(bytes) => decode(magic, &bytes).map(Some).map_err(damaged),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(io_error("read", path, &error)),
    }
}

/// Only the file's owner can read it.
pub(super) fn save(magic: &str, path: &Path, body: &impl Serialize) -> Result<(), Error> {
    let text = encode(magic, body).map_err(|error| Error::failed(format!("cannot write {}: {error}", path.display()), ""))?;
    crate::deployment::tls::write(path, &(text + "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_frame_keeps_its_format_and_a_changed_one_is_refused() {
        let body = serde_json::json!({ "a": 1, "b": "text" });
        let golden = encode("m", &body).unwrap();
        let sum = crc32c::crc32c(br#"{"a":1,"b":"text"}"#);
        assert_eq!(golden, format!(r#"{{"magic":"m","version":1,"body":{{"a":1,"b":"text"}},"checksum":{sum}}}"#));
        assert_eq!(decode("m", golden.as_bytes()), Ok(body));
        assert!(decode::<Value>("other", golden.as_bytes()).is_err());
        assert!(decode::<Value>("m", golden.replace("text", "next").as_bytes()).is_err());
        assert!(decode::<Value>("m", golden.replace("n\":1", "n\":2").as_bytes()).unwrap_err().contains("newer"));
        farshore_mutate::each(golden.as_bytes(), |bytes| decode::<Value>("m", bytes).is_ok());
    }
}
