//! The names and sizes of claims (law 26). Pure. The id of a claim, or of a static volume, is the path of its directory.

use crate::proto::ByteRange;
use farshore_types::quota::SPACE_UNIT;
use tonic::Status;

/// The directory of all claims.
pub(crate) const TOP: &str = "/claims";
pub(crate) const SNAPSHOT_PREFIX: &str = "csi-";
/// The capacity of a claim that asks for none.
const USUAL_BYTES: u64 = 1 << 30;
/// A longer name is hashed, because an id has at most 128 bytes.
const NAME_BYTES_MAX: usize = 100;

pub(crate) fn hashed(name: &str) -> String {
    blake3::hash(name.as_bytes()).to_hex()[..32].to_owned()
}

pub(crate) fn path_of(name: &str) -> String {
    let is_plain = name.len() <= NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_plain { format!("{TOP}/{name}") } else { format!("{TOP}/_{}", hashed(name)) }
}

pub(crate) fn snapshot_of(name: &str) -> String {
    format!("{SNAPSHOT_PREFIX}{}", hashed(name))
}

/// Whether the id is a path in its only spelling.
pub(crate) fn is_path(id: &str) -> bool {
    id == "/" || id.strip_prefix('/').is_some_and(|rest| rest.split('/').all(|name| !matches!(name, "" | "." | "..")))
}

pub(crate) fn is_claim(id: &str) -> bool {
    is_path(id) && id.rsplit_once('/').is_some_and(|(parent, _)| parent == TOP)
}

/// The name of the tokens with which a node mounts a volume.
pub(crate) fn token_name(node: &str) -> String {
    format!("csi:{node}")
}

pub(crate) fn allows(range: ByteRange, bytes: u64) -> bool {
    bytes >= range.least as u64 && (range.most == 0 || bytes <= range.most as u64)
}

/// The quota for a range.
pub(crate) fn capacity(range: ByteRange) -> Result<u64, Status> {
    let (Ok(least), Ok(most)) = (u64::try_from(range.least), u64::try_from(range.most)) else {
        return Err(Status::invalid_argument("a capacity is not negative"));
    };
    let bytes = match (least, most) {
        (0, 0) => USUAL_BYTES,
        (0, most) => USUAL_BYTES.min(most),
        (least, _) => least,
    };
    let bytes = bytes.max(SPACE_UNIT);
    if allows(range, bytes) {
        Ok(bytes)
    } else {
        Err(Status::out_of_range("the capacity's limit is below its request, or below 4 KiB"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_name_gives_one_directory_among_the_claims() {
        assert_eq!(path_of("pvc-1"), "/claims/pvc-1");
        assert_eq!(snapshot_of(""), "csi-af1349b9f5f9a1a6a0404dea36dcc949");
        for name in ["..", "a/b", "é", &"a".repeat(128)] {
            assert!(is_claim(&path_of(name)) && path_of(name).len() <= 128, "{name}");
        }
        assert!(!["/claims", "/claims/", "/claims/..", "/claims/a/b", "/", "claims/a"].into_iter().any(is_claim));
    }

    #[test]
    fn a_capacity_lies_in_its_range() {
        let of = |least, most| capacity(ByteRange { least, most }).ok();
        assert_eq!([of(0, 0), of(1, 0), of(0, 5000), of(9000, 9000)], [Some(1 << 30), Some(4096), Some(5000), Some(9000)]);
        assert_eq!([of(-1, 0), of(1, 100), of(9000, 8000)], [None; 3]);
    }
}
