//! The cache of a client that reads in its region and writes at the primary.

use super::*;
use std::time::Instant;

impl CacheTime {
    /// A moment right after a message from the only cluster.
    pub(super) fn after_contact(index: LogIndex) -> CacheTime {
        let (silent_for, primary_silent_for) = (Duration::ZERO, Duration::ZERO);
        CacheTime {
            now: Instant::now(),
            silent_for,
            primary_silent_for,
            unconfirmed_for: silent_for,
            cut_off: false,
            zone: Default::default(),
            index,
        }
    }
}

#[test]
fn a_lease_counts_only_while_the_primary_is_heard_however_well_the_region_answers() {
    let (cache, far) = (with_dir(), fresh(1));
    let usable = |moment| {
        let may_create = cache.may_create_locally(DIR, NAME, 0, moment).is_some();
        [may_create, cache.lacks_name(DIR, NAME, moment), cache.attributes(DIR, moment).is_some()]
    };
    assert_eq!(usable(far), [true; 3]);
    assert_eq!(usable(CacheTime { primary_silent_for: CONTACT_AGE_MAX, ..far }), [false; 3], "a recall may be on its way");
    let woken = CacheTime { unconfirmed_for: crate::session::RECALL_GRACE, ..far };
    assert_eq!(usable(woken), [false, false, true], "the last message may have waited while the process was stopped");
}

#[test]
fn law_29_without_a_lease_a_client_asks_for_missing_names_also_in_its_own_directory() {
    let cache = MetadataCache::default();
    let op = Op::Make { parent: Ino::ROOT, name: b"dir".to_vec(), node: NewNode::Directory, mode: 0o755, uid: 0, gid: 0 };
    cache.end(&op, cache.begin(&op), Outcome::Done(&Reply::Attr(dir())), fresh(1));
    assert!(!cache.lacks_name(DIR, NAME, fresh(1)));
}
