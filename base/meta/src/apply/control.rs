//! Control entries: the volume, its epochs, sessions, roster and clock (laws 6, 8, 11, 12, 14, 21).

use super::regions::regions_are_valid;
use super::{Apply, Fail, SharedLedgers};
use crate::change::Event;
use crate::inode::{Body, Inode};
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::row::{SessionRow, Window, encode};
use crate::txn::SharedRead;
use farshore_types::trash::{MAX_TRASH_DAYS, TRASH_SINCE};
use farshore_types::{
    BucketId, ClusterId, Control, ControlTime, ErrorKind, Ino, InodeFlags, MAX_BLOCK_SIZE, MIN_BLOCK_SIZE, RegionState, Reply,
    SessionField, SessionId, SessionInfo, Setting, VolumeRecord, is_far_ahead,
};

/// Most open sessions of one volume. At this bound, opening another fails with `Busy`.
pub const MAX_SESSIONS: u32 = 65_536;
/// Longest host name, mount point or options of a session in bytes, inclusive.
pub const MAX_SESSION_TEXT: usize = 4096;
/// Mode of a new volume's root: every user may write, as on a new JuiceFS volume.
const ROOT_MODE: u16 = 0o777;
/// A volume that begins at this version also has the sticky bit there, so that no user removes or replaces another's names.
const STICKY_ROOT_SINCE: u32 = 4;
const STICKY: u16 = 0o1000;

impl Apply<'_> {
    pub(super) fn control(&mut self, control: &Control, ledgers: &mut dyn SharedLedgers) -> Result<Reply, Fail> {
        if control.since() > self.header.version {
            return Err(ErrorKind::Unsupported.into());
        }
        self.check_not_loading(control)?;
        if self.header.zones.is_some() { self.control_in_zone(control, ledgers) } else { self.perform(control, ledgers) }?;
        Ok(Reply::Done)
    }

    pub(super) fn perform(&mut self, control: &Control, ledgers: &mut dyn SharedLedgers) -> Result<(), Fail> {
        match control {
            Control::Format(volume) => self.format(volume)?,
            Control::Start { epoch, slot } => self.start(*epoch, *slot)?,
            Control::Version(version) => self.raise_version(*version)?,
            Control::Tick(ControlTime(delta)) => {
                let time = self.header.control.0.checked_add(*delta).ok_or(ErrorKind::InvalidArgument)?;
                self.header.control = ControlTime(time);
            }
            Control::OpenSession { session, info } => self.open_session(*session, info, &[])?,
            Control::OpenSessionBy { session, info, token } => self.open_session_by(*session, info, &[], *token)?,
            Control::OpenSessionWith { session, info, token, fields } => match token {
                Some(token) => self.open_session_by(*session, info, fields, *token)?,
                None => self.open_session(*session, info, fields)?,
            },
            Control::Set(setting) => {
                match setting {
                    Setting::Keyring(keyring) => self.check_keyring(keyring)?,
                    Setting::Packing(true) => self.require_features(farshore_types::Features::SHARED_SLICES)?,
                    Setting::Packing(false) | Setting::RequiredFeatures(_) => {}
                }
                crate::settings::set(&mut self.txn, setting)?;
            }
            Control::Compression(compression) => self.set_compression(*compression)?,
            Control::RunJobs { from } => self.run_jobs(*from)?,
            Control::ForgetSources { through } => self.forget_sources(*through)?,
            Control::TrashDays(days) => self.set_trash_days(*days)?,
            Control::ExpireTrash { through } => self.expire_trash(*through).map(drop)?,
            Control::EmptyTrash => self.begin_emptying_trash()?,
            Control::EvictTrash(entries) => self.evict_chosen(entries)?,
            Control::Quota(change) => self.change_quota(change)?,
            Control::Snapshot(change) => self.change_snapshots(change)?,
            Control::AddToken(token) => self.add_token(token)?,
            Control::RevokeToken { id } => self.revoke_token(*id)?,
            Control::KeepBlocks { from: Some(from) } => self.txn.put(key::BLOCKS_KEPT, crate::row::encode(from))?,
            Control::KeepBlocks { from: None } => self.txn.delete(key::BLOCKS_KEPT)?,
            Control::Topology(text) => self.set_topology(text)?,
            Control::Repair(repair) => self.repair(repair)?,
            Control::Load(step) => self.load(step)?,
            Control::SetTime(time) if is_far_ahead(self.header.time.0, time.0) => self.header.time = *time,
            Control::SetTime(_) => {}
            Control::CloseSession { session } => self.end_session(*session)?,
            Control::Expire { session } => self.expire(*session)?,
            Control::Purge { inos } => {
                for ino in inos {
                    self.purge(*ino)?;
                }
            }
            Control::ReplaceBucket { region, incarnation, bucket, address } => {
                self.replace_bucket(*region, *incarnation, *bucket, address)?
            }
            Control::Region(change) => self.change_region(change)?,
            Control::RosterAdd { cluster } => self.roster_add(*cluster)?,
            Control::RosterRemove { cluster } => self.roster_remove(*cluster)?,
            Control::RosterNeedsSnapshot { cluster, needs } => self.roster_needs_snapshot(*cluster, *needs)?,
            Control::Freeze(freeze) => self.freeze(*freeze)?,
            Control::DismissLosses => self.dismiss_losses()?,
            Control::Ledger { region, op } => self.operate_ledger(*region, op, ledgers)?,
            Control::Zone(change) => self.change_zones(change, ledgers)?,
        }
        Ok(())
    }

    /// Creates the volume and its root directory. Refuses settings that this version does not support, instead of ignoring them.
    fn format(&mut self, volume: &VolumeRecord) -> Result<(), Fail> {
        if self.volume.is_some() {
            return Err(ErrorKind::Exists.into());
        }
        let honoured = volume.block_size.is_power_of_two()
            && (MIN_BLOCK_SIZE..=MAX_BLOCK_SIZE).contains(&volume.block_size)
            && volume.trash_days <= if self.header.version >= TRASH_SINCE { MAX_TRASH_DAYS } else { 0 };
        if !honoured {
            return Err(ErrorKind::Unsupported.into());
        }
        if !regions_are_valid(volume) || volume.regions.iter().any(|region| region.has_stale_ledger()) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.format_codecs(volume)?;
        self.txn.put(key::VOLUME, encode(volume))?;
        self.volume = Some(volume.clone());
        let root = Inode {
            body: Body::Directory { lease: None },
            mode: if self.header.version >= STICKY_ROOT_SINCE { ROOT_MODE | STICKY } else { ROOT_MODE },
            uid: 0,
            gid: 0,
            nlink: 2,
            parent: Ino::ROOT,
            version: self.index,
            ctime: self.now,
            mtime: None,
            atime: None,
            btime: self.birth_time(),
            flags: InodeFlags::NONE,
            cuts: Vec::new(),
            holes: 0,
            unnamed: None,
            moved: None,
        };
        self.put_inode(Ino::ROOT, &root)?;
        self.charge(0, 1)?;
        self.event(Event::Formatted);
        Ok(())
    }

    /// Raises the version; it never goes down (law 4). `admissible_to` has refused versions that this build does not know.
    fn raise_version(&mut self, version: u32) -> Result<(), Fail> {
        if version <= self.header.version {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let had_waste_marks = self.keeps_sources();
        self.header.version = version;
        if !had_waste_marks {
            self.begin_marking_waste()?;
        }
        Ok(())
    }

    pub(super) fn open_session(&mut self, session: SessionId, info: &SessionInfo, fields: &[SessionField]) -> Result<(), Fail> {
        let texts = [&info.host, &info.mount, &info.options];
        let volume = self.volume.as_ref().ok_or(ErrorKind::NotFound)?;
        let takes_writers = |bucket: BucketId| {
            let region = volume.region_by_id(bucket.region).filter(|region| region.state == RegionState::Active);
            region.is_some_and(|region| bucket.incarnation <= region.incarnation)
        };
        if texts.iter().any(|text| text.len() > MAX_SESSION_TEXT) || !info.bucket.is_none_or(takes_writers) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let key = key::session(session);
        match self.txn.row::<SessionRow>(&key)? {
            // The leader repeated its proposal: the session exists as requested.
            Some(known) if known.info == *info => return Ok(()),
            Some(_) => return Err(ErrorKind::Exists.into()),
            None if self.header.sessions >= MAX_SESSIONS => return Err(ErrorKind::Busy.into()),
            None => {}
        }
        self.txn.put(&key, encode(&SessionRow { info: info.clone(), fields: fields.to_vec() }))?;
        self.txn.put(&key::window(session), encode(&Window::default()))?;
        self.header.sessions += 1;
        self.event(Event::SessionOpened(session));
        Ok(())
    }

    /// Ends a session in the same way for `CloseSession` and `Expire` (law 11). The work is bounded by its window, ranges and locks.
    pub(super) fn end_session(&mut self, session: SessionId) -> Result<(), Fail> {
        let SessionRow { info, .. } = self.txn.row(&key::session(session))?.ok_or(ErrorKind::SessionLost)?;
        self.leave_bucket(info.bucket)?;
        self.keep_last_sequence(session)?;
        self.txn.delete(&key::session(session))?;
        if self.txn.bytes(&key::session_token(session))?.is_some() {
            self.txn.delete(&key::session_token(session))?;
        }
        self.txn.delete(&key::window(session))?;
        self.delete_all(key::replies(session))?;
        self.delete_all(key::issued_all(session))?;
        self.txn.delete(&key::ino_range(session))?;
        self.release_locks(session)?;
        self.leave_zones(session)?;
        self.forget_wanted_quotas(session)?;
        self.header.sessions -= 1;
        self.event(Event::SessionEnded(session));
        Ok(())
    }

    pub(super) fn delete_all(&mut self, prefix: Key) -> Result<(), StorageError> {
        for key in self.txn.keys(&prefix, &prefix.end())? {
            self.txn.delete(&key)?;
        }
        Ok(())
    }

    pub(super) fn roster_add(&mut self, cluster: ClusterId) -> Result<(), Fail> {
        if self.volume.as_ref().is_some_and(|volume| volume.is_retired(cluster)) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let key = key::roster(cluster);
        if self.txn.bytes(&key)?.is_none() {
            self.txn.put(&key, encode(&false))?;
            self.event(Event::Roster { cluster, on: true });
        }
        Ok(())
    }

    pub(super) fn roster_remove(&mut self, cluster: ClusterId) -> Result<(), Fail> {
        let key = key::roster(cluster);
        self.txn.bytes(&key)?.ok_or(ErrorKind::NotFound)?;
        self.txn.delete(&key)?;
        self.event(Event::Roster { cluster, on: false });
        Ok(())
    }

    fn roster_needs_snapshot(&mut self, cluster: ClusterId, needs: bool) -> Result<(), Fail> {
        let key = key::roster(cluster);
        self.txn.bytes(&key)?.ok_or(ErrorKind::NotFound)?;
        self.txn.put(&key, encode(&needs))?;
        Ok(())
    }
}
