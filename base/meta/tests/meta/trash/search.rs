//! Pages of the trash for one path.

use super::{listed, with_trash};
use crate::support::large::Counting;
use farshore_meta::kv::Store;
use farshore_meta::trash_page_at;
use farshore_types::name::is_at_or_below;
use farshore_types::trash::TrashCursor;
use farshore_types::*;

#[test]
fn a_path_has_all_its_versions_and_their_directories_whatever_else_the_trash_has() {
    let reads = [100, 1000].map(|others| {
        let mut h = with_trash();
        let other = h.make(Ino::ROOT, "other", NewNode::Directory);
        h.make_many((0..others).map(|at| (other, at.to_string())), NewNode::File);
        h.apply_many((0..others).map(|at| Op::Unlink { parent: other, name: at.to_string().into() }));
        for stays in [false, false, true] {
            let a = h.make(Ino::ROOT, "a", NewNode::Directory);
            let b = h.make(a, "b", NewNode::Directory);
            for (parent, name) in [(a, "f"), (b, "f"), (b, "g")] {
                h.make(parent, name, NewNode::File);
                h.op(Op::Unlink { parent, name: name.into() }).unwrap();
            }
            for (parent, name) in [(a, "b"), (Ino::ROOT, "a")].into_iter().filter(|_| !stays) {
                h.op(Op::Rmdir { parent, name: name.into() }).unwrap();
            }
        }
        let (all, kv) = (listed(&h), Counting::new(h.store.write().unwrap()));
        for (path, count) in [("/a", 13), ("/a/b", 10), ("/a/b/f", 7), ("/a/none", 2), ("/none", 0)] {
            let (path, mut found, mut next) = (path.as_bytes(), vec![], Some(TrashCursor::default()));
            while let Some(from) = next {
                let page = trash_page_at(&kv, (path, &Default::default()), from, 4).unwrap();
                found.extend(page.entries);
                next = page.next;
            }
            let is_related = |other: &Vec<u8>| is_at_or_below(other, path) || is_at_or_below(path, other);
            assert!(found.iter().eq(all.iter().filter(|entry| entry.path.as_ref().is_some_and(is_related))));
            assert_eq!(found.len(), count);
        }
        kv.reads.get()
    });
    assert_eq!(reads[0], reads[1]);
}
