//! The items of `farshore-client`, part 3 of 3.

use crate::names::*;

// farshore_client::imported

open_enum!(ImportCredentialsError { Missing { list: String, url: String }, Unusable { list: String, why: String } });
implements!(ImportCredentialsError: Send + Sync + Clone + Eq + std::error::Error);

open_struct!(ImportCredentials { url: BucketUrl, credentials: objects::Credentials });
implements!(ImportCredentials: Send + Sync + Clone + Debug);
const _: () = {
    fn find(url: &BucketUrl) -> Result<ImportCredentials, ImportCredentialsError> { ImportCredentials::find(url) }
};

open_struct!(Reference { url: String, key: String, size: u64, tag: String, modified: i64 });
implements!(Reference: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn to_bytes(it: &Reference) -> Vec<u8> { Reference::to_bytes(it) }
    fn parse(bytes: &[u8]) -> Option<Reference> { Reference::parse(bytes) }
};

const _: &str = client::imported::CREDENTIALS_VARIABLE;
const _: () = {
    fn is_same_bucket(one: &BucketUrl, other: &BucketUrl) -> bool { client::imported::is_same_bucket(one, other) }
};

// farshore_client::paths

open_enum!(PathError { Volume { path: Vec<u8>, source: FsError }, TooManyLinks { path: Vec<u8> }, Root });
implements!(PathError: Send + Sync + std::error::Error);

open_enum!(Removal { Removed, Left(PathError) });
implements!(Removal: Send + Sync + Debug);

const _: () = {
    async fn remove(volume: &Volume, path: &[u8], recursive: bool, report: impl FnMut(Removal)) -> Result<(), PathError> {
        client::paths::remove(volume, path, recursive, report).await
    }
    async fn remove_is_send(volume: &Volume, path: &[u8], recursive: bool, report: impl FnMut(Removal) + Send)
        -> Result<(), PathError> {
        send(client::paths::remove(volume, path, recursive, report)).await
    }
    async fn resolve(volume: &Volume, path: &[u8], follow: bool) -> Result<Attr, PathError> {
        send(client::paths::resolve(volume, path, follow)).await
    }
};

// farshore_client::streams

open_enum!(Detour { LateRegion, OldVersion });
implements!(Detour: Send + Sync + Copy + Debug + Eq);

open_enum!(client::streams::Fault { OnlyPrimaryInvalidates, RepliesNotHeld, SeenForgotten, EpochIgnored });
implements!(client::streams::Fault: Send + Sync + Copy + Debug + Eq);

open_enum!(QueryClass { Names, OpenFile, Primary, Referred });
implements!(QueryClass: Send + Sync + Copy + Debug + Eq);
const _: () = {
    fn of(query: &Query, is_open: bool) -> QueryClass { QueryClass::of(query, is_open) }
};

open_enum!(Source { Primary, Region });
implements!(Source: Send + Sync + Copy + Debug + DeserializeOwned + Eq + Serialize);

open_struct!(Question { class: QueryClass, floor: LogIndex, is_fresh: bool });
implements!(Question: Send + Sync + Copy + Debug + Eq);

sealed_struct!(ReadingHello { session: SessionId });
implements!(ReadingHello: Send + Sync + Copy + Debug + Eq);

open_struct!(Route { source: Source, is_fresh: bool });
implements!(Route: Send + Sync + Copy + Debug + Eq);
const _: () = {
    const _: Route = Route::PRIMARY;
};

implements!(Streams<u64>: Send + Sync + Debug);
const _: () = {
    fn source<T>(it: &Streams<T>) -> Source { Streams::source(it) }
    fn detour<T>(it: &Streams<T>) -> Option<Detour> { Streams::detour(it) }
    fn route<T>(it: &Streams<T>, class: QueryClass, now_us: u64) -> Option<Route> { Streams::route(it, class, now_us) }
    fn region_serves<T>(it: &Streams<T>, now_us: u64) -> bool { Streams::region_serves(it, now_us) }
    fn hears_region<T>(it: &Streams<T>, now_us: u64) -> bool { Streams::hears_region(it, now_us) }
    fn tick<T>(it: &mut Streams<T>, now_us: u64) { Streams::tick(it, now_us) }
    fn new<T>(session: SessionId, home: ClusterId, consistency: Consistency, argument_3: (Rank, u32)) -> Streams<T> {
        Streams::new(session, home, consistency, argument_3)
    }
    fn consistency<T>(it: &Streams<T>) -> Consistency { Streams::consistency(it) }
    fn set_consistency<T>(it: &mut Streams<T>, consistency: Consistency) { Streams::set_consistency(it, consistency) }
    fn seen<T>(it: &Streams<T>) -> LogIndex { Streams::seen(it) }
    fn upgraded<T>(it: &mut Streams<T>, version: u32) { Streams::upgraded(it, version) }
    fn history_left<T>(it: &mut Streams<T>) { Streams::history_left(it) }
    fn denied<T>(it: &mut Streams<T>) { Streams::denied(it) }
    fn adopted<T>(it: &mut Streams<T>, rank: Rank, seen: LogIndex) { Streams::adopted(it, rank, seen) }
    fn writing_hello<T>(it: &Streams<T>) -> WritingHello { Streams::writing_hello(it) }
    fn writing_welcomed<T>(it: &mut Streams<T>, hello: WritingHello, welcome: WritingWelcome) -> bool {
        Streams::writing_welcomed(it, hello, welcome)
    }
    fn writing_lost<T>(it: &mut Streams<T>) { Streams::writing_lost(it) }
    fn is_writing_outdated<T>(it: &Streams<T>) -> bool { Streams::is_writing_outdated(it) }
    fn replied<T>(it: &mut Streams<T>, index: LogIndex, reply: T, now_us: u64) -> Option<T> {
        Streams::replied(it, index, reply, now_us)
    }
    fn has_released<T>(it: &Streams<T>) -> bool { Streams::has_released(it) }
    fn take_released<T>(it: &mut Streams<T>) -> Vec<T> { Streams::take_released(it) }
    fn primary_answered<T>(it: &mut Streams<T>, class: QueryClass, index: LogIndex) -> bool {
        Streams::primary_answered(it, class, index)
    }
    fn reading_hello<T>(it: &Streams<T>) -> Option<ReadingHello> { Streams::reading_hello(it) }
    fn reading_welcomed<T>(it: &mut Streams<T>, hello: ReadingHello, rank: Rank) -> bool {
        Streams::reading_welcomed(it, hello, rank)
    }
    fn reading_lost<T>(it: &mut Streams<T>) { Streams::reading_lost(it) }
    fn region_reported<T>(it: &mut Streams<T>, applied: LogIndex, age: Option<Duration>, now_us: u64) {
        Streams::region_reported(it, applied, age, now_us)
    }
    fn awaited<T>(it: &Streams<T>) -> Option<LogIndex> { Streams::awaited(it) }
    fn obeys_region<T>(it: &Streams<T>) -> bool { Streams::obeys_region(it) }
    fn question<T>(it: &Streams<T>, class: QueryClass) -> Question { Streams::question(it, class) }
    fn region_answered<T>(it: &mut Streams<T>, question: Question, index: LogIndex, now_us: u64) -> bool {
        Streams::region_answered(it, question, index, now_us)
    }
};

open_struct!(WritingHello { reads_at: Option<ClusterId>, history: Option<Rank>, seen: LogIndex, newest: Rank });
implements!(WritingHello: Send + Sync + Copy + Debug + Eq);

open_struct!(WritingWelcome { session: SessionId, rank: Rank, version: u32 });
implements!(WritingWelcome: Send + Sync + Copy + Debug + Eq);

const _: Duration = client::streams::PRIMARY_PATIENCE;
const _: Duration = client::streams::REGION_AGE_MAX;
const _: Duration = client::streams::REGION_PATIENCE;
const _: Duration = client::streams::RETURN_AFTER;
const _: u32 = client::streams::STREAMS_SINCE;
const _: Duration = client::streams::TICK;

// farshore_client::writeback

open_enum!(client::writeback::Fault { ReleasedEarly, WriteOvertaken });
implements!(client::writeback::Fault: Send + Sync + Copy + Debug + Eq);

open_enum!(client::writeback::Plan { Keep(types::Change), Refuse(types::ErrorKind), Lease(Ino), Numbers, Direct });
implements!(client::writeback::Plan: Send + Sync + Clone + Debug + Eq);

open_struct!(client::writeback::Record { sequence: u64, at: LogTime, failovers: u32, change: types::Change });
implements!(client::writeback::Record: Send + Sync + Clone + Debug + DeserializeOwned + Eq + Serialize);
const _: () = {
    fn bytes(it: &client::writeback::Record) -> u64 { client::writeback::Record::bytes(it) }
};

open_struct!(client::writeback::Step { first: u64, record: client::writeback::Record });
implements!(client::writeback::Step: Send + Sync + Clone + Debug + Eq);

implements!(WriteBackState: Send + Sync + Debug);
const _: () = {
    fn reserved(it: &mut WriteBackState, room: types::quota::Amount) { WriteBackState::reserved(it, room) }
    fn has_reserved(it: &WriteBackState, ino: Ino, length: u64) -> bool { WriteBackState::has_reserved(it, ino, length) }
    fn is_outgrown_by(it: &WriteBackState, op: &Op) -> bool { WriteBackState::is_outgrown_by(it, op) }
    fn is_returning_room(it: &WriteBackState) -> bool { WriteBackState::is_returning_room(it) }
    fn new(options: WriteBackOptions, now_us: u64) -> WriteBackState { WriteBackState::new(options, now_us) }
    fn adopted(records: Vec<client::writeback::Record>, now_us: u64) -> WriteBackState {
        WriteBackState::adopted(records, now_us)
    }
    fn end(it: &mut WriteBackState) { WriteBackState::end(it) }
    fn is_ending(it: &WriteBackState) -> bool { WriteBackState::is_ending(it) }
    fn is_unused(it: &WriteBackState, now_us: u64) -> bool { WriteBackState::is_unused(it, now_us) }
    fn is_finished(it: &WriteBackState) -> bool { WriteBackState::is_finished(it) }
    fn has_room(it: &WriteBackState, now_us: u64) -> bool { WriteBackState::has_room(it, now_us) }
    fn may_plan(it: &WriteBackState, op: &Op, now_us: u64) -> bool { WriteBackState::may_plan(it, op, now_us) }
    fn plan(it: &WriteBackState, op: &Op, at: LogTime) -> client::writeback::Plan { WriteBackState::plan(it, op, at) }
    fn loses_name(it: &WriteBackState, change: &types::Change) -> Option<Ino> { WriteBackState::loses_name(it, change) }
    fn last_sequence(it: &WriteBackState) -> u64 { WriteBackState::last_sequence(it) }
    fn keep(it: &mut WriteBackState, record: client::writeback::Record, now_us: u64) -> Reply {
        WriteBackState::keep(it, record, now_us)
    }
    fn needs_numbers(it: &WriteBackState) -> bool { WriteBackState::needs_numbers(it) }
    fn add_numbers(it: &mut WriteBackState, first: Ino, count: u32) { WriteBackState::add_numbers(it, first, count) }
    fn is_held(it: &WriteBackState, ino: Ino) -> bool { WriteBackState::is_held(it, ino) }
    fn is_leaving(it: &WriteBackState, ino: Ino) -> bool { WriteBackState::is_leaving(it, ino) }
    fn attr(it: &WriteBackState, ino: Ino) -> Option<Attr> { WriteBackState::attr(it, ino) }
    fn lookup(it: &WriteBackState, parent: Ino, name: &[u8]) -> Result<Ino, types::ErrorKind> {
        WriteBackState::lookup(it, parent, name)
    }
    fn list(it: &WriteBackState, ino: Ino, after: Option<&[u8]>, limit: u32) -> Option<(Vec<types::DirEntry>, bool)> {
        WriteBackState::list(it, ino, after, limit)
    }
    fn target(it: &WriteBackState, ino: Ino) -> Option<Vec<u8>> { WriteBackState::target(it, ino) }
    fn parent(it: &WriteBackState, ino: Ino) -> Option<Ino> { WriteBackState::parent(it, ino) }
    fn content(it: &WriteBackState, ino: Ino) -> Option<(u64, impl Iterator<Item = &client::writeback::Record>)> {
        WriteBackState::content(it, ino)
    }
    fn last_change(it: &WriteBackState, ino: Ino) -> u64 { WriteBackState::last_change(it, ino) }
    fn resume(it: &mut WriteBackState, applied: u64, now_us: u64) { WriteBackState::resume(it, applied, now_us) }
    fn next_step(it: &mut WriteBackState) -> Option<client::writeback::Step> { WriteBackState::next_step(it) }
    fn applied(it: &mut WriteBackState, through: u64, now_us: u64) { WriteBackState::applied(it, through, now_us) }
    fn recount(it: &mut WriteBackState, committed: &Attr) { WriteBackState::recount(it, committed) }
    fn is_applied(it: &WriteBackState, through: u64) -> bool { WriteBackState::is_applied(it, through) }
    fn records(it: &WriteBackState) -> impl Iterator<Item = &client::writeback::Record> { send(WriteBackState::records(it)) }
    fn kept(it: &WriteBackState) -> KeptBack { WriteBackState::kept(it) }
    fn ask(it: &mut WriteBackState, ino: Ino, now_us: u64) -> bool { WriteBackState::ask(it, ino, now_us) }
    fn is_asked(it: &WriteBackState, ino: Ino) -> bool { WriteBackState::is_asked(it, ino) }
    fn concerns(it: &WriteBackState, ino: Ino) -> bool { WriteBackState::concerns(it, ino) }
    fn granted(it: &mut WriteBackState, attr: Attr, names: Option<BTreeMap<Vec<u8>, Ino>>, now_us: u64) {
        WriteBackState::granted(it, attr, names, now_us)
    }
    fn refused(it: &mut WriteBackState, ino: Ino) { WriteBackState::refused(it, ino) }
    fn recall(it: &mut WriteBackState, ino: Ino) { WriteBackState::recall(it, ino) }
    fn wanted(it: &mut WriteBackState, ino: Ino, now_us: u64) -> bool { WriteBackState::wanted(it, ino, now_us) }
    fn is_wanted(it: &WriteBackState) -> bool { WriteBackState::is_wanted(it) }
    fn idle(it: &WriteBackState, now_us: u64) -> Vec<Ino> { WriteBackState::idle(it, now_us) }
    fn has_recalled(it: &WriteBackState) -> bool { WriteBackState::has_recalled(it) }
    fn releasable(it: &mut WriteBackState) -> Vec<Ino> { WriteBackState::releasable(it) }
    fn released(it: &mut WriteBackState, inos: &[Ino]) { WriteBackState::released(it, inos) }
};
