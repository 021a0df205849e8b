//! The locks of WebDAV. A server writes a new lock first and looks for conflicts then, so of two that conflict, at least one sees the other.
//! If each sees the other, both are taken back, and the one with the lower token is tried again.

use crate::guard::{Names, names_of};
use crate::lock_table::{self, LockRecord, now};
use crate::refusal::Refusal;
use crate::visit::Visit;
use dav_server::davpath::DavPath;
use dav_server::ls::{DavLock, DavLockSystem, LsFuture};
use farshore_client::{FsError, Volume};
use farshore_types::{ErrorKind, XattrMode};
use futures::FutureExt;
use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use std::time::{Duration, Instant, SystemTime};
use xmltree::Element;

/// The life of a lock whose client asks for no end. No lock outlives its client for good.
const USUAL_LIFE: Duration = Duration::from_secs(600);
/// A longer description of a lock's owner is not kept.
const OWNER_BYTES_MAX: usize = 1024;
/// How often a lock is tried that has met another new one.
const ATTEMPTS: u32 = 8;
/// How long it waits for that one to be taken back, which a lock that was granted is not, and the pause between two looks.
const RIVAL_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(50);

fn encoded(path: &[Vec<u8>]) -> String {
    let names: Vec<String> = path.iter().map(|name| percent_encode(name, NON_ALPHANUMERIC).to_string()).collect();
    format!("/{}", names.join("/"))
}

fn end_after(life: Option<Duration>) -> u64 {
    now() + life.unwrap_or(USUAL_LIFE).as_secs()
}

fn locked() -> Refusal {
    Refusal::new(StatusCode::LOCKED, "another client holds a lock")
}

/// The library wants a lock as the reason of every refusal, and does not look at it.
fn any_lock() -> DavLock {
    let path = Box::new(DavPath::new("/").expect("it is a path"));
    DavLock {
        token: String::new(),
        path,
        principal: None,
        owner: None,
        timeout_at: None,
        timeout: None,
        shared: false,
        deep: false,
    }
}

/// A lock as a user sees it whose top directory is `top`.
fn shown(record: &LockRecord, top: &[Vec<u8>]) -> DavLock {
    let path = record.names().strip_prefix(top).map(encoded).and_then(|path| DavPath::new(&path).ok());
    let life = Duration::from_secs(record.ends.saturating_sub(now()).min(u32::MAX.into()));
    DavLock {
        token: record.token.clone(),
        // Nothing is told of the owner of a lock outside of the user's directory.
        owner: record.owner.as_ref().filter(|_| path.is_some()).and_then(|text| crate::xml::parse(text.as_bytes())).map(Box::new),
        path: path.map_or(any_lock().path, Box::new),
        principal: Some(record.user.clone()),
        timeout_at: Some(SystemTime::now() + life),
        timeout: Some(life),
        shared: record.is_shared,
        deep: record.is_deep,
    }
}

/// The lowest token among the locks that conflict with this one.
async fn lowest_rival(volume: &Volume, record: &LockRecord) -> Result<Option<String>, FsError> {
    Ok(lock_table::read(volume).await?.into_iter().filter(|lock| lock.conflicts_with(record)).map(|lock| lock.token).min())
}

/// Whether the locks that conflict with this one are taken back in time.
async fn outlasts_rivals(volume: &Volume, record: &LockRecord) -> Result<bool, FsError> {
    let began = Instant::now();
    while lowest_rival(volume, record).await?.is_some() {
        if began.elapsed() > RIVAL_WITHIN {
            return Ok(false);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(true)
}

impl Visit {
    async fn read_locks(&self) -> Result<(Names, Vec<LockRecord>), Refusal> {
        let (own, mut top) = (self.flocks.volume(), Names::new());
        if let Some(ino) = self.volume.confined_to().filter(|ino| Some(*ino) != own.confined_to()) {
            let outside =
                || Refusal::forbidden("the directory of this login is gone, or the server's own token does not reach it");
            let path = own.path_of(ino).await.or_else(|error| if error.is_missing() { Ok(None) } else { Err(error) })?;
            top = path.ok_or_else(outside)?.split('/').filter(|name| !name.is_empty()).map(Vec::from).collect();
        } else if own.is_confined() && !self.volume.is_confined() {
            return Err(Refusal::forbidden("this login reaches further than the server's own token"));
        }
        Ok((top, lock_table::read(own).await?))
    }

    /// The user's top directory, the whole path, and all locks.
    async fn locks_for(&self, path: Names) -> Result<(&Names, Names, &[LockRecord]), Refusal> {
        self.unless_failed()?;
        let (top, locks) = self.locks.get_or_try_init(|| self.read_locks()).await?;
        Ok((top, [top.clone(), path].concat(), locks))
    }

    async fn take(&self, path: Names, mut record: LockRecord) -> Result<DavLock, Refusal> {
        let ((top, path, known), own) = (self.locks_for(path).await?, self.flocks.volume());
        record.path = encoded(&path);
        if known.iter().any(|lock| lock.conflicts_with(&record)) {
            return Err(locked());
        }
        lock_table::remove_ended(own).await?;
        for _ in 0..ATTEMPTS {
            record.write(own, XattrMode::Set).await?;
            let rival = lowest_rival(own, &record).await;
            let is_taken = if matches!(rival, Ok(None)) { self.flocks.take(&record).await } else { Ok(false) };
            if matches!(is_taken, Ok(true)) {
                return Ok(shown(&record, top));
            }
            // Also after an error, because no client would know the token of this lock.
            record.remove(own).await?;
            if is_taken.and(rival)?.is_none_or(|rival| rival < record.token) || !outlasts_rivals(own, &record).await? {
                break;
            }
        }
        Err(locked())
    }

    /// The user's lock with this token, if it covers the path.
    async fn own_lock(&self, path: Names, token: &str) -> Result<Option<(&Names, LockRecord)>, Refusal> {
        let (top, path, locks) = self.locks_for(path).await?;
        Ok(locks
            .iter()
            .find(|lock| lock.token == token && lock.user == self.user && lock.covers(&path))
            .map(|lock| (top, lock.clone())))
    }

    async fn end(&self, record: &LockRecord) -> Result<(), Refusal> {
        record.remove(self.flocks.volume()).await?;
        self.flocks.release(&record.token).await;
        Ok(())
    }

    /// Whether a user who has these tokens may change a path, and all below it if `is_deep`.
    async fn may_change(&self, path: Names, is_deep: bool, tokens: &[String]) -> Result<bool, Refusal> {
        let (_, path, locks) = self.locks_for(path).await?;
        let is_new = matches!(self.seen.get(), Some(None));
        // A lock of a collection protects the list of its members at any depth.
        let parent = path.split_last().map(|(_, parent)| parent).filter(|_| is_deep || is_new);
        let is_in_the_way = |lock: &&LockRecord| {
            lock.covers(&path) || is_deep && lock.names().starts_with(&path) || parent.is_some_and(|parent| lock.covers(parent))
        };
        let held: Vec<&LockRecord> = locks.iter().filter(|lock| lock.user == self.user && tokens.contains(&lock.token)).collect();
        // One of several shared locks suffices.
        let stands_for = |own: &LockRecord, lock: &LockRecord| {
            own.token == lock.token || own.is_shared && lock.is_shared && (own.covers(&lock.names()) || own.covers(&path))
        };
        Ok(locks.iter().filter(is_in_the_way).all(|lock| held.iter().any(|own| stands_for(own, lock))))
    }

    /// Makes a refusal the request's answer.
    fn settled<T>(&self, result: Result<Option<T>, Refusal>) -> Option<T> {
        result.map_err(|refusal| self.refuse(refusal)).ok()?
    }
}

impl DavLockSystem for Visit {
    fn lock(
        &self,
        path: &DavPath,
        _: Option<&str>,
        owner: Option<&Element>,
        life: Option<Duration>,
        is_shared: bool,
        is_deep: bool,
    ) -> LsFuture<'_, Result<DavLock, DavLock>> {
        let text = |owner: &Element| {
            let mut text = Vec::new();
            // The library has given the element a prefix without declaring it.
            let mut owner = owner.clone();
            owner.namespaces.get_or_insert_with(xmltree::Namespace::empty).force_put("D", "DAV:");
            owner.write(&mut text).ok().and_then(|()| String::from_utf8(text).ok()).filter(|text| text.len() <= OWNER_BYTES_MAX)
        };
        let (token, user) = (uuid::Uuid::new_v4().urn().to_string(), self.user.clone());
        let record = LockRecord {
            token,
            path: String::new(),
            user,
            owner: owner.and_then(text),
            is_shared,
            is_deep,
            ends: end_after(life),
        };
        self.take(names_of(path), record).map(|taken| self.settled(taken.map(Some)).ok_or_else(any_lock)).boxed()
    }

    fn unlock(&self, path: &DavPath, token: &str) -> LsFuture<'_, Result<(), ()>> {
        let (path, token) = (names_of(path), token.to_owned());
        let unlock = async move {
            let Some((_, record)) = self.own_lock(path, &token).await? else { return Ok(None) };
            self.end(&record).await.map(Some)
        };
        unlock.map(|done| self.settled(done).ok_or(())).boxed()
    }

    fn refresh(&self, path: &DavPath, token: &str, life: Option<Duration>) -> LsFuture<'_, Result<DavLock, ()>> {
        let (path, token) = (names_of(path), token.to_owned());
        let refresh = async move {
            let Some((top, mut record)) = self.own_lock(path, &token).await? else { return Ok(None) };
            record.ends = end_after(life);
            match record.write(self.flocks.volume(), XattrMode::Replace).await {
                Err(error) if error.is(ErrorKind::NoXattr) => Ok(None),
                written => written.map(|()| Some(shown(&record, top))).map_err(Refusal::from),
            }
        };
        refresh.map(|done| self.settled(done).ok_or(())).boxed()
    }

    /// The library ignores the user when it evaluates a token in the header `If`.
    fn check(
        &self,
        path: &DavPath,
        _: Option<&str>,
        is_if: bool,
        is_deep: bool,
        tokens: &[String],
    ) -> LsFuture<'_, Result<(), DavLock>> {
        let (path, tokens) = (names_of(path), tokens.to_vec());
        let check = async move {
            if !is_if {
                return self.may_change(path, is_deep, &tokens).await;
            }
            let (_, path, locks) = self.locks_for(path).await?;
            Ok(locks.iter().any(|lock| tokens.contains(&lock.token) && lock.covers(&path)))
        };
        check.map(|holds| self.settled(holds.map(|holds| holds.then_some(()))).ok_or_else(any_lock)).boxed()
    }

    fn discover(&self, path: &DavPath) -> LsFuture<'_, Vec<DavLock>> {
        let covering = |(top, path, locks): (&Names, Names, &[LockRecord])| {
            Some(locks.iter().filter(|lock| lock.covers(&path)).map(|lock| shown(lock, top)).collect())
        };
        self.locks_for(names_of(path)).map(move |found| self.settled(found.map(covering)).unwrap_or_default()).boxed()
    }

    fn delete(&self, path: &DavPath) -> LsFuture<'_, Result<(), ()>> {
        let path = names_of(path);
        let delete = async move {
            let (_, path, locks) = self.locks_for(path).await?;
            for lock in locks.iter().filter(|lock| lock.names().starts_with(&path)) {
                self.end(lock).await?;
            }
            Ok(Some(()))
        };
        delete.map(|done| self.settled(done).ok_or(())).boxed()
    }
}
