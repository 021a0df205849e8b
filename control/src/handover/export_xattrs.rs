//! Exports the extended attributes of lost inodes, ACLs and capabilities included, as the text that `setfattr --restore` reads.
//!
//! They are not set on the exported files. Those belong to the operator and stay private, which an ACL would undo, and the export's file
//! system may not hold them. The text also covers directories, and files that have lost nothing else.

use super::export_dir::ExportDir;
use farshore_types::Xattr;
use farshore_types::loss::LostXattrs;
use std::io;

/// Writes one file for each tail that has attributes to show, and returns their names.
pub(super) fn export(dir: &ExportDir, all: &[LostXattrs]) -> io::Result<Vec<Vec<u8>>> {
    let mut names = vec![];
    for of_tail in all.chunk_by(|one, next| one.end == next.end) {
        let (mut draft, mut size) = (dir.draft()?, 0);
        for inode in of_tail {
            let text = dump(inode);
            draft.write(size, text.as_bytes())?;
            size += text.len() as u64;
        }
        if size > 0 {
            draft.finish(size)?;
            names.push(draft.persist(format!("epoch-{}.xattrs", of_tail[0].end.0.epoch.number).as_bytes())?);
        }
    }
    Ok(names)
}

/// The lines of one inode. Its path is relative to the volume's root.
fn dump(LostXattrs { end, ino, path, xattrs }: &LostXattrs) -> String {
    // An imported file is not exported.
    if xattrs.iter().any(|xattr| xattr.name == farshore_types::xattr::IMPORT_XATTR) {
        return String::new();
    }
    let path = match path {
        Some(path) => format!(".{}", escaped(path)),
        None => format!("../epoch-{}-inode-{ino}", end.0.epoch.number),
    };
    let line = |Xattr { name, value }: &Xattr| {
        let digits: Vec<String> = value.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{}={}{}\n", escaped(name), if value.is_empty() { "\"\"" } else { "0x" }, digits.concat())
    };
    format!("# file: {path}\n{}\n", xattrs.iter().map(line).collect::<String>())
}

/// Writes in octal every byte that could end a name or a line.
fn escaped(bytes: &[u8]) -> String {
    let shown = |byte: &u8| match byte {
        b'\\' | b'=' | ..=b' ' | 0x7f.. => format!("\\{byte:03o}"),
        _ => char::from(*byte).to_string(),
    };
    bytes.iter().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Ino, LogIndex, Rank};

    #[test]
    fn no_name_can_begin_a_line_of_its_own() {
        let xattrs =
            vec![Xattr { name: b"user.a=\n".to_vec(), value: vec![0, 255] }, Xattr { name: b"user.b".to_vec(), value: vec![] }];
        let lost =
            LostXattrs { end: (Rank::default(), LogIndex(1)), ino: Ino(2), path: Some(b"/a\n# file: /b".to_vec()), xattrs };
        assert_eq!(dump(&lost), "# file: ./a\\012#\\040file:\\040/b\nuser.a\\075\\012=0x00ff\nuser.b=\"\"\n\n");
    }
}
