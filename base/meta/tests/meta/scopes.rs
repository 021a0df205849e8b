//! What apply and queries say about the directories that promises cover.

use crate::support::*;
use farshore_meta::kv::Store;
use farshore_meta::{Scope, covering_directory, deciding_directory, directories_above, directories_below};
use farshore_types::*;

#[test]
fn law_34_a_change_names_its_directory_and_only_a_file_with_one_name_is_covered() {
    let mut h = History::newest();
    let [a, b] = ["a", "b"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let ino = h.make(a, "f", NewNode::File);
    let mut apply = |op| {
        let scopes: Vec<Scope> = h.apply_op(ALICE, op).changes.scopes.into_iter().map(|(_, scope)| scope).collect();
        (scopes, deciding_directory(&*h.store.read().unwrap(), ino).unwrap())
    };
    let (scopes, deciding) = apply(Op::Truncate { ino, size: 9 });
    assert!(scopes.contains(&Scope::Changed { ino, directory: a }) && deciding == Some(a), "{scopes:?}");
    assert_eq!(apply(Op::SetAtime { ino }).0, [], "a read ends no promise");
    let (scopes, deciding) = apply(rename(a, "f", b, "f", RenameMode::Replace));
    assert!(scopes.contains(&Scope::Left { ino, directory: a }) && deciding == Some(b), "{scopes:?}");
    assert!([a, b].iter().all(|&ino| scopes.contains(&Scope::Changed { ino, directory: ino })), "{scopes:?}");
    let (scopes, deciding) = apply(link(ino, a, "g"));
    assert!(scopes.contains(&Scope::Changed { ino, directory: b }) && deciding.is_none(), "{scopes:?}");
    let (scopes, deciding) = apply(unlink(b, "f"));
    assert!(scopes.contains(&Scope::Left { ino, directory: b }) && deciding == Some(a), "{scopes:?}");
    assert_eq!(apply(unlink(a, "g")).1, None);
}

#[test]
fn law_27_a_search_for_directories_takes_the_nearest_and_reads_few_names() {
    let mut h = History::newest();
    let [a, b] = ["a", "b"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    for (parent, name) in [(Ino::ROOT, "z"), (a, "f"), (b, "f")] {
        h.make(parent, name, NewNode::File);
    }
    let deep = h.make(a, "g", NewNode::Directory);
    let below = |limit, mut names| (directories_below(&*h.store.read().unwrap(), Ino::ROOT, limit, &mut names).unwrap(), names);
    assert_eq!(below(9, 9), (vec![a, b, deep], 5), "neither `z` nor the names of the leaf `b` are read");
    assert_eq!(below(1, 9), (vec![a], 8));
    assert_eq!(below(9, 3), (vec![a, b], 0));
}

#[test]
fn law_29_no_promise_covers_a_leased_inode_and_an_access_time_recalls_without_a_wait() {
    let mut h = History::newest();
    let a = h.make(Ino::ROOT, "a", NewNode::Directory);
    let b = h.make(a, "b", NewNode::Directory);
    let ino = h.make(b, "f", NewNode::File);
    assert_eq!(h.apply_op(ALICE, Op::SetAtime { ino }).changes.unawaited, [Scope::Changed { ino, directory: b }]);
    let open = JournalAction::Open { claim: 1, adopt: false, directory: "j".to_owned() };
    for (action, cover) in [(open, Some(b)), (JournalAction::Lease { ino }, None), (JournalAction::Close, Some(b))] {
        h.op(Op::Journal { journal: Uuid([4; 16]), action }).unwrap();
        assert_eq!(covering_directory(&*h.store.read().unwrap(), ino).unwrap(), cover);
    }
    let above = |directory, root, depth| directories_above(&*h.store.read().unwrap(), directory, root, depth).unwrap();
    assert_eq!([above(b, Ino::ROOT, 2), above(b, b, 2)], [Some(vec![a]), Some(vec![])]);
    assert_eq!([above(b, Ino::ROOT, 1), above(a, b, 9), above(ino, a, 9)], [None, None, None]);
}

#[test]
fn law_29_apply_names_the_directories_whose_new_name_leads_elsewhere() {
    let mut h = History::newest();
    let [a, b] = ["a", "b"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let ino = h.make(a, "f", NewNode::File);
    for (op, passages) in [
        (rename(a, "f", b, "f", RenameMode::Replace), vec![]),
        (link(ino, a, "g"), vec![a]),
        (rename(a, "g", a, "h", RenameMode::Replace), vec![a]),
        (rename(Ino::ROOT, "a", b, "a", RenameMode::Replace), vec![b]),
    ] {
        assert_eq!(Vec::from_iter(h.apply_op(ALICE, op).changes.passages.iter().map(|passage| passage.directory)), passages);
    }
}
