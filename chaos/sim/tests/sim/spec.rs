//! Searches all states of the specifications of handovers, and shows that the search finds a planted fault for each property.
//!
//! `--nocapture` prints the numbers of states and the counterexamples. `FARSHORE_SPEC=large` adds larger bounds, which take gigabytes.

use farshore_sim::spec::{Finding, Spec, Steps, search};

/// A search fails at more states than this: ordinarily, and with the larger bounds.
const STATES_MAX: (usize, usize) = (3_000_000, 20_000_000);

fn is_large() -> bool {
    let size = std::env::var("FARSHORE_SPEC").ok();
    assert!(size.as_deref().is_none_or(|size| size == "large"), "FARSHORE_SPEC is `large` or not set");
    size.is_some()
}

fn holds<S: Spec>(spec: &S, never: &[S::Fact], sometimes: &[S::Fact]) {
    match search(spec, never, sometimes, if is_large() { STATES_MAX.1 } else { STATES_MAX.0 }) {
        Ok(states) => println!("{states} states: {spec:?}"),
        Err(finding) => panic!("{spec:?}: {finding}"),
    }
}

fn finds<S: Spec>(spec: &S, fact: S::Fact) {
    match search(spec, &[fact], &[], STATES_MAX.0) {
        Err(finding @ Finding::Counterexample { .. }) => println!("{spec:?}: {finding}"),
        other => panic!("{spec:?} should show {fact:?}: {other:?}"),
    }
}

/// Counts from 0 to at most 9, in steps of 2 or 3.
#[derive(Debug)]
struct Counter;

impl Spec for Counter {
    type State = u8;
    type Action = u8;
    type Fact = u8;
    type Plant = ();

    fn plant(&self) -> Option<()> {
        None
    }

    fn steps(&self, state: &u8, steps: &mut Steps<Self>) {
        for step in [2, 3] {
            steps.add(state + step <= 9, step, |next| *next += step);
        }
    }

    fn shows(&self, state: &u8, fact: u8) -> bool {
        *state == fact
    }
}

#[test]
fn the_search_gives_the_shortest_counterexample_and_fails_when_it_proves_nothing() {
    assert_eq!(search(&Counter, &[1], &[9], 9), Ok(9));
    assert_eq!(search(&Counter, &[8], &[], 9).unwrap_err().to_string(), "8 after:\n  2\n  3\n  3");
    assert_eq!(search(&Counter, &[], &[1, 2], 9), Err(Finding::Unreached("[1]".to_owned())));
    assert_eq!(search(&Counter, &[], &[], 8), Err(Finding::TooManyStates(8)));
}

mod operator {
    use super::{finds, holds, is_large};
    use farshore_sim::spec::operator::{Fact, Operator, Plant, VIOLATIONS};

    const NOTHING: Operator =
        Operator { writes: 0, switchovers: 0, failovers: 0, blocks: false, late_starts: false, plant: None };
    const BLOCKS: Operator = Operator { blocks: true, ..NOTHING };
    const SWITCHOVERS: Operator = Operator { writes: 1, switchovers: 3, late_starts: true, ..NOTHING };
    const FAILOVERS: Operator = Operator { writes: 2, failovers: 2, ..NOTHING };
    const DELETION: Operator = Operator { writes: 1, failovers: 1, late_starts: true, ..BLOCKS };

    #[test]
    fn law_21_switchovers_leave_one_writer_and_lose_nothing() {
        holds(&SWITCHOVERS, &[VIOLATIONS, &[Fact::LossNamed]].concat(), &[Fact::Switched, Fact::Thawed]);
    }

    #[test]
    fn law_22_a_complete_manifest_names_all_that_was_lost_and_nothing_else() {
        for spec in [FAILOVERS, Operator { writes: 1, failovers: 3, ..NOTHING }] {
            holds(&spec, VIOLATIONS, &[Fact::SplitBrain, Fact::LossUnread, Fact::LossNamed, Fact::LossUndone]);
        }
    }

    #[test]
    fn law_19_a_failover_may_come_at_any_step_of_a_switchover() {
        let both = Operator { writes: 1, switchovers: 1, failovers: 1, ..NOTHING };
        holds(&Operator { late_starts: true, ..both }, VIOLATIONS, &[Fact::FailedBack, Fact::Thawed]);
        holds(&Operator { failovers: 2, ..both }, VIOLATIONS, &[Fact::FailedBack, Fact::LossUndone]);
    }

    #[test]
    fn law_14_deleted_stays_deleted() {
        for spec in [DELETION, Operator { failovers: 2, ..BLOCKS }, Operator { switchovers: 1, failovers: 1, ..BLOCKS }] {
            holds(&spec, VIOLATIONS, &[Fact::DeletedEverywhere]);
        }
    }

    /// A cluster reports its floor, follows a failover below it, and is promoted there. Its old report must allow no deletion.
    #[test]
    fn law_14_floors_of_older_epochs_are_found() {
        let plant = Some(Plant::FloorsOfOlderEpochs);
        finds(&Operator { failovers: 3, plant, ..BLOCKS }, Fact::DeletedIsNamed);
    }

    #[test]
    fn each_planted_fault_is_found() {
        for (spec, plant, fact) in [
            (SWITCHOVERS, Plant::ThawByTimeout, Fact::TwoWriters),
            (SWITCHOVERS, Plant::StartAfterVoid, Fact::TwoWriters),
            (SWITCHOVERS, Plant::VoidInMemory, Fact::TwoWriters),
            (FAILOVERS, Plant::FenceIgnored, Fact::FencedWriter),
            (FAILOVERS, Plant::RewindWithoutRecord, Fact::WriteVanished),
            (FAILOVERS, Plant::RewindWithoutRecord, Fact::LossUnnamed),
            (FAILOVERS, Plant::CompleteWithoutOldPrimary, Fact::LossUnnamed),
            (FAILOVERS, Plant::CompleteWithoutThirdCluster, Fact::LossUnnamed),
            (FAILOVERS, Plant::AllRecordsAreLost, Fact::LossInvented),
            (DELETION, Plant::DeletionAtAck, Fact::DeletedIsNamed),
            (DELETION, Plant::StartBelowFloor, Fact::DeletedIsNamed),
        ] {
            finds(&Operator { plant: Some(plant), ..spec }, fact);
        }
    }

    #[test]
    fn larger_bounds_on_request() {
        if is_large() {
            for spec in [Operator { switchovers: 2, failovers: 1, ..SWITCHOVERS }, Operator { failovers: 3, ..BLOCKS }] {
                holds(&spec, VIOLATIONS, &[Fact::SplitBrain]);
            }
        }
    }
}

mod witness {
    use super::{finds, holds, is_large};
    use farshore_sim::spec::Region::{Ap, Eu, Us};
    use farshore_sim::spec::witness::{Fact, Plant, VIOLATIONS, Witness};

    const ONE: Witness = Witness { candidates: &[Eu], switchover: None, pauses: true, clusters: &[Us, Eu, Ap], plant: None };
    const TWO: Witness = Witness { candidates: &[Eu, Ap], pauses: false, ..ONE };
    const SWITCHOVER: Witness = Witness { candidates: &[Us], switchover: Some(Eu), ..TWO };
    /// With four voters, two majorities share two. So a fault of one voter shows only without the third cluster.
    const PAIR: Witness = Witness { clusters: &[Us, Eu], ..ONE };

    #[test]
    fn law_19_a_paused_primary_answers_nothing_after_a_failover() {
        for spec in [ONE, PAIR, Witness { candidates: &[Us], ..ONE }] {
            holds(
                &spec,
                VIOLATIONS,
                &[Fact::WritableAfter(0), Fact::WritableAfter(1), Fact::AnswerWithheld, Fact::SwapOvertaken],
            );
        }
    }

    #[test]
    fn two_candidates_leave_one_writer() {
        for spec in [TWO, Witness { candidates: &[Us, Eu], ..PAIR }] {
            holds(&spec, VIOLATIONS, &[Fact::WritableAfter(1), Fact::WritableAfter(2), Fact::SwapOvertaken]);
        }
    }

    #[test]
    fn law_21_a_bid_may_come_at_any_step_of_a_switchover() {
        holds(&SWITCHOVER, VIOLATIONS, &[Fact::Switched, Fact::WritableAfter(1)]);
    }

    #[test]
    fn each_planted_fault_is_found() {
        for (spec, plant, fact) in [
            (ONE, Plant::NoWaitForDrift, Fact::TwoWriters),
            (ONE, Plant::LeaseFromAnswer, Fact::TwoWriters),
            (ONE, Plant::NoCheckAfterCommit, Fact::LateAnswer),
            (ONE, Plant::HalfIsMajority, Fact::TwoWriters),
            (PAIR, Plant::BlindWrite, Fact::TwoWriters),
            (PAIR, Plant::PromiseInMemory, Fact::TwoWriters),
            (Witness { candidates: &[Us, Eu], ..PAIR }, Plant::PromiseTwice, Fact::TwoWriters),
            (SWITCHOVER, Plant::ThawByTimeout, Fact::TwoWriters),
        ] {
            finds(&Witness { plant: Some(plant), ..spec }, fact);
        }
    }

    #[test]
    fn larger_bounds_on_request() {
        if is_large() {
            for spec in [Witness { pauses: true, ..TWO }, Witness { candidates: &[Ap], ..SWITCHOVER }] {
                holds(&spec, VIOLATIONS, &[Fact::WritableAfter(1)]);
            }
        }
    }
}

mod promises {
    use super::{finds, holds};
    use farshore_sim::spec::promises::{Fact, Plant, Promises};

    const ELECTIONS: Promises = Promises { writer_is_far: false, primary_elects: true, mirror_elects: true, plant: None };

    #[test]
    fn law_34_an_open_at_a_mirror_sees_a_change_that_has_returned() {
        let sometimes = [Fact::OpenByPromise, Fact::OpenByMark, Fact::Held, Fact::MirrorPassed];
        holds(&ELECTIONS, &[Fact::StaleOpen], &[&sometimes[..], &[Fact::Recalled]].concat());
        holds(&Promises { writer_is_far: true, ..ELECTIONS }, &[Fact::StaleOpen, Fact::Recalled], &sometimes);
    }

    #[test]
    fn each_planted_fault_leads_to_a_stale_open() {
        let calm = Promises::default();
        for (spec, plant) in [
            (calm, Plant::MarkBeforePromise),
            (calm, Plant::PromiseFromAnswer),
            (calm, Plant::EarlierMark),
            (calm, Plant::RepeatNotHeld),
            (Promises { mirror_elects: true, ..calm }, Plant::RegionUnproven),
            (Promises { primary_elects: true, ..calm }, Plant::RenewalUnproven),
            (Promises { primary_elects: true, ..calm }, Plant::NoGrace),
            (Promises { writer_is_far: true, ..calm }, Plant::OwnRepeatNotHeld),
        ] {
            finds(&Promises { plant: Some(plant), ..spec }, Fact::StaleOpen);
        }
    }
}

mod holders {
    use super::{finds, holds};
    use farshore_sim::spec::holders::{Fact, Holders, Plant};

    #[test]
    fn law_29_a_client_answers_nothing_without_a_change_that_has_returned() {
        for is_switchover in [false, true] {
            holds(
                &Holders { is_switchover, plant: None },
                &[Fact::StaleOpen],
                &[Fact::OpenByPromise, Fact::Held, Fact::HolderPassed],
            );
        }
    }

    #[test]
    fn each_planted_fault_leads_to_a_stale_open() {
        for plant in [
            Plant::Reordered,
            Plant::PromiseFromAnswer,
            Plant::OldAnswerKept,
            Plant::ForgottenAtClose,
            Plant::Unlisted,
            Plant::HelloBelieved,
            Plant::RenewalUnproven,
            Plant::FreezeNotDelayed,
        ] {
            finds(&Holders { is_switchover: plant == Plant::FreezeNotDelayed, plant: Some(plant) }, Fact::StaleOpen);
        }
    }
}

mod zones {
    use super::{finds, holds};

    #[test]
    fn a_cut_and_a_snapshot_have_the_cause_of_each_effect_and_cuts_end_with_the_writes() {
        use farshore_sim::spec::zones::cuts::{Cuts, Fact, Plant, VIOLATIONS};
        for zones in [[0, 1], [1, 0], [1, 1], [1, 2]] {
            holds(&Cuts { zones, plant: None }, VIOLATIONS, &[Fact::CutBetween]);
        }
        for (plant, fact) in [
            (Plant::EarlierQuestion, Fact::CutLacksCause),
            (Plant::UnprovenAnswer, Fact::CutLacksCause),
            (Plant::Pipelined, Fact::CutLacksCause),
            (Plant::CopiedApart, Fact::SnapshotLacksCause),
            (Plant::ReturnedAtOnce, Fact::ChangeIgnored),
            (Plant::RequestsAnnounced, Fact::NeverClosed),
            (Plant::EnteringCounts, Fact::NeverRests),
        ] {
            finds(&Cuts { zones: [1, 2], plant: Some(plant) }, fact);
        }
    }

    #[test]
    fn law_33_no_zone_commits_under_a_lock_that_has_ended_in_another() {
        use farshore_sim::spec::zones::sessions::{Fact, Plant, Sessions};
        holds(&Sessions { plant: None }, &[Fact::WriteWithoutLock], &[Fact::WriteAfterFailover, Fact::WriteFenced]);
        for plant in [
            Plant::ZoneExpires,
            Plant::FreedAtOnce,
            Plant::JoinUnrecorded,
            Plant::JoinWhileEnding,
            Plant::JoinCarried,
            Plant::CheckedOnArrival,
            Plant::SeenByZone,
        ] {
            finds(&Sessions { plant: Some(plant) }, Fact::WriteWithoutLock);
        }
    }

    #[test]
    fn law_21_a_switchover_loses_nothing_in_any_zone() {
        use farshore_sim::spec::zones::switchover::{Fact, Plant, Switchover};
        holds(&Switchover { plant: None }, &[Fact::WriteLost, Fact::PromiseOutlives], &[Fact::SwitchedAfterVoid]);
        for plant in [
            Plant::ZoneNotAwaited,
            Plant::EarlierFreeze,
            Plant::AnswerOutlastsFreeze,
            Plant::ThawedByAnswer,
            Plant::BlocksNotAwaited,
        ] {
            finds(&Switchover { plant: Some(plant) }, Fact::WriteLost);
        }
        finds(&Switchover { plant: Some(Plant::PromisesKept) }, Fact::PromiseOutlives);
    }

    #[test]
    fn no_zone_serves_beyond_the_lease_of_the_voters() {
        use farshore_sim::spec::zones::leases::{Fact, Leases, Plant};
        holds(&Leases { plant: None }, &[Fact::TwoWriters], &[Fact::ZoneServes, Fact::Started]);
        for plant in [Plant::WholeLease, Plant::CountedFromAnswer] {
            finds(&Leases { plant: Some(plant) }, Fact::TwoWriters);
        }
    }

    #[test]
    fn law_29_nobody_writes_through_a_name_that_a_holder_takes_for_missing() {
        use farshore_sim::spec::zones::names::{Fact, Names, Plant};
        for spec in [Names { is_one_zone: false, plant: None }, Names { is_one_zone: true, plant: Some(Plant::RepliesHeld) }] {
            holds(&spec, &[Fact::StaleLookup], &[Fact::LookupByPromise]);
        }
        for plant in [Plant::RepliesHeld, Plant::AnswersHeld, Plant::PromisedMeanwhile, Plant::ProposedInGrace] {
            finds(&Names { is_one_zone: false, plant: Some(plant) }, Fact::StaleLookup);
        }
    }

    #[test]
    fn the_shares_of_a_quota_never_exceed_its_limit() {
        use farshore_sim::spec::zones::shares::{Fact, Plant, Shares};
        holds(&Shares { plant: None }, &[Fact::Exceeded], &[Fact::AllRoomMoved]);
        for plant in [Plant::FreedAtOrder, Plant::EarlierOrder, Plant::EarlierReport, Plant::BelowUse] {
            finds(&Shares { plant: Some(plant) }, Fact::Exceeded);
        }
    }
}
