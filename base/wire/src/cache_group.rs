//! The calls by which the clients of a cache group find and check each other at their region's cluster (decision 0130).

use crate::pinned::Fingerprint;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// Interval between two heartbeats of a client.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(2);
/// Longest name of a group in bytes, inclusive.
pub const GROUP_NAME_MAX: usize = 64;
/// Largest weight of a member, inclusive.
pub const WEIGHT_MAX: u32 = 1_000_000;
/// Longest grace period, inclusive.
pub const GRACE_MAX: Duration = Duration::from_secs(86_400);

/// Fails with the rule if `name` is no name of a group.
pub fn check_group_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=GROUP_NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!("the name of a cache group has 1 to {GROUP_NAME_MAX} letters, digits, dots, dashes or underscores"))
}

/// Groups of the same name in different regions have nothing in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupName {
    pub region: String,
    pub name: String,
}

/// A client that shares its cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Decides which blocks are the member's. It stays the same across restarts.
    pub id: u64,
    pub weight: u32,
    pub address: SocketAddr,
    /// Of the certificate that it shows there.
    pub fingerprint: Fingerprint,
    /// It has stopped or is silent. Its blocks stay its own for its grace period, and are read from the bucket meanwhile.
    pub is_away: bool,
}

/// What a member has, and what it has done for the other clients since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberFigures {
    pub size_bytes: u64,
    pub used_bytes: u64,
    /// Reads that needed no request to a bucket.
    pub hits: u64,
    pub misses: u64,
    pub served_bytes: u64,
    /// The bytes of the hits.
    pub spared_bytes: u64,
}

/// What a member tells its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub member: Member,
    pub grace_seconds: u64,
    pub host: String,
    pub mount: String,
    pub figures: MemberFigures,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum CacheCall {
    /// Says that the holder of this certificate has the caller's rights. Answers `Members`.
    Heartbeat {
        group: GroupName,
        fingerprint: Fingerprint,
        /// `None` from a client that only reads.
        offer: Option<Offer>,
        /// The digest of the members that the client has.
        known: Option<u64>,
    },
    /// Asks whether the holder of a certificate may read a slice, or else the imported `file`. Answers `Verdict`.
    Check {
        group: GroupName,
        reader: Fingerprint,
        slice: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        file: Option<u64>,
    },
}

/// What a reader may get from a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    AllSlices,
    ThisSlice,
    NotThisSlice,
    /// The reader is not in the group, or its token is no longer valid.
    Nothing,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub enum CacheAnswer {
    Members {
        /// `None` if the client has them.
        members: Option<Vec<Member>>,
        digest: u64,
        /// False while a new leader may not have heard all members. The client then keeps those that it knew.
        is_complete: bool,
        /// Whether an earlier member with the caller's id runs too, so that the caller must draw another one.
        #[serde(default)]
        is_copy: bool,
    },
    /// `None` if a new leader has not heard the reader yet.
    Verdict { verdict: Option<Verdict> },
}

/// A member, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheMemberView {
    pub host: String,
    pub mount: String,
    pub address: String,
    pub weight: u32,
    pub is_away: bool,
    pub figures: MemberFigures,
}

/// A group in `status --json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheGroupView {
    pub region: String,
    pub name: String,
    pub members: Vec<CacheMemberView>,
    /// Clients that use the group without sharing.
    pub readers: u64,
}

impl CacheGroupView {
    /// The sums over its members.
    pub fn total(&self) -> MemberFigures {
        let sum = |of: fn(&MemberFigures) -> u64| self.members.iter().fold(0u64, |sum, it| sum.saturating_add(of(&it.figures)));
        MemberFigures {
            size_bytes: sum(|figures| figures.size_bytes),
            used_bytes: sum(|figures| figures.used_bytes),
            hits: sum(|figures| figures.hits),
            misses: sum(|figures| figures.misses),
            served_bytes: sum(|figures| figures.served_bytes),
            spared_bytes: sum(|figures| figures.spared_bytes),
        }
    }
}
