//! The work on single entries: copy, compare, delete. A dry run reports the same events, and changes nothing.

use crate::content::{Budget, are_equal};
use crate::entry::broken_rule;
use crate::limit::limit_of;
use crate::options::{Action, CP_MODE};
use crate::stack::Stack;
use crate::store::TOP;
use crate::{Attributes, Entry, Error, ErrorKind, Event, Inherit, Kind, Limit, Monitor, Options, Replace, Store, cp};
use farshore_client::internal::SetAttr;
use farshore_client::internal::copies::OWNER_BITS;
use farshore_types::name::quoted;
use farshore_types::xattr::{ACCESS_ACL, Namespace};
use farshore_types::{NewNode, NodeKind, TimeChange, Xattr};
use std::sync::Arc;
use std::time::Duration;

/// Attempts of a sync at a copy whose failure may pass, and the pause between them.
const ATTEMPTS_MAX: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);
/// Memory for the directories that wait for their attributes. It holds about 100,000, so that most copies need no temporary file.
const DIRECTORIES_BYTES: usize = 16 << 20;
/// The bits of its mode that a file can keep when it is replaced without `--perms`.
pub(crate) const MODE_KEPT: u16 = 0o777;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Copies one version of each file, and its time. With `--perms` also its mode, owner and ACL.
    Sync,
    /// Copies special files too, with modes and all extended attributes. Reads a file to wherever it ends, and tries it once.
    Cp,
}

pub(crate) fn is_acl(name: &[u8]) -> bool {
    name == ACCESS_ACL
}

pub(crate) fn acl(xattrs: &[Xattr]) -> Option<&Xattr> {
    xattrs.iter().find(|xattr| is_acl(&xattr.name))
}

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
    pub command: Command,
    pub source: Arc<dyn Store>,
    pub destination: Arc<dyn Store>,
    pub options: Options,
    pub monitor: Arc<Monitor>,
    pub budget: Arc<Budget>,
    pub postponed: Postponed,
}

impl Job {
    pub fn new(
        command: Command,
        source: Arc<dyn Store>,
        destination: Arc<dyn Store>,
        options: Options,
        monitor: Arc<Monitor>,
    ) -> Job {
        let budget = Budget::new(&options, monitor.clone());
        let postponed = Postponed { directories: Stack::with_memory(DIRECTORIES_BYTES), ..Postponed::default() };
        Job { command, source, destination, options, monitor, budget, postponed }
    }

    pub fn keeps_modes(&self) -> bool {
        self.options.perms || self.command == Command::Cp
    }

    /// What the copy of an entry may allow, if it gets no mode of its own.
    pub async fn limit(&self, source: &Entry) -> Result<Limit, Error> {
        let applies = !self.keeps_modes() && self.destination.is_file_system();
        if applies { limit_of(&*self.source, source).await } else { Ok(Limit::NONE) }
    }

    /// Whether a directory must be [entered](Job::enter_directory). The others are made on the way to their entries, many at once.
    pub async fn must_enter(&self, source: &Entry, there: Option<&Entry>) -> bool {
        self.keeps_modes() || (there.is_none() && !self.limit(source).await.is_ok_and(|limit| !limit.exceeds_umask()))
    }

    /// Takes the outcome of the work on one entry.
    pub fn settle(&self, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => {}
            Err(error) if error.kind == ErrorKind::Gone && self.command == Command::Sync => {
                self.monitor.count(|counts| counts.skipped += 1)
            }
            Err(error) => self.fail(error),
        }
    }

    pub fn fail(&self, error: Error) {
        if error.ends_run() {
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

    pub async fn look_and_bring(&self, source: &Entry) -> Result<(), Error> {
        let there = self.destination.stat(&source.key, false).await?;
        self.bring(self.options.decide(source, there.as_ref()), source, there.as_ref()).await
    }

    pub async fn bring(&self, action: Action, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        self.check_key(source, "copied")?;
        if matches!(source.kind, Kind::Special(NodeKind::BlockDevice | NodeKind::CharDevice, _)) && !self.options.privileged {
            let fix = "add --privileged if you trust all who can write to the volume";
            return Err(Error::new(ErrorKind::Entry, format!("{} is a device; {fix}", quoted(&source.key))));
        }
        let is_taken = matches!(action, Action::Accept | Action::Compare) && source.kind == Kind::File;
        let is_damaged = is_taken && self.destination.is_damaged(&source.key).await?;
        let action = if is_damaged { Action::Copy } else { self.by_recorded_time(action, source, there).await? };
        match (action, there) {
            (Action::Accept, Some(there)) => self.accept(source, there).await,
            (Action::Compare, Some(there)) if self.is_equal(source, there).await? => {
                self.redate(source, there).await;
                self.accept(source, there).await
            }
            _ => match self.copy(source, there).await {
                Err(error) if error.kind == ErrorKind::InTheWay && self.options.delete_dst => self.postponed.blocked.push(source),
                Err(error) if error.kind == ErrorKind::InTheWay && self.is_marker(source).await => {
                    self.monitor.count(|counts| counts.skipped += 1);
                    Ok(())
                }
                Err(error) if error.kind == ErrorKind::InTheWay && self.command == Command::Sync => {
                    Err(Error { message: error.message + ", or let --delete-dst remove it", ..error })
                }
                copied => copied,
            },
        }
    }

    /// An empty object that meets a directory is its marker, which has stayed when the objects below it were moved away.
    async fn is_marker(&self, source: &Entry) -> bool {
        let is_empty_object = !self.source.is_file_system() && (source.kind, source.size) == (Kind::File, 0);
        let directory = [&source.key[..], b"/"].concat();
        is_empty_object && self.destination.stat(&directory, false).await.is_ok_and(|there| there.is_some())
    }

    /// What cannot be compared counts as different. So a copy that cannot be read is replaced, and such a source fails when it is copied.
    async fn is_equal(&self, source: &Entry, there: &Entry) -> Result<bool, Error> {
        let compare = async {
            if source.kind == Kind::Link {
                return Ok(self.source.read_link(source).await? == self.destination.read_link(there).await?);
            }
            let is_equal = if self.command == Command::Cp {
                are_equal(self.source.read(source), self.destination.read(there)).await?
            } else {
                let one = self.source.open(source, !self.options.links).await?;
                self.budget.compare(one, self.destination.open(there, false).await?).await?
            };
            self.monitor.count(|counts| counts.checked += 1);
            Ok::<_, Error>(is_equal)
        };
        compare.await.or_else(|error| if error.ends_run() { Err(error) } else { Ok(false) })
    }

    /// Gives an equal file the time of its source, and with that a new ctime, so that the next sync need not read it. If that fails, the
    /// next one compares again.
    async fn redate(&self, source: &Entry, there: &Entry) {
        if source.kind == Kind::File && !self.options.is_dated_as_copy(source, there) && !self.options.dry {
            let change = SetAttr { mtime: Some(TimeChange::At(source.modified)), ..SetAttr::default() };
            let _ = self.destination.set_attributes(&there.key, Attributes { change, ..Attributes::default() }).await;
        }
    }

    async fn has_permissions(&self, source: &Entry, there: &Entry) -> Result<bool, Error> {
        Ok(self.options.permissions(source) == there.permissions
            && acl(&self.source.xattrs(source).await?) == acl(&self.destination.xattrs(there).await?))
    }

    async fn accept(&self, source: &Entry, there: &Entry) -> Result<(), Error> {
        if self.options.perms && source.kind != Kind::Link && !self.has_permissions(source, there).await? {
            match source.kind {
                _ if self.options.dry => {}
                Kind::Directory => self.postponed.directories.push(source)?,
                _ => self.amend(there, self.attributes(source).await?).await?,
            }
            self.monitor.report(Event::Updated(source));
        } else if source.kind == Kind::File && self.close_file(source, there).await? {
            self.monitor.report(Event::Updated(source));
        } else {
            self.monitor.report(Event::Unchanged(source));
            if self.command == Command::Cp {
                let (mut attributes, mode) = (self.attributes(source).await?, there.permissions.map(|it| it.mode));
                attributes.change.mode = attributes.change.mode.zip(mode).map(|(new, old)| new | old & !CP_MODE);
                if there.may_have_xattrs || !attributes.xattrs.is_empty() || attributes.change.mode != mode {
                    self.amend(there, attributes).await?;
                }
            }
        }
        let is_moved = self.options.deletes_sources() && source.kind != Kind::Directory;
        if is_moved { self.postponed.sources.push(source) } else { Ok(()) }
    }

    pub async fn copy(&self, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        let mut attempts = 1;
        let copied = loop {
            match self.attempt(source, there).await {
                Err(error) if error.kind == ErrorKind::Again && self.command == Command::Sync && attempts < ATTEMPTS_MAX => {
                    attempts += 1
                }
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
        let node = match source.kind {
            _ if self.options.dry => return Ok(source.clone()),
            Kind::Directory => return self.open_directory(source, there).await.map(|_| source.clone()),
            Kind::Link => NewNode::Symlink(self.source.read_link(source).await?),
            Kind::Special(kind, device) => NewNode::of(kind, device, Vec::new()),
            _ if self.command == Command::Cp => return self.stream_file(source, there).await,
            _ => return self.copy_file(source, there).await,
        };
        self.destination.make(&source.key, node, self.attributes(source).await?, Limit::NONE).await?;
        Ok(source.clone())
    }

    /// Makes a directory ready for its entries: its owner may fill it, and others get no more than its source allows (law 36). Says whether
    /// that has changed it. One that has its source's permissions keeps its ACL, so that its users are not shut out meanwhile.
    async fn open_directory(&self, source: &Entry, there: Option<&Entry>) -> Result<bool, Error> {
        let wanted = self.attributes(source).await;
        if let Some(there) = there {
            let is_open = source.permissions.is_none_or(|it| it.mode & OWNER_BITS == OWNER_BITS);
            // An ACL that cannot be read counts as different, so that the attempt to copy it reports the failure.
            let is_alike = match (&wanted, self.destination.xattrs(there).await) {
                (Ok(wanted), Ok(xattrs)) => self.has_same_bits(source, wanted, there) && acl(&wanted.xattrs) == acl(&xattrs),
                _ => false,
            };
            if if is_alike { is_open } else { self.options.replace == Replace::Never } {
                return Ok(false);
            }
        }
        match async { self.destination.make(&source.key, NewNode::Directory, wanted?, self.limit(source).await?).await }.await {
            // Such a failure is reported with the directory's entries, or at the end.
            Err(error) if there.is_some() && error.kind != ErrorKind::General => Ok(true),
            made => made.map(|()| true),
        }
    }

    fn has_same_bits(&self, source: &Entry, wanted: &Attributes, there: &Entry) -> bool {
        let mode = there.permissions.map(|it| it.mode & CP_MODE);
        if self.command == Command::Cp { wanted.change.mode == mode } else { source.permissions == there.permissions }
    }

    /// [Opens](Job::open_directory) a directory that is not copied itself, before anything in it is.
    pub async fn enter_directory(&self, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        if self.options.dry || (source.key != TOP && self.check_key(source, "copied").is_err()) {
            return Ok(());
        }
        match self.open_directory(source, there).await {
            Ok(false) => Ok(()),
            Err(error) if error.kind == ErrorKind::General => Err(error),
            // Its first entry would make it with the usual mode, which nothing would correct.
            Err(error) if error.kind == ErrorKind::Again && !self.keeps_modes() => Err(error),
            Err(error) if error.kind == ErrorKind::InTheWay && self.options.delete_dst => self.postponed.blocked.push(source),
            _ => self.postponed.directories.push(source),
        }
    }

    /// With `--perms`, lets its owner empty a directory that is to be deleted. A failure is reported with the directory's entries.
    pub async fn open_extra(&self, there: &Entry) {
        let closed = there.permissions.filter(|it| self.options.perms && it.mode & OWNER_BITS != OWNER_BITS);
        if there.kind == Kind::Directory && closed.is_some() && !self.options.dry && self.check_key(there, "deleted").is_ok() {
            let change = SetAttr { mode: closed.map(|it| it.mode | OWNER_BITS), ..SetAttr::default() };
            let _ = self.destination.set_attributes(&there.key, Attributes { change, ..Attributes::default() }).await;
        }
    }

    /// What the copy of an entry gets. If modes are kept, it also loses an ACL that it had before, or has inherited.
    async fn attributes(&self, source: &Entry) -> Result<Attributes, Error> {
        let is_timed = matches!(source.kind, Kind::File | Kind::Directory) && source.key != TOP;
        let mut change = SetAttr { mtime: is_timed.then_some(TimeChange::At(source.modified)), ..SetAttr::default() };
        let Some(permissions) = self.options.permissions(source).filter(|_| self.keeps_modes()) else {
            return Ok(Attributes { change, ..Attributes::default() });
        };
        let mut xattrs = self.source.xattrs(source).await?;
        if self.command == Command::Cp {
            let umask = if acl(&xattrs).is_some() { 0 } else { self.options.umask };
            change.mode = Some(permissions.mode & CP_MODE & !umask);
            xattrs.retain(|xattr| {
                self.options.privileged || matches!(Namespace::of(&xattr.name), Ok(Namespace::User | Namespace::Acl))
            });
        } else {
            (change.mode, change.uid, change.gid) = (Some(permissions.mode), Some(permissions.uid), Some(permissions.gid));
            xattrs.retain(|xattr| is_acl(&xattr.name));
        }
        change.mode = change.mode.filter(|_| source.kind != Kind::Link);
        Ok(Attributes { change, xattrs, replaces: Some(is_acl) })
    }

    /// Gives an existing copy its attributes, and leaves it its time.
    async fn amend(&self, there: &Entry, mut attributes: Attributes) -> Result<(), Error> {
        attributes.change.mtime = None;
        self.destination.set_attributes(&there.key, attributes).await
    }

    async fn stream_file(&self, source: &Entry, there: Option<&Entry>) -> Result<Entry, Error> {
        self.monitor.report(Event::Begun(source));
        let (destination, attributes) = (&*self.destination, self.attributes(source).await?);
        let size = cp::write(destination, (&source.key, there), self.source.read(source), attributes, &self.monitor).await?;
        Ok(Entry { size, ..source.clone() })
    }

    async fn copy_file(&self, source: &Entry, there: Option<&Entry>) -> Result<Entry, Error> {
        let reader = self.source.open(source, !self.options.links).await?;
        let opened = Entry { target: source.target.clone(), within: source.within, ..reader.entry().clone() };
        let (key, mut attributes) = (&source.key, self.attributes(&opened).await?);
        if let Some(old) = there.filter(|there| there.kind == Kind::File && there.permissions.is_some() && !self.options.perms) {
            attributes.change.mode = Some(self.close_replaced(&opened, old).await?);
        }
        let inherit = if self.options.perms { Inherit::Nothing } else { Inherit::Access(self.limit(&opened).await?) };
        let content = self.budget.content(reader.clone(), self.destination.is_file_system()).await?;
        self.destination.write(key, content, attributes, inherit).await?;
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
        Ok(opened)
    }

    /// Its entries must not inherit its default ACL, and its mode may forbid to write them. So it gets its attributes after them.
    pub async fn finish_directory(&self, source: &Entry) -> Result<(), Error> {
        match async { self.destination.set_attributes(&source.key, self.attributes(source).await?).await }.await {
            // Its creation has failed, which was reported.
            Err(error) if matches!(error.kind, ErrorKind::Gone | ErrorKind::InTheWay) && self.command == Command::Sync => Ok(()),
            finished => finished,
        }
    }

    /// A file that was changed since it was listed stays. Where names ignore case, it may be a copy that this sync has made.
    pub async fn delete_extra(self: Arc<Self>, entry: Entry) -> Result<(), Error> {
        self.check_key(&entry, "deleted")?;
        if entry.kind != Kind::Directory {
            self.source.check_absent(&entry.key, self.destination.is_file_system()).await?;
        }
        if !self.options.dry {
            let looks_again = self.destination.is_file_system() && entry.kind != Kind::Directory;
            if looks_again && self.destination.stat(&entry.key, false).await?.is_some_and(|now| !entry.is_unchanged(&now)) {
                return Ok(());
            }
            if !self.destination.remove(entry.own_key()).await? {
                return Ok(());
            }
        }
        self.monitor.report(Event::DeletedFromDestination(&entry));
        Ok(())
    }

    async fn has_copy(&self, source: &Entry) -> Result<bool, Error> {
        match self.destination.stat(&source.key, false).await? {
            Some(there) if (there.kind, there.size) == (source.kind, source.size) => self.is_equal(source, &there).await,
            _ => Ok(false),
        }
    }

    pub async fn delete_source(self: Arc<Self>, entry: Entry) -> Result<(), Error> {
        if !self.options.dry {
            if entry.kind == Kind::Directory && self.destination.stat(&entry.key, false).await?.is_none() {
                return Ok(());
            }
            let now = self.source.stat(entry.own_key(), !self.options.links).await?;
            if entry.kind != Kind::Directory && now.as_ref().is_some_and(|now| !entry.is_unchanged(now)) {
                let message = format!("{} stays in the source, because it has changed since it was copied", quoted(&entry.key));
                return Err(Error::new(ErrorKind::Entry, message));
            }
            // The ctime shows a change that has kept the size and the time, but also the deletion of another hard link.
            let is_touched = |now: &Entry| self.source.is_file_system() && now.changed != entry.changed;
            let is_doubtful = now.as_ref().is_some_and(|now| self.destination.may_undo() || is_touched(now));
            if is_doubtful && entry.kind != Kind::Directory && !self.has_copy(&entry).await? {
                let message =
                    format!("{} stays in the source, because the destination does not have its content", quoted(&entry.key));
                return Err(Error::new(ErrorKind::Entry, message));
            }
            if now.is_none() || !self.source.remove(entry.own_key()).await? {
                return Ok(());
            }
        }
        self.monitor.report(Event::DeletedFromSource(&entry));
        Ok(())
    }
}
