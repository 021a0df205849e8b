//! Tests the cache without a server: what may be used after which events.

mod streams;

use super::changes::INVALIDATIONS_MAX;
use super::directories::{NAMES_MAX, OTHERS_MAX};
use super::*;
use Event::*;
use farshore_types::{CROWDED, DirEntry, ExtentOrder, Slice, SliceId, Timestamp};

const DIR: Ino = Ino(7);
const FILE: Ino = Ino(8);
const NAME: &[u8] = b"a";

fn attr_of(ino: Ino, time: i64, version: u64) -> Attr {
    let time = Timestamp { secs: time, nanos: 0 };
    let kind = if ino == DIR { NodeKind::Directory } else { NodeKind::File };
    let (mode, uid, gid, nlink, size, rdev) = (0o755, 0, 0, 2, 4096, 0);
    let (atime, mtime, ctime, version) = (time, time, time, LogIndex(version));
    Attr { mode, uid, gid, nlink, size, rdev, atime, mtime, ctime, version, ..Attr::zero(ino, kind) }
}

fn dir() -> Attr {
    attr_of(DIR, 1, 1)
}

/// The slices of a crowded chunk, which others may merge at any time.
fn crowded() -> Arc<[ExtentView]> {
    let slice = Slice { id: SliceId(1), size: 1, checksums: vec![0] };
    vec![ExtentView::new(ExtentOrder::INLINE, vec![], slice, None); CROWDED].into()
}

fn entry(parent: Ino) -> Invalidation {
    Invalidation::Entry { parent, name: b"theirs".to_vec() }
}

fn make(parent: Ino, name: &[u8], node: NewNode) -> Op {
    Op::MakeAs { parent, name: name.to_vec(), node, mode: 0o755, uid: 0, gid: 0, ino: None, lease: true }
}

fn unlink(parent: Ino) -> Op {
    Op::Unlink { parent, name: b"gone".to_vec() }
}

fn rename(parent: Ino) -> Op {
    let (name, new_name, mode) = (b"old".to_vec(), b"new name".to_vec(), RenameMode::Replace);
    Op::Rename { parent, name, new_parent: parent, new_name, mode }
}

/// A moment right after a message from the cluster.
fn fresh(index: u64) -> CacheTime {
    CacheTime::after_contact(LogIndex(index))
}

fn begin_mkdir(cache: &MetadataCache) -> ChangeSeq {
    cache.begin(&make(Ino::ROOT, b"dir", NewNode::Directory))
}

fn end_mkdir(cache: &MetadataCache, since: ChangeSeq) {
    let done = Reply::Attr(dir());
    cache.end(&make(Ino::ROOT, b"dir", NewNode::Directory), since, Outcome::Done(&done), fresh(1));
}

/// A cache that knows a directory which this client made.
fn with_dir() -> MetadataCache {
    let cache = MetadataCache::default();
    end_mkdir(&cache, begin_mkdir(&cache));
    cache
}

fn lacks(cache: &MetadataCache, name: &[u8]) -> bool {
    cache.lacks_name(DIR, name, fresh(1))
}

fn dir_attr(cache: &MetadataCache) -> Option<Attr> {
    cache.attributes(DIR, fresh(1))
}

/// An event that a test reports to the cache.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// A query is sent. The next answer belongs to it.
    Asked,
    /// Attributes of the file: version, and index of the state.
    Answered(u64, u64),
    SlicesAnswered,
    Created(u64, u64),
    CreatedHere,
    CreatedThere(u64, u64),
    Committed(u64, u64),
    Invalidated(Ino),
    Merged(Ino),
    EntryInvalidated(Ino),
    Reset,
    SessionLost,
    /// An unlink in some directory is sent, and ends at this index. It removes an inode.
    Unlinking(Ino),
    Unlinked(Ino, Ino, u64),
    UnlinkRefused(Ino),
    UnlinkUnknown(Ino),
    /// A rename in some directory, whose answer does not name what has moved.
    Renaming(Ino),
    Renamed(Ino, u64),
    RenameRefused(Ino, u64),
    RenameUnknown(Ino),
    /// Files are created at the cluster in the directory.
    Creating,
    CreatedIn(u64),
    DirectoryAnswered(u64),
    Tried,
    /// Time passes, with messages from the cluster (`Milliseconds`) or without (`Silence`).
    Milliseconds(u64),
    Silence(u64),
    /// The silence has lasted for a session lease.
    CutOff,
}

/// Reports all events to the cache. Returns what it then allows for the open file, and for the directory that this
/// client created.
fn usable(events: &[Event]) -> (String, String) {
    let cache = with_dir();
    cache.begin_use(FILE);
    let (mut moment, mut since) = (fresh(1), cache.seq());
    for event in events {
        let at = |index| CacheTime { index: LogIndex(index), ..moment };
        match *event {
            Asked => since = cache.seq(),
            Answered(version, index) => cache.answered(&(attr_of(FILE, 1, version), LogIndex(index)), since, moment),
            SlicesAnswered => cache.slices_answered(FILE, 0, crowded(), since),
            Created(version, index) => cache.created(&attr_of(FILE, 1, version), LogIndex(index), moment),
            CreatedHere => {
                assert!(cache.begin_local_create(DIR, b"here", &attr_of(FILE, 1, 0)));
                cache.created_locally(&attr_of(FILE, 1, 0));
            }
            CreatedThere(version, index) => {
                cache.end_local_create(DIR, &attr_of(FILE, 1, version), LogIndex(index), moment);
            }
            Committed(version, index) => cache.committed(&attr_of(FILE, 1, version), LogIndex(index)),
            Invalidated(ino) => cache.invalidated(&Invalidation::Inode(ino)),
            Merged(ino) => cache.invalidated(&Invalidation::Slices(ino)),
            EntryInvalidated(ino) => cache.invalidated(&entry(ino)),
            Reset => cache.invalidated(&Invalidation::Reset),
            SessionLost => cache.session_lost(),
            Unlinking(dir) => {
                cache.begin(&unlink(dir));
            }
            Unlinked(dir, ino, index) => {
                let done = Reply::Removed(attr_of(ino, 1, index));
                cache.end(&unlink(dir), since, Outcome::Done(&done), at(index));
            }
            UnlinkRefused(dir) => cache.end(&unlink(dir), since, Outcome::Refused, moment),
            UnlinkUnknown(dir) => cache.end(&unlink(dir), since, Outcome::Unknown, moment),
            Renaming(dir) => {
                cache.begin(&rename(dir));
            }
            Renamed(dir, index) => cache.end(&rename(dir), since, Outcome::Done(&Reply::Done), at(index)),
            RenameRefused(dir, index) => cache.end(&rename(dir), since, Outcome::Refused, at(index)),
            RenameUnknown(dir) => cache.end(&rename(dir), since, Outcome::Unknown, moment),
            Creating => {
                cache.begin(&make(DIR, b"new", NewNode::File));
            }
            CreatedIn(version) => {
                let done = Reply::Attr(attr_of(Ino(9), 1, version));
                cache.end(&make(DIR, b"new", NewNode::File), since, Outcome::Done(&done), at(version));
            }
            DirectoryAnswered(version) => cache.directory_answered(&attr_of(DIR, 1, version), since, moment),
            Tried => {
                cache.begin(&make(DIR, NAME, NewNode::File));
            }
            Milliseconds(passed) => moment.now += Duration::from_millis(passed),
            Silence(passed) => {
                moment.now += Duration::from_millis(passed);
                moment.silent_for += Duration::from_millis(passed);
                moment.primary_silent_for = moment.silent_for;
            }
            CutOff => moment.cut_off = true,
        }
    }
    let words =
        |words: [(&str, bool); 3]| words.into_iter().filter(|(_, may)| *may).map(|(word, _)| word).collect::<Vec<_>>().join(" ");
    let file = words([
        ("show", cache.attributes(FILE, moment).is_some()),
        ("read", cache.content_attributes(FILE, moment).is_some()),
        ("slices", cache.slices(FILE, 0, moment).is_some()),
    ]);
    let directory = words([
        ("show", cache.attributes(DIR, moment).is_some()),
        ("missing", cache.lacks_name(DIR, NAME, moment)),
        ("create", cache.may_create_locally(DIR, NAME, 0, moment).is_some()),
    ]);
    (file, directory)
}

#[test]
fn what_is_cached_of_an_inode_in_use_counts_until_a_later_change_is_heard_of() {
    let cases: &[(&str, &[Event], &str)] = &[
        ("nothing was answered", &[], ""),
        ("an answer", &[Asked, Answered(3, 10)], "show read"),
        ("it does not age", &[Asked, Answered(3, 10), Milliseconds(3_600_000)], "show read"),
        ("slices", &[Asked, Answered(3, 10), Asked, SlicesAnswered], "show read slices"),
        ("slices before attributes", &[Asked, SlicesAnswered, Answered(3, 10)], "show read"),
        ("a silent cluster may have more to say", &[Asked, Answered(3, 10), Silence(99)], "show read"),
        ("a silent cluster may have more to say", &[Asked, Answered(3, 10), Silence(100)], "read"),
        ("law 11: a lease has passed in silence", &[Asked, Answered(3, 10), Asked, SlicesAnswered, CutOff], ""),
        // Changes by others.
        ("others changed it", &[Asked, Answered(3, 10), Asked, SlicesAnswered, Invalidated(FILE)], ""),
        ("others changed something else", &[Asked, Answered(3, 10), Invalidated(Ino(99))], "show read"),
        ("an invalidation crossed the answer", &[Asked, Invalidated(FILE), Answered(3, 10)], "show"),
        ("as long as any answer", &[Asked, Invalidated(FILE), Answered(3, 10), Milliseconds(100)], "show"),
        ("as long as any answer", &[Asked, Invalidated(FILE), Answered(3, 10), Milliseconds(101)], ""),
        ("an invalidation crossed the slices", &[Asked, Answered(3, 10), Asked, Invalidated(FILE), SlicesAnswered], ""),
        ("a merge changes only slices", &[Asked, Answered(3, 10), Asked, SlicesAnswered, Merged(FILE)], "show read"),
        ("it crossed them", &[Asked, Answered(3, 10), Asked, Merged(FILE), SlicesAnswered], "show read"),
        (
            "another version has others",
            &[Asked, Answered(3, 10), Asked, SlicesAnswered, Invalidated(FILE), Asked, Answered(4, 11)],
            "show read",
        ),
        ("slices of an older version", &[Asked, Answered(3, 10), Asked, Answered(4, 11), SlicesAnswered], "show read"),
        // Laws 9 and 29.
        ("messages were lost", &[Asked, Answered(3, 10), Asked, SlicesAnswered, Reset], ""),
        ("another history has lower versions", &[Asked, Answered(3, 10), Reset, SessionLost, Asked, Answered(1, 2)], "show read"),
        // Own changes.
        ("an own commit", &[Asked, Answered(3, 10), Asked, SlicesAnswered, Committed(4, 11)], "show read"),
        ("it crossed the slices", &[Asked, Answered(3, 10), Asked, Committed(4, 11), SlicesAnswered], "show read"),
        ("others' change may be newer than the commit", &[Asked, Answered(3, 10), Invalidated(FILE), Committed(5, 12)], ""),
        ("a creation's answer", &[Created(3, 10)], "show"),
        ("others were not heard before it", &[Created(3, 10), Milliseconds(101)], ""),
        ("a file that only this client knows", &[CreatedHere, Milliseconds(500)], "show read"),
        ("the cluster knows it too", &[CreatedHere, CreatedThere(3, 10), Milliseconds(500)], "show read"),
        ("another client was faster to change it", &[CreatedHere, Invalidated(FILE), CreatedThere(3, 10)], ""),
        ("a rename is under way", &[Asked, Answered(3, 10), Renaming(Ino(99))], "read"),
        ("it may be newer", &[Asked, Answered(3, 10), Renaming(Ino(99)), Renamed(Ino(99), 10)], "read"),
        ("it is older", &[Renaming(Ino(99)), Renamed(Ino(99), 10), Asked, Answered(3, 11)], "show read"),
        ("it was refused", &[Renaming(Ino(99)), RenameRefused(Ino(99), 10), Asked, Answered(3, 11)], "show read"),
        ("it may be done at any time", &[Renaming(Ino(99)), RenameUnknown(Ino(99)), Asked, Answered(3, 99)], "read"),
        ("an unlink is under way", &[Asked, Answered(3, 10), Unlinking(Ino(99))], "show read"),
        ("it removed another file", &[Asked, Answered(3, 10), Unlinking(Ino(99)), Unlinked(Ino(99), Ino(98), 11)], "show read"),
        ("it may be done at any time", &[Unlinking(Ino(99)), UnlinkUnknown(Ino(99)), Asked, Answered(3, 99)], "read"),
    ];
    for (why, events, expected) in cases {
        assert_eq!(usable(events).0, *expected, "{why}: {events:?}");
    }
}

#[test]
fn the_slices_of_a_file_serve_a_later_open_of_the_same_version() {
    let cache = MetadataCache::default();
    let answered = |version, index| {
        cache.answered(&(attr_of(FILE, 1, version), LogIndex(index)), cache.seq(), fresh(index));
    };
    let reopen = |version, index| {
        cache.end_use(FILE);
        cache.begin_use(FILE);
        answered(version, index);
    };
    let ask = || cache.slices_answered(FILE, 0, Arc::new([]), cache.seq());
    let has = || cache.slices(FILE, 0, fresh(99)).is_some();
    cache.begin_use(FILE);
    answered(3, 10);
    ask();
    reopen(3, 11);
    assert!(has());
    reopen(4, 12);
    assert!(!has(), "another version has others");
    ask();
    cache.discard(FILE);
    answered(4, 13);
    assert!(!has(), "their blocks were gone");
    ask();
    cache.invalidated(&Invalidation::Reset);
    reopen(4, 14);
    assert!(!has(), "the version may be of another history");
    cache.slices_answered(FILE, 0, crowded(), cache.seq());
    assert!(has());
    reopen(4, 15);
    assert!(!has(), "they may be merged by now");
}

#[test]
fn what_is_cached_of_a_directory_made_here_counts_until_anybody_else_touches_it() {
    let cases: &[(&str, &[Event], &str)] = &[
        ("it was just made", &[], "show missing create"),
        ("it does not age", &[Milliseconds(3_600_000)], "show missing create"),
        ("a silent cluster may have more to say", &[Silence(100)], ""),
        ("law 11: a lease has passed in silence", &[CutOff], ""),
        // Changes by others.
        ("others changed a name", &[EntryInvalidated(DIR)], ""),
        ("others changed the directory, or want it", &[Invalidated(DIR)], ""),
        ("others changed another one", &[EntryInvalidated(Ino(99))], "show missing create"),
        ("messages were lost", &[Reset], ""),
        ("its names stay forgotten", &[Reset, Asked, DirectoryAnswered(5)], "show"),
        // Own changes.
        ("the name was tried", &[Tried], "show"),
        ("a file is being created", &[Creating], "show missing create"),
        ("it gave its times", &[Creating, CreatedIn(5)], "show missing create"),
        ("a file is created here", &[CreatedHere], "show missing create"),
        ("an unlink is under way", &[Unlinking(DIR)], "show missing create"),
        ("it gave its times", &[Unlinking(DIR), Unlinked(DIR, Ino(98), 5)], "show missing create"),
        ("a rename is under way", &[Renaming(DIR)], "missing create"),
        ("its times are unknown", &[Renaming(DIR), Renamed(DIR, 5)], "missing create"),
        ("they were asked for", &[Renaming(DIR), Renamed(DIR, 5), Asked, DirectoryAnswered(6)], "show missing create"),
        ("the answer crossed it", &[Asked, Renaming(DIR), Renamed(DIR, 5), DirectoryAnswered(6)], "missing create"),
        (
            "the answer may lack a file",
            &[Renaming(DIR), Renamed(DIR, 5), Creating, Asked, DirectoryAnswered(6)],
            "missing create",
        ),
        ("something was not as this client thought", &[Unlinking(DIR), UnlinkRefused(DIR)], ""),
        ("the unlink may still be done", &[Unlinking(DIR), UnlinkUnknown(DIR)], ""),
    ];
    for (why, events, expected) in cases {
        assert_eq!(usable(events).1, *expected, "{why}: {events:?}");
    }
}

#[test]
fn only_names_of_own_directories_are_known_not_to_be_there() {
    let cache = MetadataCache::default();
    assert!(!lacks(&cache, b"a"), "nothing is known of a directory of others");
    end_mkdir(&cache, begin_mkdir(&cache));
    assert!(lacks(&cache, b"a"));
    cache.begin(&make(DIR, b"a", NewNode::File));
    assert!(!lacks(&cache, b"a") && lacks(&cache, b"b"));
    cache.invalidated(&entry(Ino(8)));
    assert!(lacks(&cache, b"b"), "others changed another directory");
    cache.invalidated(&entry(DIR));
    assert!(!lacks(&cache, b"b"));
    cache.begin(&make(DIR, b"c", NewNode::File));
    assert!(!lacks(&cache, b"d"), "what was forgotten stays so");
}

#[test]
fn what_others_did_while_the_directory_was_being_made_counts() {
    let cache = MetadataCache::default();
    cache.invalidated(&entry(DIR));
    let before = begin_mkdir(&cache);
    cache.invalidated(&entry(DIR));
    end_mkdir(&cache, before);
    assert!(!lacks(&cache, b"a"), "touched between the query and its answer");
    end_mkdir(&cache, begin_mkdir(&cache));
    assert!(lacks(&cache, b"a"));
    let before = begin_mkdir(&cache);
    (0..=INVALIDATIONS_MAX as u64).for_each(|n| cache.invalidated(&entry(Ino(100 + n))));
    cache.state().directories.forget(DIR);
    end_mkdir(&cache, before);
    assert!(!lacks(&cache, b"a"), "too much was touched to remember all of it");
    let before = begin_mkdir(&cache);
    cache.invalidated(&Invalidation::Reset);
    end_mkdir(&cache, before);
    assert!(!lacks(&cache, b"a"), "messages were lost");
}

#[test]
fn a_file_that_was_made_gives_its_times_to_the_directory_and_all_else_makes_them_unknown() {
    let cache = with_dir();
    let create = make(DIR, b"a", NewNode::File);
    let created = |ino, time, version| {
        cache.end(&create, cache.seq(), Outcome::Done(&Reply::Attr(attr_of(Ino(ino), time, version))), fresh(version));
    };
    let seq = cache.seq();
    cache.begin(&create);
    created(9, 5, 3);
    let (attr, time) = (dir_attr(&cache).unwrap(), Timestamp { secs: 5, nanos: 0 });
    assert_eq!((attr.mtime, attr.ctime, attr.version, attr.nlink), (time, time, LogIndex(3), 2));
    cache.begin(&create);
    created(10, 4, 2);
    assert_eq!(dir_attr(&cache).unwrap().version, LogIndex(3), "answers may overtake each other");
    cache.directory_answered(&dir(), seq, fresh(1));
    assert_eq!(dir_attr(&cache).unwrap().version, LogIndex(3), "asked before the file was made");
    cache.begin(&unlink(DIR));
    cache.end(&unlink(DIR), cache.seq(), Outcome::Done(&Reply::Removed(attr_of(Ino(9), 6, 4))), fresh(4));
    assert_eq!(
        dir_attr(&cache).map(|attr| (attr.mtime.secs, attr.version)),
        Some((6, LogIndex(4))),
        "so does one that was removed"
    );
    let rename_one = || {
        cache.begin(&rename(DIR));
        cache.end(&rename(DIR), cache.seq(), Outcome::Done(&Reply::Done), fresh(0));
    };
    rename_one();
    assert_eq!(dir_attr(&cache), None);
    cache.directory_answered(&dir(), cache.seq(), fresh(1));
    assert_eq!(dir_attr(&cache), Some(dir()));
    rename_one();
    cache.begin(&create);
    cache.directory_answered(&dir(), cache.seq(), fresh(1));
    assert_eq!(dir_attr(&cache), None, "a file is under way that the answer may or may not have seen");
}

#[test]
fn a_directory_has_the_times_of_files_that_the_cluster_does_not_know_of() {
    let cache = with_dir();
    assert!(cache.begin_local_create(DIR, b"a", &attr_of(FILE, 5, 0)));
    assert!(!cache.begin_local_create(DIR, b"a", &attr_of(FILE, 6, 0)), "it may exist");
    let times_of = |mut attr: Attr| {
        cache.add_pending_times(&mut attr);
        attr.mtime.secs
    };
    assert_eq!((times_of(attr_of(DIR, 4, 4)), times_of(attr_of(DIR, 6, 4))), (5, 6));
    cache.end_local_create(DIR, &attr_of(FILE, 5, 5), LogIndex(5), fresh(5));
    assert_eq!(times_of(attr_of(DIR, 4, 4)), 4, "the cluster knows all");
    assert!(cache.begin_local_create(DIR, b"b", &attr_of(FILE, 5, 0)));
    cache.fail_local_create(DIR, FILE);
    assert!(!lacks(&cache, b"c"));
}

#[test]
fn the_answer_to_a_creation_does_not_undo_a_commit_of_the_same_entry() {
    let cache = with_dir();
    cache.begin_use(FILE);
    cache.created_locally(&attr_of(FILE, 1, 0));
    cache.committed(&Attr { size: 5, ..attr_of(FILE, 1, 9) }, LogIndex(9));
    cache.end_local_create(DIR, &Attr { size: 0, ..attr_of(FILE, 1, 9) }, LogIndex(9), fresh(9));
    assert_eq!(cache.length(FILE), 5);
    let since = cache.seq();
    cache.answered(&(Attr { size: 4, ..attr_of(FILE, 1, 8) }, LogIndex(8)), since, fresh(9));
    assert_eq!(cache.length(FILE), 5, "answers may overtake each other");
}

#[test]
fn law_27_names_are_bounded() {
    let cache = with_dir();
    (0..=NAMES_MAX).for_each(|n| {
        cache.begin(&make(DIR, n.to_string().as_bytes(), NewNode::File));
    });
    assert!(cache.state().directories.counts().0 <= NAMES_MAX);
    assert!(!lacks(&cache, b"x"));
    for ino in 0..3 * OTHERS_MAX as u64 {
        cache.directory_answered(&Attr { ino: Ino(100 + ino), ..dir() }, cache.seq(), fresh(1));
        assert!(cache.state().directories.counts().1 <= OTHERS_MAX + 1);
    }
}

#[test]
fn a_directory_that_was_removed_here_is_forgotten() {
    let (cache, rmdir) = (with_dir(), Op::Rmdir { parent: Ino::ROOT, name: b"dir".to_vec() });
    assert!(dir_attr(&cache).is_some());
    cache.begin(&rmdir);
    let done = Reply::Removed(Attr { nlink: 0, ..attr_of(DIR, 2, 2) });
    cache.end(&rmdir, cache.seq(), Outcome::Done(&done), fresh(2));
    assert_eq!(dir_attr(&cache), None);
}

#[test]
fn a_directory_of_others_is_shown_for_a_moment_after_it_was_asked_for_or_changed_here() {
    let (cache, other) = (MetadataCache::default(), Attr { ino: Ino(20), ..dir() });
    let later = |index, passed| CacheTime { now: fresh(index).now + passed, ..fresh(index) };
    let shown = |moment| cache.attributes(Ino(20), moment).map(|attr| attr.mtime.secs);
    let before = cache.seq();
    cache.directory_answered(&other, before, fresh(1));
    assert_eq!((shown(fresh(1)), shown(later(1, 2 * AGE_MAX))), (Some(1), None));
    assert!(!cache.lacks_name(Ino(20), b"a", fresh(1)), "its names are not known");
    cache.begin(&unlink(Ino(20)));
    let done = Reply::Removed(attr_of(Ino(9), 6, 4));
    cache.end(&unlink(Ino(20)), before, Outcome::Done(&done), later(4, 2 * AGE_MAX));
    assert_eq!(shown(later(4, 2 * AGE_MAX)), Some(6));
    cache.invalidated(&entry(Ino(20)));
    assert_eq!(shown(fresh(4)), None);
    cache.directory_answered(&other, before, fresh(4));
    assert_eq!(shown(fresh(4)), None, "asked before the others' change");
    let before = cache.seq();
    cache.begin(&unlink(Ino(20)));
    cache.end(&unlink(Ino(20)), before, Outcome::Done(&done), fresh(5));
    cache.directory_answered(&other, before, fresh(5));
    assert_eq!(shown(fresh(5)), None, "and before the own one");
}

#[test]
fn a_name_that_was_listed_is_found_until_somebody_changes_it() {
    let named = |name: &str, ino| DirEntry { name: name.as_bytes().to_vec(), attr: attr_of(Ino(ino), 1, 1) };
    let entries = [named("gone", 30), named("kept", 31), named("second", 30)];
    let of_dir = |cache: &MetadataCache, name: &str| cache.listed(DIR, name.as_bytes(), fresh(9)).map(|attr| attr.ino.0);
    let found = |change: &dyn Fn(&MetadataCache)| {
        let cache = MetadataCache::default();
        cache.entries_answered(DIR, &entries, (cache.seq(), LogIndex(5)), fresh(5));
        change(&cache);
        ["gone", "kept", "second", "none"].map(|name| of_dir(&cache, name).is_some())
    };
    let end = |cache: &MetadataCache, op: &Op, reply: Reply, index| {
        cache.begin(op);
        cache.end(op, cache.seq(), Outcome::Done(&reply), fresh(index));
    };
    assert_eq!(found(&|_| {}), [true, true, true, false]);
    assert_eq!(found(&|cache| end(cache, &unlink(DIR), Reply::Removed(attr_of(Ino(30), 2, 6)), 6)), [false, true, false, false]);
    assert_eq!(found(&|cache| cache.committed(&attr_of(Ino(31), 2, 6), LogIndex(6))), [true, false, true, false], "written here");
    assert_eq!(found(&|cache| cache.invalidated(&Invalidation::Inode(Ino(31)))), [true, false, true, false], "written by others");
    assert_eq!(found(&|cache| cache.invalidated(&entry(DIR))), [false; 4]);
    assert_eq!(found(&|cache| end(cache, &rename(Ino(99)), Reply::Done, 6)), [false; 4], "it may have moved any of them");
    assert_eq!(found(&|cache| cache.invalidated(&Invalidation::Reset)), [false; 4]);
    let cache = MetadataCache::default();
    let before = cache.seq();
    cache.invalidated(&entry(DIR));
    cache.entries_answered(DIR, &entries, (before, LogIndex(5)), fresh(5));
    assert_eq!(of_dir(&cache, "kept"), None, "asked before the others' change");
    cache.entries_answered(DIR, &entries, (cache.seq(), LogIndex(5)), fresh(5));
    let silent = CacheTime { silent_for: CONTACT_AGE_MAX, ..fresh(9) };
    assert_eq!((of_dir(&cache, "kept"), cache.listed(DIR, b"kept", silent)), (Some(31), None));
}
