//! An inode knows its names: what is asked about one costs the same beside any number of other names.

use crate::support::large::Counting;
use crate::support::*;
use farshore_meta::kv::{KvRead, Memory, Space, Store};
use farshore_meta::{
    DumpHeader, LastPaths, MAX_PATH_BYTES, MAX_PATH_DEPTH, load_into, path_of, query, rewind, trash_page, write_dump,
};
use farshore_types::trash::TrashCursor;
use farshore_types::*;

/// Compares the index with the entries. After its first byte, an entry's value is the inode's packed number.
#[track_caller]
fn assert_indexed(store: &impl Store, count: usize) {
    let kv = store.read().unwrap();
    let entries = rows(&*kv, Space::Shared).into_iter().filter(|(key, _)| key[0] == b'e');
    let mut expected = Vec::from_iter(entries.map(|(key, value)| ([&value[1..], &key[1..]].concat(), vec![])));
    expected.sort();
    assert_eq!(expected.len(), count);
    assert!(rows(&*kv, Space::Names) == expected, "the index differs from the entries");
}

fn shown(kv: &dyn KvRead, ino: Ino) -> Option<String> {
    path_of(kv, ino).unwrap().map(|path| String::from_utf8(path).unwrap())
}

#[test]
fn the_index_follows_every_change_of_names_a_rewind_and_a_load() {
    on_both(|store| {
        let mut h = History::started(store());
        let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
        let [a, b, c] = ["a", "b", "c"].map(|name| h.make(dir, name, NewNode::File));
        let paths = |store: &Either| [a, b, c].map(|ino| shown(&*store.read().unwrap(), ino).unwrap_or_default());
        let early = h.header().index;
        for (op, count, expected) in [
            (link(a, dir, "z"), 5, ["/d/a", "/d/b", "/d/c"]),
            (rename(dir, "a", dir, "b", RenameMode::Exchange), 5, ["/d/b", "/d/a", "/d/c"]),
            (rename(dir, "c", dir, "b", RenameMode::Replace), 4, ["/d/z", "/d/a", "/d/b"]),
            (rename(Ino::ROOT, "d", Ino::ROOT, "e", RenameMode::Replace), 4, ["/e/z", "/e/a", "/e/b"]),
            (unlink(dir, "z"), 3, ["", "/e/a", "/e/b"]),
        ] {
            h.op(op).unwrap();
            assert_indexed(&h.store, count);
            assert_eq!(paths(&h.store), expected);
        }
        for spaces in [&Space::ALL[..], &[Space::Shared]] {
            let (kv, mut bytes, mut other) = (h.store.read().unwrap(), vec![], History::started(store()));
            other.make(Ino::ROOT, "replaced", NewNode::File);
            write_dump(&*kv, spaces, &DumpHeader::of(&*kv, GroupId(7), vec![], spaces).unwrap(), &mut bytes).unwrap();
            load_into(&other.store, &mut bytes.as_slice()).unwrap();
            assert_indexed(&other.store, 3);
        }
        let mut kv = h.store.write().unwrap();
        rewind(&mut *kv, early).unwrap();
        kv.commit().unwrap();
        assert_indexed(&h.store, 4);
        assert_eq!(paths(&h.store), ["/d/a", "/d/b", "/d/c"]);
    });
}

/// Counts the reads for three paths of a directory that lies behind so many other names: for a client, the audit log and the trash.
fn reads_for_paths(beside: usize) -> [usize; 3] {
    let mut h = History::newest();
    h.control(Control::TrashDays(1)).unwrap();
    let homes = h.make(Ino::ROOT, "homes", NewNode::Directory);
    let zoe = h.make(homes, "zoe", NewNode::Directory);
    h.make(zoe, "notes", NewNode::File);
    h.op(unlink(zoe, "notes")).unwrap();
    h.make_many((0..beside).map(|number| (homes, format!("f{number}"))), NewNode::File);
    let kv = Counting::new(h.store.write().unwrap());
    assert_eq!(query(&kv, &Query::PathOf { ino: zoe }).unwrap(), Ok(QueryReply::Path(Some("/homes/zoe".into()))));
    let of_client = kv.reads.take();
    assert_eq!(LastPaths::default().of(&kv, zoe).unwrap().unwrap(), b"/homes/zoe");
    let of_audit = kv.reads.take();
    assert_eq!(trash_page(&kv, TrashCursor::default(), 9).unwrap().entries[0].path.as_deref(), Some(&b"/homes/zoe/notes"[..]));
    [of_client, of_audit, kv.reads.take()]
}

#[test]
fn law_27_a_path_costs_the_same_beside_any_number_of_names() {
    assert_eq!(reads_for_paths(70_000), reads_for_paths(7));
}

#[test]
fn a_removed_file_keeps_the_last_path_that_was_seen() {
    let (mut h, mut paths) = (History::newest(), LastPaths::default());
    let file = h.make(Ino::ROOT, "a", NewNode::File);
    for (op, path) in [(rename(Ino::ROOT, "a", Ino::ROOT, "b", RenameMode::Replace), b"/b"), (unlink(Ino::ROOT, "b"), b"/b")] {
        h.op(op).unwrap();
        assert_eq!(paths.of(&*h.store.read().unwrap(), file).unwrap().unwrap(), path);
    }
}

/// A file that was removed from the deepest of some nested directories of one name, and that directory.
fn removed_below(name: &str) -> (History<Memory>, Ino) {
    let mut h = History::newest();
    h.control(Control::TrashDays(1)).unwrap();
    let deepest = h.nest(Ino::ROOT, name, MAX_PATH_DEPTH + 1);
    h.make(deepest, "f", NewNode::File);
    h.op(unlink(deepest, "f")).unwrap();
    (h, deepest)
}

#[test]
fn no_depth_makes_a_directory_seem_gone() {
    let in_trash = |h: &History<Memory>| {
        trash_page(&*h.store.read().unwrap(), TrashCursor::default(), 9).unwrap().entries.remove(0).path.unwrap()
    };
    let (h, ino) = removed_below("d");
    let path = "/d".repeat(MAX_PATH_DEPTH + 1);
    assert!(in_trash(&h) == format!("{path}/f").as_bytes());
    assert!(h.query(Query::PathOf { ino }) == Ok(QueryReply::Path(Some(path))));

    let name = "d".repeat(MAX_NAME);
    let (h, ino) = removed_below(&name);
    assert!(in_trash(&h) == format!("/{name}").repeat(MAX_PATH_DEPTH + 1).as_bytes()[..MAX_PATH_BYTES]);
    assert_eq!(h.query(Query::PathOf { ino }), Err(ErrorKind::NameTooLong));
}

#[test]
fn an_index_that_its_entry_contradicts_gives_no_path() {
    let mut h = History::newest();
    let [a, _] = ["b", "a"].map(|name| h.make(Ino::ROOT, name, NewNode::File));
    let (mut key, _) = h.rows(Space::Names).remove(0);
    *key.last_mut().unwrap() = b'a';
    let mut kv = h.store.write().unwrap();
    kv.put(Space::Names, &key, b"").unwrap();
    assert_eq!(shown(&*kv, a), None);
    assert!(query(&*kv, &Query::PathOf { ino: a }).is_err(), "law 5");
}
