//! Zone 0 alone changes what holds for the whole volume. It queues an order for each other zone, until that zone has committed it.

use crate::apply::{Apply, Fail, SharedLedgers};
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::quotas::{Phase, QuotaRecord, records};
use crate::row::{decode, encode};
use crate::txn::SharedRead;
use crate::zones::{order_key, orders_key};
use farshore_types::quota::QuotaChange;
use farshore_types::zone::{NumberedOrder, Order, ZONES_SINCE, ZoneId};
use farshore_types::{ClusterId, Control, ErrorKind, Features, LogIndex, RegionChange, Setting};

impl Apply<'_> {
    /// Applies a control entry in one of several zones.
    pub(in crate::apply) fn control_in_zone(&mut self, control: &Control, ledgers: &mut dyn SharedLedgers) -> Result<(), Fail> {
        let is_first = self.header.zone().is_first();
        let is_permitted = match control {
            Control::CloseSession { session } | Control::Expire { session } if is_first => {
                if self.begin_ending(*session, matches!(control, Control::Expire { .. }))? {
                    return Ok(());
                }
                true
            }
            Control::Set(Setting::RequiredFeatures(features)) if !features.contains(Features::ZONES) => false,
            _ if is_first => true,
            // An open session may change its token.
            Control::OpenSessionBy { session, .. } => self.txn.bytes(&key::session(*session))?.is_some(),
            Control::OpenSession { .. } | Control::OpenSessionWith { .. } | Control::Freeze(_) => false,
            Control::CloseSession { .. } | Control::Expire { .. } | Control::Snapshot(_) => false,
            _ => !control.is_volume_wide(),
        };
        if !is_permitted {
            return Err(ErrorKind::NotPermitted.into());
        }
        self.perform(control, ledgers)?;
        // The anchors and the usage that an open transfer carries may be outdated now.
        if let Control::Quota(_) | Control::AddToken(_) | Control::RevokeToken { .. } = control {
            self.abort_transfer()?;
        }
        Ok(self.order_copies(control)?)
    }

    /// Tells the other zones, if there are any, of a change of the whole volume.
    pub(in crate::apply) fn order_copies(&mut self, control: &Control) -> Result<(), StorageError> {
        let copy = self.copy_of(control).filter(|_| self.header.zones.is_some());
        copy.map_or(Ok(()), |copy| self.order(self.further_zones(), Order::Copy(Box::new(copy))))
    }

    /// What the other zones commit after zone 0 has applied an entry. The indexes of zone 0 mean nothing to them.
    fn copy_of(&self, control: &Control) -> Option<Control> {
        let horizon = LogIndex(u64::MAX);
        match *control {
            Control::Region(RegionChange::Remove { region, .. }) => {
                Some(Control::Region(RegionChange::Remove { region, horizon }))
            }
            Control::Region(RegionChange::LetGo { region, .. }) => {
                let is_done = self.volume.as_ref()?.region_by_id(region)?.former.is_empty();
                is_done.then_some(Control::Region(RegionChange::LetGo { region, horizon }))
            }
            _ => control.is_volume_wide().then(|| control.clone()),
        }
    }

    /// The entries that give a new zone all that holds for the whole volume.
    pub(super) fn volume_as_entries(&self) -> Result<Vec<Control>, Fail> {
        let mut volume = self.volume.clone().ok_or(ErrorKind::NotFound)?;
        volume.regions.iter_mut().filter(|region| region.has_stale_ledger()).for_each(|region| region.ledger = 0);
        let mut all = Vec::from_iter((self.header.version > ZONES_SINCE).then_some(Control::Version(self.header.version)));
        all.extend(self.txn.row::<Vec<Setting>>(key::SETTINGS)?.into_iter().flatten().map(Control::Set));
        all.push(Control::Format(volume));
        let dismissed = self.txn.row::<(farshore_types::Rank, LogIndex)>(key::DISMISSED)?;
        all.extend(
            dismissed.filter(|(rank, _)| rank.failovers == self.header.lineage.rank().failovers).map(|_| Control::DismissLosses),
        );
        let (roster, tokens) = (Key::tag(key::ROSTER_TAG), Key::tag(key::TOKEN_TAG));
        let members = self.txn.keys(&roster, &roster.end())?.into_iter().filter_map(|key| key.get(1).copied().map(ClusterId));
        // The zone may begin after this primary's epoch, and then no start puts it on the roster.
        all.extend(members.chain([self.header.lineage.head_id().cluster]).map(|cluster| Control::RosterAdd { cluster }));
        for row in self.txn.rows(&tokens, &tokens.end())? {
            all.push(Control::AddToken(row.and_then(|(key, value)| decode(key, value))?));
        }
        for QuotaRecord { target, limits, .. } in records(&self.txn, Phase::Clearing)? {
            all.push(Control::Quota(QuotaChange::Set { target, bytes: limits.bytes, inodes: limits.inodes }));
        }
        Ok(all)
    }

    pub(in crate::apply) fn further_zones(&self) -> impl Iterator<Item = ZoneId> + use<> {
        (1..self.header.zone_count()).map(ZoneId)
    }

    pub(in crate::apply) fn order(&mut self, zones: impl IntoIterator<Item = ZoneId>, order: Order) -> Result<(), StorageError> {
        let own = self.zoning();
        own.orders += 1;
        let numbered = NumberedOrder { number: own.orders, cut: own.entered.cut, order };
        zones.into_iter().try_for_each(|zone| self.txn.put(&order_key(zone, numbered.number), encode(&numbered)))
    }

    pub(super) fn acknowledge(&mut self, numbers: &[(ZoneId, u64)]) -> Result<(), Fail> {
        for &(zone, number) in numbers {
            for key in self.txn.keys(&orders_key(zone), &order_key(zone, number).end())? {
                self.txn.delete(&key)?;
            }
        }
        self.finish_endings()
    }

    /// The order counts as carried out even if it fails, as when it concerns a token that has expired meanwhile.
    pub(super) fn obey(&mut self, after: u64, number: u64, order: &Order, ledgers: &mut dyn SharedLedgers) -> Result<(), Fail> {
        if self.zoning().orders != after {
            return Err(ErrorKind::Changed.into());
        }
        self.zoning().orders = number;
        match order {
            Order::Count(count) => self.zoning().count = *count,
            Order::Fence(session) => self.fence(*session, false)?,
            Order::UseBucket(session, bucket) => self.follow_bucket(*session, *bucket)?,
            Order::Share(target, order) => self.change_share(*target, *order)?,
            Order::Transfer(order) => self.follow_transfer(order)?,
            Order::Snapshot(order) => self.follow_snapshot(order)?,
            Order::Copy(control) => {
                if let Control::Region(RegionChange::RetireCluster { cluster }) = **control {
                    self.finish_sweep(cluster)?;
                }
                self.perform(control, ledgers)?;
            }
        }
        Ok(())
    }

    /// Removes what is left of the ledger that a cluster's region had before. Zone 0 has waited only for its own rows.
    fn finish_sweep(&mut self, cluster: ClusterId) -> Result<(), Fail> {
        while let Some(region) = self.volume.as_ref().and_then(|it| it.region_of(cluster)).filter(|it| it.has_stale_ledger()) {
            self.change_region(&RegionChange::Sweep { region: region.id })?;
        }
        Ok(())
    }
}
