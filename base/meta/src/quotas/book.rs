//! Divides one quota among the zones (law 43). Zone 0 keeps a [`Book`] for each quota, and `apply/zones/shares.rs` gives its orders.
//!
//! A higher share counts from its order on, and a lower one from the zone's next tally. So the book never has less than a zone can take.

use crate::plant::{self, MetaFault};
use farshore_types::LogIndex;
use farshore_types::quota::{Amount, Limits, SPACE_UNIT};
use farshore_types::zone::{Demand, Holding, ShareOrder, Shortage, Statement, Tally, ZoneId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Account {
    holding: Holding,
    is_alone: bool,
    /// The index of the zone's last tally, and the orders that it had carried out at the last one whose share was believed.
    index: LogIndex,
    heard: u64,
    /// The numbers of the last order that has granted or refused room, and of the last that has taken it away.
    answered: u64,
    recalled: u64,
    /// The same for the last transfer. A tally from before it has usage in the wrong zone.
    shifted: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct OpenDemand {
    zone: ZoneId,
    demand: Demand,
    /// That of the tally which has brought it.
    index: LogIndex,
    /// The number of the order that has recalled the other zones' shares for it.
    recall: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Book {
    accounts: BTreeMap<ZoneId, Account>,
    /// The oldest first.
    demands: Vec<OpenDemand>,
}

impl Account {
    /// The most that the zone can come to take without a further order.
    fn booked(&self) -> Amount {
        larger(self.holding.share, self.holding.taken())
    }
}

pub(crate) fn larger(one: Amount, other: Amount) -> Amount {
    one.plus(other.minus(one))
}

/// Whether `total` is above a limit in a part in which `growth` is not 0.
pub(crate) fn exceeds(limits: Limits, total: Amount, growth: Amount) -> bool {
    let is_above = |limit: Option<u64>, total, growth| growth > 0 && limit.is_some_and(|limit| total > limit);
    is_above(limits.bytes, total.bytes, growth.bytes) || is_above(limits.inodes, total.inodes, growth.inodes)
}

impl Book {
    pub fn statement(&self, zone: ZoneId) -> Option<Statement> {
        let own = self.accounts.get(&zone)?;
        let debtors = self.accounts.iter().filter(|(other, account)| **other != zone && account.heard < account.recalled);
        Some(Statement {
            holding: own.holding,
            demand: self.demands.iter().find(|open| open.zone == zone).map(|open| open.demand.since),
            order: own.answered.max(own.recalled),
            is_awaited: own.heard < own.recalled,
            elsewhere: self.others(zone).map(|other| other.holding.used).fold(Amount::ZERO, Amount::plus),
            debtor: debtors.min_by_key(|(_, account)| account.heard).map(|(other, _)| *other),
        })
    }

    fn others(&self, zone: ZoneId) -> impl Iterator<Item = &Account> {
        self.accounts.iter().filter(move |(other, _)| **other != zone).map(|(_, account)| account)
    }
}

/// One change of a book.
pub(crate) struct Division {
    pub book: Book,
    pub limits: Limits,
    /// The number of the volume's zones.
    pub zones: u16,
    /// The number of the last order so far. Those in `orders` get the next ones.
    pub after: u64,
    pub orders: Vec<(Vec<ZoneId>, ShareOrder)>,
}

impl Division {
    /// Takes all shares away, because the limits have changed.
    pub fn revoke_all(&mut self) {
        self.book.demands.clear();
        self.take_away(ShareOrder::Revoke, |_, _| true);
    }

    /// Books the usage that the last order has moved, together with its share. The source may not have reported that usage yet.
    pub fn shift(&mut self, from: ZoneId, to: ZoneId, amount: Amount) {
        self.book.demands.retain(|open| ![from, to].contains(&open.zone));
        for zone in [from, to] {
            let account = self.book.accounts.entry(zone).or_default();
            for part in [&mut account.holding.share, &mut account.holding.used] {
                *part = if zone == to { part.plus(amount) } else { part.minus(amount) };
            }
            (account.shifted, account.answered, account.is_alone) = (self.after, self.after, false);
        }
        self.revoke_if_overbooked();
    }

    /// Books one line of a tally.
    pub fn hear(&mut self, tally: &Tally, holding: Holding, demand: Option<Demand>, is_alone: bool) {
        let (zone, index) = (tally.zone, tally.index);
        let account = self.book.accounts.entry(zone).or_default();
        let is_current = tally.orders >= account.answered || plant::has(MetaFault::TallyBeforeGrant);
        if index < account.index || tally.orders < account.shifted {
            return;
        }
        let (share, heard) = if is_current {
            (holding.share, tally.orders)
        } else {
            (larger(holding.share, account.holding.share), account.heard)
        };
        *account = Account { holding: Holding { share, ..holding }, is_alone, index, heard, ..*account };
        let (demands, demand) = (&mut self.book.demands, demand.filter(|_| is_current));
        demands.retain(|open| open.zone != zone || Some(open.demand.since) == demand.map(|demand| demand.since));
        if demands.iter().all(|open| open.zone != zone) {
            demands.extend(demand.map(|demand| OpenDemand { zone, demand, index, recall: None }));
        }
        self.revoke_if_overbooked();
        self.answer_demands();
        if self.book.demands.is_empty() {
            self.top_up(zone);
        }
    }

    /// A zone may use more than its share: it had the files before the quota, or has counted them only now.
    fn revoke_if_overbooked(&mut self) {
        let (limits, booked) = (self.limits, self.book.accounts.values().map(Account::booked).fold(Amount::ZERO, Amount::plus));
        let is_recalled = |account: &Account| account.recalled > account.heard.max(account.answered);
        self.take_away(ShareOrder::Revoke, |_, account| exceeds(limits, booked, account.holding.share) && !is_recalled(account));
    }

    fn answer_demands(&mut self) {
        let demands = std::mem::take(&mut self.book.demands);
        for open @ &OpenDemand { zone, demand, index, recall } in &demands {
            let room = self.room_for(zone);
            if !exceeds(room, demand.share, demand.share) {
                // Spare room would be missing from what is being collected for another zone.
                let is_last = self.book.demands.is_empty() && demands.last().is_some_and(|last| last.zone == zone);
                let spare = if is_last { self.spare(zone, demand.share) } else { Amount::ZERO };
                self.grant(zone, demand.share.plus(spare));
                continue;
            }
            let holds_room = |other, account: &Account| other != zone && account.booked() != Amount::ZERO;
            let recall = recall.unwrap_or_else(|| self.take_away(ShareOrder::Recall, holds_room));
            let is_collected = self.book.others(zone).all(|other| other.heard >= other.recalled.min(recall));
            if is_collected || plant::has(MetaFault::RefusedUncollected) {
                let most = Amount { bytes: room.bytes.unwrap_or(u64::MAX), inodes: room.inodes.unwrap_or(u64::MAX) };
                self.answer(zone, ShareOrder::Refuse(Shortage { index, most }));
            } else {
                self.book.demands.push(OpenDemand { recall: Some(recall), ..*open });
            }
        }
    }

    /// Raises a share before it is used up, so that no request has to wait.
    fn top_up(&mut self, zone: ZoneId) {
        let holding = self.book.accounts[&zone].holding;
        let (spare, left) = (self.spare(zone, holding.taken()), holding.share.minus(holding.taken()));
        if !left.plus(left).covers(spare) {
            self.grant(zone, holding.taken().plus(spare));
        }
    }

    /// What the other zones leave of the limits.
    fn room_for(&self, zone: ZoneId) -> Limits {
        let Amount { bytes, inodes } = self.book.others(zone).map(Account::booked).fold(Amount::ZERO, Amount::plus);
        let left = |limit: Option<u64>, booked| limit.map(|limit| limit.saturating_sub(booked));
        Limits { bytes: left(self.limits.bytes, bytes), inodes: left(self.limits.inodes, inodes) }
    }

    /// What a zone gets beyond its need. All zones together get less than half of the free room, so a dead one keeps little of it.
    fn spare(&self, zone: ZoneId, need: Amount) -> Amount {
        let (room, parts) = (self.room_for(zone), if self.book.accounts[&zone].is_alone { 1 } else { 2 * u64::from(self.zones) });
        let part = |room: Option<u64>, need| room.map_or(0, |room| room.saturating_sub(need) / parts);
        Amount { bytes: part(room.bytes, need.bytes) / SPACE_UNIT * SPACE_UNIT, inodes: part(room.inodes, need.inodes) }
    }

    /// Grants nothing of a limit that has no room for it. The zone could otherwise grow again after a removal.
    fn grant(&mut self, zone: ZoneId, wanted: Amount) {
        let room = self.room_for(zone);
        let part = |room: Option<u64>, wanted| if room >= Some(wanted) { wanted } else { 0 };
        let share = Amount { bytes: part(room.bytes, wanted.bytes), inodes: part(room.inodes, wanted.inodes) };
        let holding = &mut self.answer(zone, ShareOrder::Grant(share)).holding;
        holding.share = larger(holding.share, share);
    }

    fn answer(&mut self, zone: ZoneId, order: ShareOrder) -> &mut Account {
        self.orders.push((vec![zone], order));
        let account = self.book.accounts.entry(zone).or_default();
        account.answered = self.after + self.orders.len() as u64;
        account
    }

    /// Returns the number of the order, or 0 if it concerns no zone.
    fn take_away(&mut self, order: ShareOrder, concerns: impl Fn(ZoneId, &Account) -> bool) -> u64 {
        let (number, mut zones) = (self.after + self.orders.len() as u64 + 1, vec![]);
        for (zone, account) in self.book.accounts.iter_mut().filter(|(zone, account)| concerns(**zone, account)) {
            account.recalled = number;
            if plant::has(MetaFault::FreedAtRecall) {
                account.holding.share = Amount::ZERO;
            }
            zones.push(*zone);
        }
        if zones.is_empty() {
            return 0;
        }
        self.orders.push((zones, order));
        number
    }
}
