//! The clients of a region's cache groups, by their heartbeats (decision 0130). Pure.
//!
//! Only the leader's memory has them, and nothing here reaches the log or the ledger. A new leader hears all clients within one interval.

use super::access::Principal;
use farshore_types::{LocalTime, Locked, TokenId};
use farshore_wire::cache_group::{
    CacheAnswer, CacheGroupView, CacheMemberView, GRACE_MAX, GroupName, Member, Offer, WEIGHT_MAX, check_group_name,
};
use farshore_wire::pinned::Fingerprint;
use std::collections::BTreeMap;
use std::sync::Mutex;

const SECOND_US: u64 = 1_000_000;
/// A client that is silent for longer is away.
const SILENT_US: u64 = 7 * SECOND_US;
/// After so long, a leader has heard every client that runs.
const SETTLED_US: u64 = 5 * SECOND_US;
/// How long two processes of one member may run at one address, as in a takeover.
const OVERLAP_US: u64 = 60 * SECOND_US;
/// Most clients in all groups of a volume, and most of them with one confined token.
const CLIENTS_MAX: usize = 16_384;
const OF_CONFINED_TOKEN_MAX: usize = 4096;
/// Most characters that are kept of a host's or a mount's name.
const TEXT_MAX: usize = 256;

#[derive(Debug)]
struct Client {
    principal: Principal,
    offer: Option<Offer>,
    first_heard: LocalTime,
    last_heard: LocalTime,
}

impl Client {
    fn is_away(&self, now: LocalTime) -> bool {
        now.saturating_sub(self.last_heard) > SILENT_US || self.offer.as_ref().is_some_and(|offer| offer.member.is_away)
    }

    /// Whether this client has the id of an earlier member that has gone on running, as it has after a cache directory was copied.
    fn is_copy_of(&self, earlier: &Client, now: LocalTime) -> bool {
        let (Some(Offer { member: own, .. }), Some(Offer { member: other, .. })) = (&self.offer, &earlier.offer) else {
            return false;
        };
        let overlap = if own.address.ip() == other.address.ip() { OVERLAP_US } else { 0 };
        let has_outlived = earlier.first_heard < self.first_heard && self.first_heard + overlap < earlier.last_heard;
        own.id == other.id && has_outlived && !earlier.is_away(now)
    }

    fn has_left(&self, now: LocalTime) -> bool {
        let grace = self.offer.as_ref().map_or(0, |offer| offer.grace_seconds * SECOND_US);
        self.is_away(now) && now.saturating_sub(self.last_heard) >= grace
    }
}

/// The token is part of the key, so that nobody takes the place of another client by naming its certificate.
type Clients = BTreeMap<(Fingerprint, Option<TokenId>), Client>;

#[derive(Debug, Default)]
struct State {
    groups: BTreeMap<GroupName, Clients>,
    /// The first and the last call of an unbroken series.
    listening: Option<(LocalTime, LocalTime)>,
}

impl State {
    /// Forgets the clients that have left. Returns whether every client that runs has been heard.
    fn advance(&mut self, now: LocalTime) -> bool {
        // After a silence, another node may have led meanwhile.
        let unbroken = self.listening.filter(|(_, last)| now.saturating_sub(*last) <= SILENT_US);
        let since = unbroken.map_or(now, |(since, _)| since);
        self.listening = Some((since, now));
        self.groups.retain(|_, clients| {
            clients.retain(|_, client| !client.has_left(now));
            !clients.is_empty()
        });
        now.saturating_sub(since) >= SETTLED_US
    }

    fn check_room(&self, newcomer: Principal) -> Result<(), String> {
        let all = || self.groups.values().flat_map(Clients::values);
        let of_token = all().filter(|client| newcomer.grant.is_confined() && client.principal.token == newcomer.token);
        if all().count() < CLIENTS_MAX && of_token.count() < OF_CONFINED_TOKEN_MAX {
            return Ok(());
        }
        Err(format!("a region's cache groups take {CLIENTS_MAX} clients, and {OF_CONFINED_TOKEN_MAX} of one confined token"))
    }
}

/// The members in the order of their ids, each with whether it is away. Of the processes with one id, the newest that runs counts.
fn members(clients: &Clients, now: LocalTime) -> Vec<(&Offer, bool)> {
    let mut all: Vec<_> = clients.values().filter_map(|client| Some((client.offer.as_ref()?, client))).collect();
    all.sort_by_key(|(offer, client)| (offer.member.id, client.is_away(now), std::cmp::Reverse(client.first_heard)));
    all.dedup_by_key(|(offer, _)| offer.member.id);
    all.into_iter().map(|(offer, client)| (offer, client.is_away(now))).collect()
}

#[derive(Debug, Default)]
pub(crate) struct CacheGroups(Mutex<State>);

impl CacheGroups {
    /// Records a heartbeat. The error says why the client is not taken.
    pub fn heartbeat(
        &self,
        now: LocalTime,
        group: GroupName,
        (fingerprint, principal): (Fingerprint, Principal),
        mut offer: Option<Offer>,
        known: Option<u64>,
    ) -> Result<CacheAnswer, String> {
        check_group_name(&group.name)?;
        if let Some(Offer { member, grace_seconds, host, mount, .. }) = &mut offer {
            (member.weight, *grace_seconds) = (member.weight.clamp(1, WEIGHT_MAX), GRACE_MAX.as_secs().min(*grace_seconds));
            [host, mount].into_iter().for_each(|text| text.truncate(text.floor_char_boundary(TEXT_MAX)));
        }
        let (mut state, key) = (self.0.locked(), (fingerprint, principal.token));
        let is_complete = state.advance(now);
        let first_heard = state.groups.get(&group).and_then(|clients| clients.get(&key)).map(|client| client.first_heard);
        if first_heard.is_none() {
            state.check_room(principal)?;
        }
        let clients = state.groups.entry(group).or_default();
        let client = Client { principal, offer, first_heard: first_heard.unwrap_or(now), last_heard: now };
        let is_copy = clients.values().any(|earlier| client.is_copy_of(earlier, now));
        clients.insert(key, client);
        let members = members(clients, now).into_iter().map(|(offer, is_away)| Member { is_away, ..offer.member.clone() });
        let members: Vec<Member> = members.collect();
        let hash = blake3::hash(&farshore_wire::encode(&members));
        let digest = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        Ok(CacheAnswer::Members { members: (known != Some(digest)).then_some(members), digest, is_complete, is_copy })
    }

    /// The rights of those who say that this certificate is theirs. `None` if there are none, but not all were heard yet.
    pub fn holders(&self, now: LocalTime, group: &GroupName, fingerprint: Fingerprint) -> Option<Vec<Principal>> {
        let mut state = self.0.locked();
        let is_complete = state.advance(now);
        let from = state.groups.get(group).into_iter().flat_map(|clients| clients.range((fingerprint, None)..));
        let found = from.take_while(|(key, _)| key.0 == fingerprint).filter(|(_, client)| !client.is_away(now));
        let found: Vec<Principal> = found.map(|(_, client)| client.principal).collect();
        (is_complete || !found.is_empty()).then_some(found)
    }

    pub fn views(&self, now: LocalTime) -> Vec<CacheGroupView> {
        let member = |(offer, is_away): (&Offer, bool)| CacheMemberView {
            host: offer.host.clone(),
            mount: offer.mount.clone(),
            address: offer.member.address.to_string(),
            weight: offer.member.weight,
            is_away,
            figures: offer.figures,
        };
        let mut state = self.0.locked();
        let listening = state.listening;
        state.advance(now);
        // A look at the status is no sign that clients reach this node.
        state.listening = listening;
        let view = |(group, clients): (&GroupName, &Clients)| CacheGroupView {
            region: group.region.clone(),
            name: group.name.clone(),
            members: members(clients, now).into_iter().map(member).collect(),
            readers: clients.values().filter(|client| client.offer.is_none()).count() as u64,
        };
        state.groups.iter().map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::Grant;

    const ALL: Principal = Principal { token: None, grant: Grant::ALL };

    fn name(region: &str) -> GroupName {
        GroupName { region: region.into(), name: "g".into() }
    }

    /// A heartbeat of the process `process` of the member `id`. Returns each member's id, process and absence, and whether that is all.
    fn beat(groups: &CacheGroups, second: u64, id: u64, process: u8) -> (Vec<(u64, u8, bool)>, bool) {
        let fingerprint = Fingerprint([process; 32]);
        let member = Member { id, weight: 1, address: ([127, 0, 0, 1], 1).into(), fingerprint, is_away: false };
        let offer = Offer { member, grace_seconds: 60, host: "h".into(), mount: "m".into(), figures: Default::default() };
        match groups.heartbeat(second * SECOND_US, name("eu"), (fingerprint, ALL), Some(offer), None) {
            Ok(CacheAnswer::Members { members: Some(members), is_complete, .. }) => {
                (members.iter().map(|it| (it.id, it.fingerprint.0[0], it.is_away)).collect(), is_complete)
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_silent_member_keeps_its_place_for_its_grace_and_its_next_process_takes_it_at_once() {
        let groups = CacheGroups::default();
        beat(&groups, 0, 2, 20);
        beat(&groups, 0, 3, 30);
        assert_eq!(beat(&groups, 1, 1, 10), (vec![(1, 10, false), (2, 20, false), (3, 30, false)], false));
        assert_eq!(beat(&groups, 2, 3, 31).0[2], (3, 31, false));
        for second in (4..60).step_by(2) {
            beat(&groups, second, 3, 31);
            assert_eq!(beat(&groups, second, 1, 10), (vec![(1, 10, false), (2, 20, second > 7), (3, 31, false)], second >= 5));
        }
        assert_eq!(beat(&groups, 60, 1, 10).0, [(1, 10, false), (3, 31, false)]);
        assert!(!beat(&groups, 70, 1, 10).1, "another node may have led meanwhile");
    }

    #[test]
    fn a_reader_is_known_only_in_its_group_and_while_it_is_heard() {
        let (groups, reader) = (CacheGroups::default(), Fingerprint([9; 32]));
        assert_eq!(groups.holders(0, &name("eu"), reader), None, "a new leader does not know yet");
        groups.heartbeat(SECOND_US, name("eu"), (reader, ALL), None, None).unwrap();
        assert_eq!(groups.holders(6 * SECOND_US, &name("eu"), reader), Some(vec![ALL]));
        assert_eq!(groups.holders(6 * SECOND_US, &name("us"), reader), Some(vec![]));
        assert_eq!(groups.views(6 * SECOND_US)[0].readers, 1);
        assert_eq!(groups.holders(9 * SECOND_US, &name("eu"), reader), Some(vec![]));
        assert!(groups.heartbeat(0, GroupName { name: "<b>".into(), ..name("eu") }, (reader, ALL), None, None).is_err());
    }
}
