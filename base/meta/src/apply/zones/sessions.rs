//! A session joins other zones through zone 0, and ends in two steps: every zone refuses its requests before any frees its locks (law 33).

use crate::apply::{Apply, Fail};
use crate::key;
use crate::kv::StorageError;
use crate::row::{SessionRow, Window, decode, encode};
use crate::txn::SharedRead;
use crate::waiting::{anchored_key, waiting_key};
use crate::zones::{Ending, ending_key, endings_key, joined_key, order_key};
use farshore_types::zone::{Order, ZoneId};
use farshore_types::{BucketId, Control, ErrorKind, RegionState, SessionId};

impl Apply<'_> {
    pub(in crate::apply) fn is_fenced(&self, session: SessionId) -> Result<bool, StorageError> {
        Ok(self.header.zones.is_some() && self.txn.bytes(&ending_key(session))?.is_some())
    }

    fn joined(&self, session: SessionId) -> Result<Vec<ZoneId>, StorageError> {
        Ok(self.txn.row(&joined_key(session))?.unwrap_or_default())
    }

    pub(in crate::apply) fn join(&mut self, session: SessionId, zone: ZoneId) -> Result<(), Fail> {
        let row = self.txn.row(&key::session(session))?;
        let (Some(SessionRow { mut info, fields }), false) = (row, self.is_fenced(session)?) else {
            return Err(ErrorKind::SessionLost.into());
        };
        if !(1..self.header.zone_count()).contains(&zone.0) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let mut joined = self.joined(session)?;
        if joined.contains(&zone) {
            return Ok(());
        }
        self.make_trash_for_zones()?;
        joined.push(zone);
        self.txn.put(&joined_key(session), encode(&joined))?;
        // No session begins to write to a bucket that is leaving. Its client registers another one.
        let region = info.bucket.and_then(|bucket| self.volume.as_ref()?.region_by_id(bucket.region));
        info.bucket.take_if(|_| region.is_none_or(|region| region.state != RegionState::Active));
        let token = self.txn.row(&key::session_token(session))?;
        Ok(self.order([zone], Order::Copy(Box::new(Control::OpenSessionWith { session, info, token, fields })))?)
    }

    /// Tells the zones that a session has joined of its new bucket, because only zone 0 decides when the old one may go.
    pub(in crate::apply) fn forward_bucket(&mut self, session: SessionId, bucket: BucketId) -> Result<(), StorageError> {
        let joined = self.joined(session)?;
        if joined.is_empty() { Ok(()) } else { self.order(joined, Order::UseBucket(session, bucket)) }
    }

    pub(super) fn follow_bucket(&mut self, session: SessionId, bucket: BucketId) -> Result<(), Fail> {
        let mut window: Window = self.txn.row(&key::window(session))?.ok_or(ErrorKind::SessionLost)?;
        self.use_bucket(session, &mut window, bucket)?;
        Ok(self.txn.put(&key::window(session), encode(&window))?)
    }

    /// Takes the first step, and returns whether the session needs two.
    pub(super) fn begin_ending(&mut self, session: SessionId, has_expired: bool) -> Result<bool, Fail> {
        let joined = self.joined(session)?;
        if joined.is_empty() || crate::plant::has(crate::plant::MetaFault::EndedInOneZone) {
            return Ok(false);
        }
        if !self.is_fenced(session)? {
            self.order(joined, Order::Fence(session))?;
            self.fence(session, has_expired)?;
        }
        Ok(true)
    }

    pub(super) fn fence(&mut self, session: SessionId, has_expired: bool) -> Result<(), Fail> {
        self.txn.bytes(&key::session(session))?.ok_or(ErrorKind::SessionLost)?;
        let ending = Ending { session, has_expired, fence: self.zoning().orders };
        Ok(self.txn.put(&ending_key(session), encode(&ending))?)
    }

    /// Takes the second step for the sessions whose fence all their zones have acknowledged.
    pub(super) fn finish_endings(&mut self) -> Result<(), Fail> {
        let all = endings_key();
        let rows = self.txn.rows(&all, &all.end())?.map(|row| row.and_then(|(key, value)| decode(key, value)));
        for Ending { session, has_expired, fence } in rows.collect::<Result<Vec<_>, _>>()? {
            let joined = self.joined(session)?;
            if joined.iter().find_map(|zone| self.txn.bytes(&order_key(*zone, fence)).transpose()).transpose()?.is_some() {
                continue;
            }
            let end = if has_expired { Control::Expire { session } } else { Control::CloseSession { session } };
            self.perform(&end, &mut crate::apply::region::NoLedgers)?;
            self.order(joined, Order::Copy(Box::new(end)))?;
        }
        Ok(())
    }

    /// Deletes the rows about the zones of a session that ends.
    pub(in crate::apply) fn leave_zones(&mut self, session: SessionId) -> Result<(), StorageError> {
        if self.header.zones.is_some() {
            self.txn.delete(&joined_key(session))?;
            self.txn.delete(&ending_key(session))?;
            self.txn.delete(&waiting_key(session))?;
            self.delete_all(anchored_key(session))?;
        }
        Ok(())
    }
}
