//! The trash: what goes into it, who reaches it, and how things leave it.

mod links;
mod model;
mod search;

use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{expired_trash, load_into, orphans, query_within, rewind, trash_page, write_dump};
use farshore_types::trash::{HOUR_US, TrashCursor, TrashEntry, hour_name, hour_of, name_in_trash};
use farshore_types::*;

fn with_trash() -> History<Memory> {
    let mut h = History::newest();
    h.control(Control::TrashDays(1)).unwrap();
    h
}

/// All entries, read in small pages.
fn listed(h: &History<Memory>) -> Vec<TrashEntry> {
    let (kv, mut all, mut next) = (h.store.read().unwrap(), vec![], Some(TrashCursor::default()));
    while let Some(from) = next {
        let page = trash_page(&*kv, from, 3).unwrap();
        all.extend(page.entries);
        next = page.next;
    }
    all
}

fn paths(h: &History<Memory>) -> Vec<String> {
    listed(h).into_iter().map(|entry| String::from_utf8(entry.path.unwrap_or_default()).unwrap()).collect()
}

fn find(h: &History<Memory>, path: &str) -> Result<Ino, ErrorKind> {
    path.split('/').skip(1).try_fold(Ino::ROOT, |parent, name| match h.query(Query::Lookup { parent, name: name.into() })? {
        QueryReply::Attr(attr) => Ok(attr.ino),
        other => panic!("{other:?}"),
    })
}

fn names(h: &History<Memory>, ino: Ino) -> Vec<DirEntry> {
    let Ok(QueryReply::Entries { entries, .. }) = h.query(Query::ReadDir { ino, after: None, limit: 4096 }) else { panic!() };
    entries
}

fn restore(entry: &TrashEntry, mode: RenameMode) -> Op {
    let name = name_in_trash(entry.parent, entry.ino, &entry.name);
    Op::Rename { parent: entry.bin, name, new_parent: entry.parent, new_name: entry.name.clone(), mode }
}

fn waiting(h: &History<Memory>) -> Vec<Ino> {
    orphans(&*h.store.read().unwrap(), None, usize::MAX).unwrap()
}

fn due(h: &History<Memory>, now: u64) -> Option<LogTime> {
    expired_trash(&*h.store.read().unwrap(), LogTime(now)).unwrap()
}

/// Does what the leader does at this time.
fn expire_at(h: &mut History<Memory>, now: u64) {
    while let Some(through) = due(h, now) {
        let entry = h.entry(SharedBody::Control(Control::ExpireTrash { through }));
        h.apply_entry(SharedEntry { time: LogTime(now), ..entry });
    }
}

#[test]
fn a_removed_tree_lies_in_its_owner_s_bin_and_comes_back_with_its_content() {
    let mut h = with_trash();
    let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
    let (file, id) = (h.make(dir, "f", NewNode::File), h.alloc(ALICE, 1));
    h.op(commit(file, vec![slice(id, 0, 0, 100)])).unwrap();
    assert_eq!(find(&h, "/.trash"), Err(ErrorKind::NotFound), "the first removal makes it");
    assert!(matches!(h.op(unlink(dir, "f")), Ok(Reply::Removed(attr)) if attr.nlink == 0 && !attr.is_orphan()));
    h.op(rmdir(Ino::ROOT, "d")).unwrap();

    let path = format!("/.trash/{}/10/{dir}-{file}-f", hour_name(h.header().time));
    assert_eq!((find(&h, &path), h.query(Query::PathOf { ino: file })), (Ok(file), Ok(QueryReply::Path(Some(path.clone())))));
    assert_eq!(paths(&h), ["/d/f", "/d"]);
    let (entries, root) = (listed(&h), h.attr(Ino::ROOT));
    let bin = h.attr(entries[0].bin);
    assert_eq!((bin.uid, bin.mode, bin.nlink, root.nlink), (10, 0o700, 3, 2));
    assert!(names(&h, Ino::ROOT).is_empty() && waiting(&h).is_empty());

    assert_eq!(h.op(restore(&entries[0], RenameMode::NoReplace)), Err(ErrorKind::NotFound), "its directory is still removed");
    h.op(restore(&entries[1], RenameMode::NoReplace)).unwrap();
    h.op(restore(&entries[0], RenameMode::NoReplace)).unwrap();
    assert_eq!((find(&h, "/d/f"), h.attr(file).nlink, h.attr(dir).nlink), (Ok(file), 1, 2));
    assert!(h.attr(file).flags.is_empty() && h.slices(file, 0)[0].slice.id == id && listed(&h).is_empty());
}

#[test]
fn uploads_and_their_parts_pass_the_trash_by() {
    let mut h = with_trash();
    let team = h.make(Ino::ROOT, "team", NewNode::Directory);
    for name in [".farshore-uploads", "uploads"] {
        let uploads = h.make(team, name, NewNode::Directory);
        let upload = h.make(uploads, "id", NewNode::Directory);
        h.make(upload, "00001", NewNode::File);
        h.op(unlink(upload, "00001")).unwrap();
        h.op(rmdir(uploads, "id")).unwrap();
    }
    assert_eq!(paths(&h), ["/team/uploads/id/00001", "/team/uploads/id"]);
}

#[test]
fn a_replaced_directory_goes_into_the_bin_from_which_its_replacement_comes() {
    let mut h = with_trash();
    let old = h.make(Ino::ROOT, "d", NewNode::Directory);
    h.op(rmdir(Ino::ROOT, "d")).unwrap();
    let (new, entry) = (h.make(Ino::ROOT, "d", NewNode::Directory), listed(&h).remove(0));
    h.op(restore(&entry, RenameMode::Replace)).unwrap();
    assert_eq!((find(&h, "/d"), listed(&h)[0].ino, h.attr(entry.bin).nlink), (Ok(old), new, 3));
}

#[test]
fn names_can_only_be_taken_out_of_the_trash_and_a_removal_there_is_final() {
    let mut h = with_trash();
    let (file, live) = (h.make(Ino::ROOT, "f", NewNode::File), h.make(Ino::ROOT, "live", NewNode::File));
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    let (bin, name, hour) = (listed(&h)[0].bin, format!("1-{file}-f"), hour_name(h.header().time));
    let top = find(&h, "/.trash").unwrap();
    for op in [
        make(bin, "new", NewNode::File),
        link(live, bin, "new"),
        rename(Ino::ROOT, "live", bin, "new", RenameMode::Replace),
        rename(bin, &name, bin, "new", RenameMode::Replace),
        rename(bin, &name, Ino::ROOT, "live", RenameMode::Exchange),
        rename(top, &hour, Ino::ROOT, "new", RenameMode::Replace),
        Op::SetAttr { ino: bin, mode: Some(0o777), uid: None, gid: None, atime: None, mtime: None },
        Op::SetFlags { ino: bin, flags: InodeFlags::IMMUTABLE },
    ] {
        assert_eq!(h.op(op.clone()), Err(ErrorKind::NotPermitted), "{op:?}");
    }
    assert_eq!(h.op(link(file, Ino::ROOT, "again")), Err(ErrorKind::NotFound));
    h.op(unlink(bin, &name)).unwrap();
    assert!(listed(&h).is_empty() && waiting(&h) == [file]);
}

#[test]
fn an_entry_named_trash_stays_reachable_and_the_trash_takes_its_second_name() {
    let mut h = with_trash();
    let (own, file) = (h.make(Ino::ROOT, ".trash", NewNode::Directory), h.make(Ino::ROOT, "f", NewNode::File));
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    let (top, second) = (find(&h, "/.farshore-trash").unwrap(), format!("/.farshore-trash/{}/10", hour_name(h.header().time)));
    assert_eq!((find(&h, "/.trash"), find(&h, &format!("{second}/1-{file}-f"))), (Ok(own), Ok(file)));
    h.op(rename(Ino::ROOT, ".trash", Ino::ROOT, "mine", RenameMode::Replace)).unwrap();
    assert_eq!((find(&h, "/.trash"), find(&h, "/.farshore-trash")), (Ok(top), Err(ErrorKind::NotFound)));
}

#[test]
fn an_hour_expires_trash_days_after_its_end_by_the_present_setting() {
    assert_eq!(History::in_memory().control(Control::TrashDays(1)), Err(ErrorKind::Unsupported));
    let mut h = with_trash();
    h.make(Ino::ROOT, "f", NewNode::File);
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    let end = hour_of(h.header().time).0 + 25 * HOUR_US;
    assert!(due(&h, end - 1).is_none() && due(&h, end).is_some());
    h.control(Control::TrashDays(2)).unwrap();
    assert_eq!(due(&h, end), None);
    expire_at(&mut h, end + 24 * HOUR_US + 1);
    assert_eq!(waiting(&h).len(), 3, "the file, its bin and its hour");
    assert!(names(&h, find(&h, "/.trash").unwrap()).is_empty());
}

#[test]
fn an_unlink_that_meets_the_end_of_its_hour_s_directory_leaves_no_file_without_a_name() {
    let mut h = with_trash();
    let late = h.make(Ino::ROOT, "late", NewNode::File);
    for number in 0..300 {
        h.acknowledged = h.used[&ALICE];
        h.make(Ino::ROOT, &format!("f{number}"), NewNode::File);
        h.op(unlink(Ino::ROOT, &format!("f{number}"))).unwrap();
    }
    h.control(Control::EmptyTrash).unwrap();
    assert_eq!(listed(&h).len(), 300 - 256, "law 27: one entry does a part of the work");
    h.op(unlink(Ino::ROOT, "late")).unwrap();
    while h.run_jobs().is_some() {}
    assert_eq!(paths(&h), ["/late"]);
    h.control(Control::EmptyTrash).unwrap();
    assert!(waiting(&h).contains(&late) && names(&h, find(&h, "/.trash").unwrap()).is_empty());

    let later = h.make(Ino::ROOT, "later", NewNode::File);
    h.op(unlink(Ino::ROOT, "later")).unwrap();
    h.control(Control::Purge { inos: waiting(&h) }).unwrap();
    assert_eq!(find(&h, &format!("/.trash/{}/10/1-{later}-later", hour_name(h.header().time))), Ok(later));
}

#[test]
fn law_10_a_repeated_unlink_leaves_its_file_in_the_trash() {
    let mut h = with_trash();
    h.make(Ino::ROOT, "f", NewNode::File);
    let request = h.request(ALICE, unlink(Ino::ROOT, "f"));
    let first = h.apply(SharedBody::Batch(vec![request.clone()])).outcomes;
    assert_eq!(h.apply(SharedBody::Batch(vec![request])).outcomes, first);
    assert_eq!(paths(&h), ["/f"]);
    assert!(waiting(&h).is_empty());
}

#[test]
fn a_thousand_links_come_and_go_at_once_and_only_the_last_name_is_kept() {
    let mut h = with_trash();
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    h.open(BOB);
    for round in 0..10 {
        let mut requests = vec![];
        for number in round * 100..(round + 1) * 100 {
            requests.push(h.request(ALICE, link(file, Ino::ROOT, &format!("l{number}"))));
            requests.extend((number > 0).then(|| h.request(BOB, unlink(Ino::ROOT, &format!("l{}", number - 1)))));
        }
        assert!(h.apply(SharedBody::Batch(requests)).outcomes.iter().all(Result::is_ok));
    }
    assert!(h.attr(file).nlink == 2 && listed(&h).is_empty());
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    h.op(unlink(Ino::ROOT, "l999")).unwrap();
    assert_eq!(paths(&h), ["/l999"]);
    let entry = listed(&h).remove(0);
    h.op(restore(&entry, RenameMode::NoReplace)).unwrap();
    assert_eq!(h.attr(file).nlink, 1);
}

#[test]
fn a_token_of_a_subdirectory_keeps_its_open_file_and_reaches_nothing_else_in_the_trash() {
    let mut h = with_trash();
    let home = h.make(Ino::ROOT, "home", NewNode::Directory);
    let (own, foreign) = (h.make(home, "own", NewNode::File), h.make(Ino::ROOT, "foreign", NewNode::File));
    let (id, grant) = (TokenId([9; 8]), Grant { root: home, is_operator: false, ..Grant::ALL });
    let token = Token { id, hash: [1; 32], name: "n".into(), grant, subdir: "/home".into(), from: vec![], expires: None };
    h.control(Control::AddToken(token)).unwrap();
    h.control(Control::OpenSessionBy { session: BOB, info: info(), token: id }).unwrap();
    h.apply_op(BOB, unlink(home, "own")).outcomes.remove(0).unwrap();
    h.op(unlink(Ino::ROOT, "foreign")).unwrap();
    let ask = |h: &History<Memory>, query: Query| query_within(&*h.store.read().unwrap(), &query, home).unwrap();
    let entry = listed(&h).remove(0);
    assert_eq!(ask(&h, Query::Lookup { parent: home, name: ".trash".into() }), Err(ErrorKind::NotFound));
    for ino in [foreign, entry.bin] {
        assert_eq!(ask(&h, Query::GetAttr { ino }), Err(ErrorKind::Stale));
    }
    assert_eq!(ask(&h, Query::PathOf { ino: own }), Ok(QueryReply::Path(None)));
    assert_eq!(h.apply_op(BOB, restore(&entry, RenameMode::NoReplace)).outcomes, [Err(ErrorKind::Stale)]);
    assert!(h.apply_op(BOB, Op::Truncate { ino: own, size: 5 }).outcomes[0].is_ok());
    h.control(Control::EmptyTrash).unwrap();
    assert!(ask(&h, Query::GetAttr { ino: own }).is_ok() && ask(&h, Query::GetAttr { ino: foreign }).is_err());
}

#[test]
fn law_20_a_rewind_brings_an_emptied_trash_back_and_a_dump_has_it() {
    let mut h = with_trash();
    h.make(Ino::ROOT, "f", NewNode::File);
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    let (index, before) = (h.header().index, h.rows(Space::Shared));
    h.control(Control::EmptyTrash).unwrap();
    h.control(Control::Purge { inos: waiting(&h) }).unwrap();
    let mut kv = h.store.write().unwrap();
    rewind(&mut *kv, index).unwrap();
    kv.commit().unwrap();
    assert!(h.rows(Space::Shared) == before);

    let (kv, mut bytes, copy) = (h.store.read().unwrap(), Vec::new(), History::empty(Memory::new()));
    let header = farshore_meta::DumpHeader::of(&*kv, GroupId(7), vec![], &Space::ALL).unwrap();
    write_dump(&*kv, &Space::ALL, &header, &mut bytes).unwrap();
    load_into(&copy.store, &mut bytes.as_slice()).unwrap();
    assert_eq!(paths(&copy), ["/f"]);
}

#[test]
fn law_26_the_rows_of_the_trash_have_these_bytes() {
    let mut h = with_trash();
    let file = h.make(Ino::ROOT, "f", NewNode::File);
    h.op(unlink(Ino::ROOT, "f")).unwrap();
    let (time, all) = (h.header().time.0, h.rows(Space::Shared));
    let queued = [&b"X"[..], &time.to_be_bytes()[..], &file.0.to_be_bytes()[..]].concat();
    assert!(all.contains(&(queued, vec![0x10])));
    let origin = [vec![0x10], postcard::to_stdvec(&time).unwrap(), vec![1, 1, b'f', 1]].concat();
    assert!(all.iter().any(|(key, value)| key[0] == b'w' && *value == origin));
}

#[test]
fn law_39_only_what_was_removed_from_one_tree_is_evicted_for_its_token() {
    let mut h = with_trash();
    let [own, other] = ["own", "other"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let below = h.make(own, "below", NewNode::Directory);
    for (parent, name) in [(below, "a"), (other, "b"), (own, "restored")] {
        h.make(parent, name, NewNode::File);
        h.op(unlink(parent, name)).unwrap();
    }
    h.op(rmdir(own, "below")).unwrap();
    let found = farshore_meta::trash_within(&*h.store.read().unwrap(), TrashCursor::default(), own).unwrap();
    assert_eq!((found.entries.len(), found.next), (3, None));
    h.op(restore(&listed(&h)[2], RenameMode::NoReplace)).unwrap();
    h.control(Control::EvictTrash(found.entries)).unwrap();
    assert!(paths(&h) == ["/other/b"] && find(&h, "/own/restored").is_ok());
    let entry = Control::EvictTrash(vec![TrashCursor { time: LogTime(2), ino: Ino(3) }]);
    let entry = SharedEntry { epoch: EpochId::default(), time: LogTime(1), body: SharedBody::Control(entry) };
    assert_eq!(farshore_meta::encode_entry(&entry), [0, 0, 1, 1, 34, 1, 2, 3], "law 26");
}

#[test]
fn law_39_removed_files_follow_their_directory_into_and_out_of_the_tree_of_a_token() {
    let mut h = with_trash();
    let [own, given] = ["own", "given"].map(|name| h.make(Ino::ROOT, name, NewNode::Directory));
    let taken = h.make(own, "taken", NewNode::Directory);
    let [inside, _] = [given, taken].map(|parent| h.make(parent, "f", NewNode::File));
    for (directory, name, from, to) in [(given, "given", Ino::ROOT, own), (taken, "taken", own, Ino::ROOT)] {
        h.op(unlink(directory, "f")).unwrap();
        h.op(rename(from, name, to, name, RenameMode::NoReplace)).unwrap();
    }
    assert_eq!(paths(&h), ["/own/given/f", "/taken/f"]);
    let found = farshore_meta::trash_within(&*h.store.read().unwrap(), TrashCursor::default(), own).unwrap();
    assert_eq!(Vec::from_iter(found.entries.iter().map(|entry| entry.ino)), [inside]);
}
