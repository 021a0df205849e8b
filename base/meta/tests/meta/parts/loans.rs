//! What a lender holds after a failover, and the list of loans that `fsck` checks.

use super::movers::Volume;
use super::moves::with_file;
use super::*;
use farshore_meta::kv::Space;

const ONE: ZoneId = ZoneId(1);

fn kept_until(v: &Volume, dismissed: Rank) -> Option<LogIndex> {
    v.read(ZoneId::FIRST, |kv| farshore_meta::loans_kept_until(kv, dismissed))
}

#[test]
fn law_44_a_lender_holds_deletions_only_once_a_loan_that_was_open_at_a_failover_ends() {
    for failover in ["before the loan", "during it", "after it"] {
        let (mut v, a, _) = with_file();
        let fail_over = |v: &mut Volume, now: &str| drop((now == failover).then(|| v.0[0].start(EU, 0)));
        fail_over(&mut v, "before the loan");
        v.transfer(a, ONE, Purpose::Visit).unwrap();
        fail_over(&mut v, "during it");
        v.op(unlink(a, "f")).unwrap();
        assert_eq!(kept_until(&v, Rank::default()), None, "{failover}");
        let lent = v.0[0].header().index;
        v.tidy();
        fail_over(&mut v, "after it");
        // Zone 0 purges in one entry, and is repaid in the next.
        assert_eq!(kept_until(&v, Rank::default()), (failover == "during it").then_some(lent.next()), "{failover}");
        assert_eq!(kept_until(&v, v.0[0].header().lineage.rank()), None);
        v.check();
    }
}

#[test]
fn law_44_the_source_of_an_open_transfer_holds_deletions_from_the_failover_on() {
    let (mut v, a, _) = with_file();
    v.prepare(a, ONE, Purpose::Visit).unwrap();
    let fork = v.0[0].header().index;
    v.0[0].start(EU, 0);
    assert_eq!(kept_until(&v, Rank::default()), Some(fork));
    let row = v.0[0].rows(Space::Shared).into_iter().find(|(key, _)| key[..] == [b'>', 10]).unwrap().1;
    assert_eq!(row, [0x10, 1, 1, 1, fork.0 as u8], "law 26");
}

#[test]
fn a_borrowed_slice_is_listed_although_its_row_is_lost() {
    let (mut v, a, file) = with_file();
    let id = v.0[0].slices(file, 0)[0].slice.id;
    v.transfer(a, ONE, Purpose::Visit).unwrap();
    crate::recount::plant(v.zone(ONE), PlantedFault::LostInode(file));
    assert_eq!(v.read(ONE, |kv| farshore_meta::borrowed_slices(kv, 0)).slices, [(id, ZoneId::FIRST, LogIndex(0), file)]);
}
