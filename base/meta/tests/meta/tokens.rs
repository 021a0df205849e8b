//! The rights that a token gives a session.

use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{query_within, token_of, tokens};
use farshore_types::*;

const ID: TokenId = TokenId([9; 8]);

fn token(access: Access, root: Ino) -> Token {
    let grant = Grant { access, root, background_jobs: true, is_operator: false };
    Token { id: ID, hash: [1; 32], name: "n".into(), grant, subdir: "/s".into(), from: vec!["::1".into()], expires: None }
}

/// A directory with the file `file` of 100 bytes, and the empty directory `empty`.
#[derive(Clone, Copy)]
struct Tree {
    dir: Ino,
    file: Ino,
    slice: SliceId,
}

fn tree(h: &mut History<Memory>, parent: Ino, name: &str) -> Tree {
    let dir = h.make(parent, name, NewNode::Directory);
    let (file, id) = (h.make(dir, "file", NewNode::File), h.alloc(ALICE, 1));
    h.make(dir, "empty", NewNode::Directory);
    h.op(commit(file, vec![slice(id, 0, 0, 100)])).unwrap();
    Tree { dir, file, slice: id }
}

/// Bob's token is for `/home`, which has one tree. The other one is beside that directory.
fn world(access: Access, is_confined: bool) -> (History<Memory>, Ino, [Tree; 2]) {
    let mut h = History::newest();
    let home = h.make(Ino::ROOT, "home", NewNode::Directory);
    let trees = [tree(&mut h, home, "inside"), tree(&mut h, Ino::ROOT, "outside")];
    h.control(Control::AddToken(token(access, if is_confined { home } else { Ino::ROOT }))).unwrap();
    h.control(Control::OpenSessionBy { session: BOB, info: info(), token: ID }).unwrap();
    (h, home, trees)
}

fn bob(h: &mut History<Memory>, op: Op) -> Outcome {
    h.apply_op(BOB, op).outcomes.remove(0)
}

/// Every operation on a tree, with whether an appending token may do it. `own` is inside in any case, and `id` is Bob's.
fn operations(Tree { dir, file, slice: old }: Tree, own: Tree, id: SliceId) -> Vec<(Op, bool)> {
    let set = |mode, mtime| Op::SetAttr { ino: file, mode, uid: None, gid: None, atime: None, mtime };
    let (ranges, place) = (vec![ChunkRange { position: 0, length: 100 }], ExtentOrder::INLINE);
    let salvage = Salvage { ino: file, chunk: 0, of: old, id, ranges: ranges.clone(), checksums: vec![0] };
    let merge = Merge { ino: file, chunk: 0, since: LogIndex(0), first: place, last: place, id, ranges, checksums: vec![0] };
    vec![
        (make(dir, "new", NewNode::File), true),
        (make_as(dir, "new", NewNode::Directory, None, true), true),
        (link(file, own.dir, "new"), true),
        (link(own.file, dir, "new"), true),
        (recall(dir, "empty"), true),
        (unlink(dir, "file"), false),
        (Op::UnlinkInode { parent: dir, name: b"file".to_vec(), ino: file }, false),
        (Op::UnlinkVersion { parent: dir, name: b"file".to_vec(), ino: file, version: LogIndex(0) }, false),
        (rmdir(dir, "empty"), false),
        (rename(dir, "file", own.dir, "new", RenameMode::Replace), false),
        (rename(own.dir, "file", dir, "new", RenameMode::Replace), false),
        (set(None, Some(TimeChange::Now)), true),
        (set(None, Some(TimeChange::At(Timestamp::default()))), false),
        (set(Some(0o777), None), false),
        (Op::SetAtime { ino: file }, true),
        (Op::Journal { journal: Uuid([4; 16]), action: JournalAction::Lease { ino: file } }, false),
        (set_xattr(file, b"user.a", b""), false),
        (Op::SetFlags { ino: file, flags: InodeFlags::NONE }, false),
        (Op::Truncate { ino: file, size: 100 }, true),
        (Op::Truncate { ino: file, size: 99 }, false),
        (punch(file, 0, 1), false),
        (Op::CloneTree(farshore_types::CloneAction::Begin { source: file, parent: own.dir, cloner: Default::default() }), true),
        (Op::CloneTree(farshore_types::CloneAction::Begin { source: own.file, parent: dir, cloner: Default::default() }), true),
        (make_unnamed(dir), true),
        (Op::Extend { ino: file, size: 200 }, true),
        (commit(file, vec![slice(id, 0, 100, 10)]), true),
        (commit(file, vec![slice(id, 0, 99, 10)]), false),
        (commit_staged(file, LogIndex(0), vec![slice(id, 0, 99, 10)]), false),
        (append(file, slice(id, 0, 0, 110), old), false),
        (Op::AppendSlices { ino: file, slices: vec![slice(id, 0, 0, 10)], clear_set_id: false }, true),
        (Op::Lock { ino: file, lock: FileLock::whole(LockFamily::Flock, 1), action: LockAction::Try }, true),
        (Op::Merge(merge), false),
        (Op::Salvage(salvage), false),
        (share(file, own.file, vec![shared(100, 10, old, 0)]), true),
        (share(own.file, file, vec![shared(100, 10, own.slice, 0)]), true),
        (share(own.file, file, vec![shared(99, 10, own.slice, 0)]), false),
    ]
}

#[test]
fn every_operation_is_allowed_or_refused_by_mode_and_subdirectory() {
    let (_, _, [sample, _]) = world(Access::ReadWrite, false);
    let all = operations(sample, sample, SliceId(0));
    let verbs: std::collections::BTreeSet<usize> = all.iter().map(|(op, _)| op.verb()).collect();
    assert_eq!(verbs.len() + 6, Op::VERBS, "six operations concern no inode; add a new one to the table");
    let modes = [Access::ReadOnly, Access::Append, Access::ReadWrite];
    let places = [(false, false), (false, true), (true, false), (true, true)];
    for (access, (is_confined, is_outside)) in modes.into_iter().flat_map(|access| places.map(|place| (access, place))) {
        for at in 0..all.len() {
            let (mut h, _, trees) = world(access, is_confined);
            let id = if access == Access::ReadOnly { SliceId(0) } else { h.alloc(BOB, 1) };
            let (op, only_adds) = operations(trees[usize::from(is_outside)], trees[0], id).remove(at);
            let expected = match access {
                Access::ReadOnly => Some(ErrorKind::Denied),
                _ if is_confined && is_outside => Some(ErrorKind::Stale),
                Access::Append if !only_adds => Some(ErrorKind::Denied),
                _ => None,
            };
            let before = trees.map(|tree| [h.attr(tree.dir), h.attr(tree.file)]);
            let refusal = bob(&mut h, op.clone()).err().filter(|kind| matches!(kind, ErrorKind::Denied | ErrorKind::Stale));
            assert_eq!(refusal, expected, "{access}, confined {is_confined}, outside {is_outside}: {op:?}");
            assert!(expected.is_none() || before == trees.map(|tree| [h.attr(tree.dir), h.attr(tree.file)]));
        }
    }
}

#[test]
fn law_33_a_read_only_token_takes_shared_locks_in_its_directory_and_releases_them() {
    let (mut h, _, [inside, outside]) = world(Access::ReadOnly, true);
    let whole = FileLock::whole(LockFamily::Flock, 1);
    let shared = FileLock { mode: farshore_types::LockMode::Shared, ..whole };
    let lock = |ino, lock, action| Op::Lock { ino, lock, action };
    assert_eq!(bob(&mut h, lock(outside.file, shared, LockAction::Try)), Err(ErrorKind::Stale));
    assert_eq!(bob(&mut h, lock(inside.file, whole, LockAction::Wait)), Err(ErrorKind::Denied));
    bob(&mut h, lock(inside.file, shared, LockAction::Try)).unwrap();
    assert!(matches!(h.op(lock(inside.file, whole, LockAction::Try)), Ok(Reply::Locked(_))));
    bob(&mut h, lock(inside.file, whole, LockAction::Unlock)).unwrap();
    assert!(matches!(h.op(lock(inside.file, whole, LockAction::Try)), Ok(Reply::Attr(_))));
}

#[test]
fn no_query_reaches_or_names_anything_above_the_root() {
    let (mut h, home, [inside, outside]) = world(Access::ReadWrite, true);
    // Its directory outside has the lower number.
    let later = h.make(home, "later", NewNode::Directory);
    h.op(link(outside.file, later, "shared")).unwrap();
    let secret = h.make(outside.dir, "secret", NewNode::File);
    let ask = |h: &History<Memory>, query| query_within(&*h.store.read().unwrap(), &query, home).unwrap();
    for ino in [Ino::ROOT, outside.dir, secret] {
        let of_directory = [Query::Lookup { parent: ino, name: "file".into() }, Query::ReadDir { ino, after: None, limit: 9 }];
        let of_any = [Query::GetAttr { ino }, Query::Open { ino }, Query::ReadLink { ino }, Query::Slices { ino, chunk: 0 }];
        for query in
            of_directory.into_iter().chain(of_any).chain([Query::Parent { ino }, Query::PathOf { ino }, Query::Xattrs { ino }])
        {
            assert_eq!(ask(&h, query.clone()), Err(ErrorKind::Stale), "{query:?}");
        }
    }
    assert_eq!(ask(&h, Query::Lookup { parent: home, name: "..".into() }), Err(ErrorKind::NotFound));
    assert_eq!(ask(&h, Query::Parent { ino: home }), Ok(QueryReply::Parent(home)));
    assert_eq!(ask(&h, Query::Parent { ino: outside.file }), Ok(QueryReply::Parent(later)));
    assert_eq!(ask(&h, Query::PathOf { ino: outside.file }), Ok(QueryReply::Path(Some("/later/shared".into()))));
    h.op(rename(home, "inside", Ino::ROOT, "moved", RenameMode::Replace)).unwrap();
    assert_eq!(ask(&h, Query::GetAttr { ino: inside.file }), Err(ErrorKind::Stale), "what is moved out is out");
}

#[test]
fn a_removed_file_stays_within_reach_after_its_directory_was_purged() {
    let (mut h, home, [inside, _]) = world(Access::ReadWrite, true);
    for op in [unlink(inside.dir, "file"), rmdir(inside.dir, "empty"), rmdir(home, "inside")] {
        bob(&mut h, op).unwrap();
    }
    h.control(Control::Purge { inos: vec![inside.dir] }).unwrap();
    bob(&mut h, Op::Truncate { ino: inside.file, size: 1 }).unwrap();
}

#[test]
fn a_token_ends_with_its_revocation_or_its_time_and_a_session_stays_with_its_token() {
    let (mut h, home, _) = world(Access::ReadWrite, true);
    assert_eq!(h.control(Control::OpenSessionBy { session: ALICE, info: info(), token: ID }), Err(ErrorKind::Exists));
    h.control(Control::RevokeToken { id: ID }).unwrap();
    assert_eq!(bob(&mut h, make(home, "late", NewNode::File)), Err(ErrorKind::Denied));
    h.control(Control::CloseSession { session: BOB }).unwrap();
    assert_eq!(token_of(&*h.store.read().unwrap(), BOB).unwrap(), None);
    assert_eq!(h.control(Control::OpenSessionBy { session: BOB, info: info(), token: ID }), Err(ErrorKind::Denied));

    // Entries are 1001 microseconds apart.
    let expires = Some(LogTime(h.header().time.0 + 4 * 1001));
    h.control(Control::AddToken(Token { expires, ..token(Access::ReadWrite, home) })).unwrap();
    h.control(Control::OpenSessionBy { session: BOB, info: info(), token: ID }).unwrap();
    h.used.insert(BOB, 0);
    assert_eq!(
        ["in time", "late"].map(|name| bob(&mut h, make(home, name, NewNode::File)).err()),
        [None, Some(ErrorKind::Denied)]
    );
}

#[test]
fn law_27_an_expired_token_goes_with_the_next_one_but_stays_at_version_3_while_there_is_room() {
    for (version, count) in [(2, 1), (3, 2)] {
        let mut h = History::in_memory();
        h.control(Control::Version(version)).unwrap();
        let (expires, first) = (Some(LogTime(h.header().time.0 + 1500)), token(Access::ReadOnly, Ino::ROOT));
        h.control(Control::AddToken(Token { expires, ..first.clone() })).unwrap();
        h.control(Control::AddToken(Token { id: TokenId([3; 8]), ..first })).unwrap();
        assert_eq!(tokens(&*h.store.read().unwrap()).unwrap().len(), count);
    }
}

#[test]
fn law_26_the_rows_of_tokens_have_golden_bytes() {
    let (mut h, ..) = world(Access::Append, false);
    h.control(Control::Topology("t".into())).unwrap();
    let rows: Rows = h.rows(Space::Shared).into_iter().filter(|(key, _)| b"ATt".contains(&key[0])).collect();
    let token = [&[0x10][..], &ID.0, &[1; 32], b"\x01n\x01\x01\x01\x00\x02/s\x01\x03::1\x00"].concat();
    let expected = [
        ([b"A", &BOB.0[..]].concat(), [&[0x10][..], &ID.0].concat()),
        ([b"T", &ID.0[..]].concat(), token),
        (b"t".to_vec(), b"\x10\x01t".to_vec()),
    ];
    assert_eq!(rows, expected);
    for (key, value) in rows {
        farshore_mutate::each(&value, |bytes| {
            let mut kv = h.store.write().unwrap();
            kv.put(Space::Shared, &key, bytes).unwrap();
            token_of(&*kv, BOB).is_ok() && tokens(&*kv).is_ok() && farshore_meta::applied_topology(&*kv).is_ok()
        });
    }
}

#[test]
fn a_session_goes_over_to_a_token_with_the_same_rights_and_to_no_other() {
    let (mut h, home, _) = world(Access::ReadWrite, true);
    for (id, access, outcome) in [(1, Access::Append, Err(ErrorKind::Exists)), (2, Access::ReadWrite, Ok(Reply::Done))] {
        h.control(Control::AddToken(Token { id: TokenId([id; 8]), ..token(access, home) })).unwrap();
        assert_eq!(h.control(Control::OpenSessionBy { session: BOB, info: info(), token: TokenId([id; 8]) }), outcome);
    }
    assert_eq!(token_of(&*h.store.read().unwrap(), BOB).unwrap(), Some(TokenId([2; 8])));
}

#[test]
fn an_operator_may_close_the_journal_of_a_confined_client_but_not_replay_it() {
    let of_journal = |action| Op::Journal { journal: Uuid([4; 16]), action };
    let open = |claim, directory: &str| of_journal(JournalAction::Open { claim, adopt: true, directory: directory.to_owned() });
    let (mut h, _, _) = world(Access::ReadWrite, true);
    bob(&mut h, open(1, "d")).unwrap();
    assert_eq!(h.op(open(2, "d")), Err(ErrorKind::Denied));
    assert_eq!(h.op(open(2, "")), Ok(Reply::Journal { applied: 0 }));
    assert_eq!(bob(&mut h, open(1, "")), Err(ErrorKind::Denied), "a confined client takes no journal of another root");
    assert_eq!(h.op(of_journal(JournalAction::Close)), Ok(Reply::Done));
}

/// Bob's token is for a directory with the last of a file's names. The others lie in so many directories, eight levels deep.
fn with_links(version: u32, links: usize) -> (History<Memory>, Ino, Ino) {
    let mut h = History::of_version(version);
    let deep = h.nest(Ino::ROOT, "deep", 8);
    let others = h.make_many((0..links).map(|number| (deep, format!("d{number}"))), NewNode::Directory);
    let home = h.make(Ino::ROOT, "home", NewNode::Directory);
    let file = h.make(home, "file", NewNode::File);
    h.apply_many(others.into_iter().map(|other| link(file, other, "file")));
    // Bob has got no answer yet.
    h.acknowledged = 0;
    h.control(Control::AddToken(token(Access::ReadWrite, home))).unwrap();
    h.control(Control::OpenSessionBy { session: BOB, info: info(), token: ID }).unwrap();
    (h, home, file)
}

#[test]
fn a_token_reaches_a_file_whatever_other_links_it_has() {
    let (mut h, home, ino) = with_links(MACHINE_VERSION, 3000);
    let path = query_within(&*h.store.read().unwrap(), &Query::PathOf { ino }, home).unwrap();
    assert_eq!(path, Ok(QueryReply::Path(Some("/file".into()))));
    bob(&mut h, Op::Truncate { ino, size: 1 }).unwrap();
    h.op(unlink(home, "file")).unwrap();
    assert_eq!(bob(&mut h, Op::Truncate { ino, size: 2 }), Err(ErrorKind::Stale));
}

/// Each other link takes nine of 16,384 steps.
#[test]
fn law_4_at_version_3_apply_gives_up_the_search_where_the_nodes_of_that_release_do() {
    for (links, refusal) in [(1820, None), (1821, Some(ErrorKind::Stale))] {
        let (mut h, home, ino) = with_links(3, links);
        assert_eq!(bob(&mut h, Op::Truncate { ino, size: 1 }).err(), refusal, "{links} links");
        query_within(&*h.store.read().unwrap(), &Query::Open { ino }, home).unwrap().unwrap();
    }
}
