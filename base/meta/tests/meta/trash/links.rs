//! The names that were removed while their inodes had others.

use super::*;
use std::collections::BTreeSet;

fn remembered(h: &History<Memory>) -> Vec<String> {
    let (links, next) = farshore_meta::removed_links(&*h.store.read().unwrap(), TrashCursor::default()).unwrap();
    assert_eq!(next, None);
    links.into_iter().map(|link| String::from_utf8(link.entry.path.unwrap()).unwrap()).collect()
}

fn rows(h: &History<Memory>) -> Vec<Vec<u8>> {
    h.rows(Space::Shared).into_iter().filter(|(key, _)| key[0] == b'M').map(|(_, value)| value).collect()
}

/// A file with the names `a`, `b` and `c`.
fn with_links() -> History<Memory> {
    let mut h = with_trash();
    let file = h.make(Ino::ROOT, "a", NewNode::File);
    for name in ["b", "c"] {
        h.op(link(file, Ino::ROOT, name)).unwrap();
    }
    h
}

#[test]
fn a_removed_link_is_remembered_for_as_long_as_the_trash_keeps_things() {
    let mut h = with_links();
    let mut requests = ["a", "b"].map(|name| h.request(ALICE, unlink(Ino::ROOT, name)));
    requests[0].at = Some(LogTime(1));
    h.apply(SharedBody::Batch(requests.into()));
    assert_eq!((remembered(&h), paths(&h)), (vec!["/a".to_owned(), "/b".to_owned()], vec![]));
    assert_eq!((&rows(&h)[0][..4], &rows(&h)[2][..]), (&[0x10, 1, 1, b'a'][..], &[0x10, 2][..]), "law 26");
    let end = hour_of(h.header().time).0 + 25 * HOUR_US;
    assert_eq!(due(&h, end - 1), None);
    expire_at(&mut h, end);
    assert_eq!(rows(&h).len(), 0);
}

#[test]
fn a_file_that_leaves_the_trash_for_one_of_its_links_leaves_its_last_name_as_a_link() {
    let mut h = with_links();
    for name in ["a", "b", "c"] {
        h.op(unlink(Ino::ROOT, name)).unwrap();
    }
    let [last] = &listed(&h)[..] else { panic!("only the last name is in the trash") };
    let name = name_in_trash(last.parent, last.ino, &last.name);
    h.op(Op::Rename { parent: last.bin, name, new_parent: Ino::ROOT, new_name: "a".into(), mode: RenameMode::NoReplace })
        .unwrap();
    assert_eq!(remembered(&h), ["/a", "/b", "/c"]);
    h.control(Control::EmptyTrash).unwrap();
    assert_eq!(rows(&h).len(), 0);
}

#[test]
fn law_40_a_token_evicts_no_file_that_the_restore_of_another_directory_needs() {
    let mut h = with_trash();
    let [own, other] = ["own", "other"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let below = h.make(own, "below", NewNode::Directory);
    let [_, private] = [("shared", other), ("private", below)].map(|(name, elsewhere)| {
        let file = h.make(own, name, NewNode::File);
        h.op(link(file, elsewhere, name)).unwrap();
        h.op(unlink(elsewhere, name)).unwrap();
        h.op(unlink(own, name)).unwrap();
        file
    });
    h.op(rmdir(own, "below")).unwrap();
    h.op(rmdir(Ino::ROOT, "other")).unwrap();
    let found = farshore_meta::trash_within(&*h.store.read().unwrap(), TrashCursor::default(), own).unwrap();
    assert_eq!(BTreeSet::from_iter(found.entries.iter().map(|entry| entry.ino)), [private, below].into());
}
