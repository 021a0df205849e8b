//! The work on single entries: copy, compare, delete. A dry run reports the same events, and changes nothing.

use crate::content::Budget;
use crate::entry::broken_rule;
use crate::options::Action;
use crate::stack::Stack;
use crate::store::TOP;
use crate::{Attributes, Entry, Error, ErrorKind, Event, Kind, Monitor, Options, Replace, Store};
use farshore_types::name::quoted;
use std::sync::Arc;
use std::time::Duration;

/// Attempts at a copy whose failure may pass, and the pause between them.
const ATTEMPTS_MAX: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);
/// The bits of its mode that a file keeps when it is replaced without `--perms`.
const MODE_KEPT: u16 = 0o777;
/// The bits of the group and of others. Without the ACL that goes with them they may allow too much (law 36).
pub(crate) const SHARED_BITS: u16 = 0o077;
/// The bits that a new directory has until its entries are written.
const OWNER_BITS: u16 = 0o700;

#[derive(Default)]
pub(crate) struct Deletions {
    pub files: Stack,
    pub directories: Stack,
}

impl Deletions {
    pub fn push(&self, entry: &Entry) -> Result<(), Error> {
        if entry.kind == Kind::Directory { &self.directories } else { &self.files }.push(entry)
    }
}

/// What waits for the end of the listings.
#[derive(Default)]
pub(crate) struct Postponed {
    /// Entries that only the destination has.
    pub extras: Deletions,
    /// Entries of the source that one of those may be in the way of.
    pub blocked: Stack,
    /// Directories that get their time and their permissions after their entries are written.
    pub directories: Stack,
    /// Entries of the source that the destination has.
    pub sources: Deletions,
}

pub(crate) struct Job {
    pub source: Arc<dyn Store>,
    pub destination: Arc<dyn Store>,
    pub options: Options,
    pub monitor: Arc<Monitor>,
    pub budget: Arc<Budget>,
    pub postponed: Postponed,
}

impl Job {
    /// Takes the outcome of the work on one entry.
    pub fn settle(&self, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => {}
            Err(error) if error.kind == ErrorKind::Gone => self.monitor.count(|counts| counts.skipped += 1),
            Err(error) => self.fail(error),
        }
    }

    pub fn fail(&self, error: Error) {
        if matches!(error.kind, ErrorKind::General | ErrorKind::Stopped) {
            return self.monitor.end(error);
        }
        self.monitor.report(Event::Failed(&error));
        if let Some(most) = self.options.max_failure.filter(|most| self.monitor.counts().failed > *most) {
            self.monitor
                .end(Error::new(ErrorKind::General, format!("more entries have failed than --max-failure {most} allows")));
        }
    }

    fn check_key(&self, entry: &Entry, verb: &str) -> Result<(), Error> {
        let Some(rule) = broken_rule(entry, self.destination.is_file_system()) else { return Ok(()) };
        Err(Error::new(ErrorKind::Entry, format!("the key {} is not {verb}: {rule}; rename or exclude it", quoted(&entry.key))))
    }

    pub fn postpone_directory(&self, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        let (options, action) = (&self.options, self.options.decide(source, there));
        if source.kind != Kind::Directory || action == Action::Skip || self.check_key(source, "copied").is_err() {
            return Ok(());
        }
        if action == Action::Copy && self.destination.is_file_system() && !options.dry {
            self.postponed.directories.push(source)?;
        }
        if options.delete_src_after || (options.delete_src && action == Action::Accept) {
            self.postponed.sources.push(source)?;
        }
        Ok(())
    }

    pub async fn bring(&self, action: Action, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        self.check_key(source, "copied")?;
        let is_taken = matches!(action, Action::Accept | Action::Compare) && source.kind == Kind::File;
        let action = if is_taken && self.destination.is_damaged(&source.key).await? { Action::Copy } else { action };
        match (action, there) {
            (Action::Accept, Some(there)) => self.accept(source, there).await,
            (Action::Compare, Some(there)) if self.is_equal(source, there).await? => self.accept(source, there).await,
            _ => match self.copy(source, there).await {
                Err(error) if error.kind == ErrorKind::InTheWay && self.options.delete_dst => self.postponed.blocked.push(source),
                copied => copied,
            },
        }
    }

    /// A copy that has vanished differs from its source.
    async fn is_equal(&self, source: &Entry, there: &Entry) -> Result<bool, Error> {
        let compare = async {
            if source.kind == Kind::Link {
                return Ok(self.source.read_link(&source.key).await? == self.destination.read_link(&there.key).await?);
            }
            let one = self.source.open(source, !self.options.links).await?;
            let is_equal = self.budget.compare(one, self.destination.open(there, false).await?).await?;
            self.monitor.count(|counts| counts.checked += 1);
            Ok::<_, Error>(is_equal)
        };
        compare.await.or_else(|error| if error.kind == ErrorKind::Gone { Ok(false) } else { Err(error) })
    }

    async fn accept(&self, source: &Entry, there: &Entry) -> Result<(), Error> {
        if self.options.perms && source.kind != Kind::Link && source.permissions != there.permissions {
            match source.kind {
                _ if self.options.dry => {}
                Kind::Directory => self.postponed.directories.push(source)?,
                _ => self.set_attributes(source, Attributes::of(source.permissions)).await?,
            }
            self.monitor.report(Event::Updated(source));
        } else {
            self.monitor.count(|counts| counts.skipped += 1);
        }
        let is_moved = self.options.deletes_sources() && source.kind != Kind::Directory;
        if is_moved { self.postponed.sources.push(source) } else { Ok(()) }
    }

    pub async fn copy(&self, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        let mut attempts = 1;
        let copied = loop {
            match self.attempt(source, there).await {
                Err(error) if error.kind == ErrorKind::Again && attempts < ATTEMPTS_MAX => attempts += 1,
                copied => break copied?,
            }
            self.monitor.unless_ended(tokio::time::sleep(PAUSE)).await?;
        };
        self.monitor.report(Event::Copied(&copied));
        let is_moved = self.options.delete_src_after && source.kind != Kind::Directory;
        if is_moved { self.postponed.sources.push(&copied) } else { Ok(()) }
    }

    /// Returns the version that was copied, which may be later than the one that was listed.
    async fn attempt(&self, source: &Entry, there: Option<&Entry>) -> Result<Entry, Error> {
        let (key, wanted) = (&source.key, self.attributes(source));
        match source.kind {
            _ if self.options.dry => {}
            Kind::Directory => self.make_directory(source).await?,
            Kind::Link => self.destination.make_link(key, &self.source.read_link(key).await?, wanted.owner).await?,
            _ => return self.copy_file(source, there).await,
        }
        Ok(source.clone())
    }

    /// With `--perms`, the directory is closed to others before it gets any entry (law 36).
    async fn make_directory(&self, source: &Entry) -> Result<(), Error> {
        if source.key != TOP {
            self.destination.make_directory(&source.key).await?;
        }
        let Some(mode) = self.with_acl(source, self.attributes(source)).await?.0.mode else { return Ok(()) };
        self.destination
            .set_attributes(&source.key, Attributes { mode: Some(mode | OWNER_BITS), ..Attributes::default() })
            .await?;
        self.set_acl(&source.key, None).await
    }

    /// Gives a directory the permissions of its source, before anything in it is copied. `is_due` says that they must also be set at the end.
    pub async fn enter_directory(&self, source: &Entry, there: Option<&Entry>, is_due: bool) -> Result<(), Error> {
        let is_open = source.permissions.is_none_or(|it| it.mode & OWNER_BITS == OWNER_BITS);
        let is_never = self.options.replace == Replace::Never;
        if self.options.dry || (source.key != TOP && self.check_key(source, "copied").is_err()) {
            return Ok(());
        }
        if let Some(there) = there {
            let is_alike = there.permissions == source.permissions && self.has_same_acl(&source.key).await;
            let is_kept = if is_alike { is_open } else { is_never };
            if is_kept {
                return Ok(());
            }
        }
        if is_due {
            self.postponed.directories.push(source)?;
        }
        // Any other failure is reported with the directory's entries, or at the end.
        self.make_directory(source).await.or_else(|error| if error.kind == ErrorKind::General { Err(error) } else { Ok(()) })
    }

    /// An ACL that cannot be read counts as different, so that the attempt to copy it reports the failure.
    async fn has_same_acl(&self, key: &[u8]) -> bool {
        matches!(futures::join!(self.source.acl(key), self.destination.acl(key)), (Ok(wanted), Ok(there)) if wanted == there)
    }

    /// With `--perms`, lets its owner empty a directory that is to be deleted. A failure is reported with the directory's entries.
    pub async fn open_extra(&self, there: &Entry) {
        let is_closed = there.permissions.is_some_and(|it| it.mode & OWNER_BITS != OWNER_BITS);
        if there.kind == Kind::Directory && is_closed && !self.options.dry && self.check_key(there, "deleted").is_ok() {
            let mode = self.attributes(there).mode.map(|mode| mode | OWNER_BITS);
            let _ = self.destination.set_attributes(&there.key, Attributes { mode, ..Attributes::default() }).await;
        }
    }

    fn attributes(&self, source: &Entry) -> Attributes {
        Attributes {
            modified: Some(source.modified).filter(|_| source.key != TOP),
            ..Attributes::of(source.permissions.filter(|_| self.options.perms))
        }
    }

    /// With `--perms`, the source's ACL, and the attributes that its copy has until it has that.
    async fn with_acl(&self, source: &Entry, attributes: Attributes) -> Result<(Attributes, Option<Vec<u8>>), Error> {
        let acl = if self.options.perms { self.source.acl(&source.key).await? } else { None };
        let mode = attributes.mode.map(|mode| if acl.is_some() { mode & !SHARED_BITS } else { mode });
        Ok((Attributes { mode, ..attributes }, acl))
    }

    /// With `--perms`, a copy also loses an ACL that it had before, or has inherited.
    async fn set_acl(&self, key: &[u8], acl: Option<Vec<u8>>) -> Result<(), Error> {
        let is_due = acl.is_some() || (self.options.perms && self.destination.acl(key).await?.is_some());
        if is_due { self.destination.set_acl(key, acl).await } else { Ok(()) }
    }

    async fn set_attributes(&self, source: &Entry, attributes: Attributes) -> Result<(), Error> {
        let (attributes, acl) = self.with_acl(source, attributes).await?;
        self.destination.set_attributes(&source.key, attributes).await?;
        self.set_acl(&source.key, acl).await
    }

    async fn copy_file(&self, source: &Entry, there: Option<&Entry>) -> Result<Entry, Error> {
        let reader = self.source.open(source, !self.options.links).await?;
        let (key, (wanted, acl)) = (&source.key, self.with_acl(source, self.attributes(reader.entry())).await?);
        let kept =
            there.filter(|there| there.kind == Kind::File).and_then(|there| there.permissions).map(|it| it.mode & MODE_KEPT);
        let content = self.budget.content(reader.clone(), self.destination.is_file_system()).await?;
        self.destination.write(key, content, Attributes { mode: wanted.mode.or(kept), ..wanted }).await?;
        self.set_acl(key, acl).await?;
        if self.options.check_all || self.options.check_new {
            let is_equal = match self.destination.stat(key, false).await? {
                Some(copy) => self.budget.compare(reader.clone(), self.destination.open(&copy, false).await?).await?,
                None => false,
            };
            self.monitor.count(|counts| counts.checked += 1);
            if !is_equal {
                let message = format!("the copy of {} differs from its source; repeat the command with --check-all", quoted(key));
                return Err(Error::new(ErrorKind::Entry, message));
            }
        }
        Ok(reader.entry().clone())
    }

    pub async fn finish_directory(&self, source: &Entry) -> Result<(), Error> {
        match self.set_attributes(source, self.attributes(source)).await {
            // Its creation has failed, which was reported.
            Err(error) if matches!(error.kind, ErrorKind::Gone | ErrorKind::InTheWay) => Ok(()),
            finished => finished,
        }
    }

    /// A file that was changed since it was listed stays. Where names ignore case, it may be a copy that this sync has made.
    pub async fn delete_extra(self: Arc<Self>, entry: Entry) -> Result<(), Error> {
        self.check_key(&entry, "deleted")?;
        if !self.options.dry {
            let looks_again = self.destination.is_file_system() && entry.kind != Kind::Directory;
            if looks_again && self.destination.stat(&entry.key, false).await?.is_some_and(|now| !entry.is_unchanged(&now)) {
                return Ok(());
            }
            if !self.destination.remove(&entry.key).await? {
                return Ok(());
            }
        }
        self.monitor.report(Event::DeletedFromDestination(&entry));
        Ok(())
    }

    /// A copy gets the time of its source last, so only a file with another time must be read.
    async fn has_copy(&self, source: &Entry) -> Result<bool, Error> {
        match self.destination.stat(&source.key, false).await? {
            Some(there) if (there.kind, there.size) != (source.kind, source.size) => Ok(false),
            Some(there) if source.kind == Kind::File && there.modified == source.modified => Ok(true),
            Some(there) => self.is_equal(source, &there).await,
            None => Ok(false),
        }
    }

    pub async fn delete_source(self: Arc<Self>, entry: Entry) -> Result<(), Error> {
        if !self.options.dry {
            if entry.kind == Kind::Directory && self.destination.stat(&entry.key, false).await?.is_none() {
                return Ok(());
            }
            let now = self.source.stat(&entry.key, !self.options.links).await?;
            if entry.kind != Kind::Directory && now.as_ref().is_some_and(|now| !entry.is_unchanged(now)) {
                let message = format!("{} stays in the source, because it has changed since it was copied", quoted(&entry.key));
                return Err(Error::new(ErrorKind::Entry, message));
            }
            if now.is_some() && entry.kind != Kind::Directory && self.destination.may_undo() && !self.has_copy(&entry).await? {
                let message =
                    format!("{} stays in the source, because the destination does not have its content", quoted(&entry.key));
                return Err(Error::new(ErrorKind::Entry, message));
            }
            if now.is_none() || !self.source.remove(&entry.key).await? {
                return Ok(());
            }
        }
        self.monitor.report(Event::DeletedFromSource(&entry));
        Ok(())
    }
}
