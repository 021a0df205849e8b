//! Runs the state machines of cuts and balance for 1,024 zones. Logs, links and files are only counted, so every figure here is simulated.

use super::balance::SAMPLE;
use super::balance::plan::{Balancer, Samples, heavy_zones};
use super::board::{Board, Own};
use super::governor::CUT_US;
use super::messages::{Marks, Opening, Position, Report};
use super::steps;
use farshore_meta::Way;
use farshore_types::zone::{Cut, MAX_ZONES, Measure, PlannedMove, Weight, ZoneChange, ZoneHeader, ZoneId};
use farshore_types::{Ino, LogIndex, Rank};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

const ZONES: usize = MAX_ZONES as usize;

#[derive(Default)]
struct Dice(u64);

impl Dice {
    fn within(&mut self, range: Range<u64>) -> u64 {
        self.0 += 1;
        range.start + BuildHasherDefault::<DefaultHasher>::default().hash_one(self.0) % (range.end - range.start)
    }
}

/// The milliseconds of a call within a region, of a commit, and of the way to the mirror.
const CALL: Range<u64> = 1..10;
const COMMIT: Range<u64> = 2..30;
const LINK: Range<u64> = 40..120;

/// What reaches a further zone.
enum Event {
    /// In the primary.
    Opening(Cut),
    /// In the mirror, as are all that follow.
    Entries(Cut),
    Directive(Marks),
    Applied(Marks),
    /// It reaches zone 0.
    Report(Box<Report>),
}

/// A cut is named by the millisecond of its beginning.
fn cut(ms: u64) -> Cut {
    Cut { rank: Rank::default(), index: LogIndex(ms) }
}

/// The greatest age in milliseconds of the mirror's `recoverable`, in 20 seconds. The last zone's link is slower by `delay`.
fn worst_lag(delay: u64) -> u64 {
    let (mut dice, mut board, mut events) = (Dice::default(), Board::default(), BTreeMap::<u64, Vec<(usize, Event)>>::new());
    let (mut primary, mut mirror) = (vec![ZoneHeader::default(); ZONES], vec![Position::default(); ZONES]);
    let (period, mut worst) = (CUT_US / 1000, 0);
    for now in 1..20_000 {
        let (due, before) = (events.remove(&now).unwrap_or_default(), board.marks);
        let mut send = |zone, event, after: &[Range<u64>]| {
            events.entry(now + after.iter().map(|range| dice.within(range.clone())).sum::<u64>()).or_default().push((zone, event))
        };
        (1..ZONES).take_while(|_| now % period == 0).for_each(|zone| send(zone, Event::Opening(cut(now)), &[COMMIT, CALL]));
        for (zone, event) in due {
            let (own, has_news) = (&mut mirror[zone], matches!(event, Event::Entries(_) | Event::Applied(_)));
            match event {
                Event::Opening(cut) => {
                    let opening = Opening { cut, freeze: None, orders: vec![], has_more: false, known: Cut::default() };
                    assert_eq!(steps::entering(primary[zone], &opening), [ZoneChange::Enter { cut, freeze: None }]);
                    let delay = if zone == ZONES - 1 { delay } else { 0 };
                    primary[zone].entered.cut = cut;
                    send(zone, Event::Entries(cut), &[COMMIT, LINK, delay..delay + 1]);
                }
                Event::Entries(cut) => own.received = own.received.max(cut),
                Event::Directive(marks) => {
                    assert!(marks.received <= own.received, "law 42: no zone applies a cut that another one lacks");
                    send(zone, Event::Applied(marks), &[COMMIT]);
                }
                Event::Applied(marks) => {
                    own.closed = own.closed.max(marks.received);
                    own.complete = [own.closed].into_iter().chain(marks.probe).map(|bound| (bound, Some(bound))).collect();
                }
                Event::Report(report) => board.take(*report, now * 1000),
            }
            if has_news {
                let report = Report { zone: ZoneId(zone as u16), stamp: (1, now), position: own.clone(), ..Report::default() };
                send(zone, Event::Report(Box::new(report)), &[CALL]);
            }
        }
        // Zone 0 receives a cut before any other zone has entered it, and applies it last.
        let (received, closed) = (cut(now.saturating_sub(LINK.end) / period * period), board.closed_by_others);
        let own = Own { under: Rank::default(), births: vec![cut(0); ZONES - 1], received, closed, floor: None, gaps: vec![] };
        if now % 10 == 0 {
            let Ok(()) = board.advance::<std::convert::Infallible>(own, |bound| Ok(Some(bound)), now * 1000);
        }
        (1..ZONES)
            .take_while(|_| (board.marks.received, board.marks.probe) != (before.received, before.probe))
            .for_each(|zone| send(zone, Event::Directive(board.marks), &[CALL]));
        let recoverable = board.marks.recoverable.unwrap_or_default();
        assert!(mirror[1..].iter().all(|zone| zone.closed >= recoverable));
        worst = worst.max(now - recoverable.index.0);
    }
    worst
}

#[test]
fn law_42_the_mirror_of_1024_simulated_zones_lags_less_than_a_second_unless_one_of_them_does() {
    let [usual, slow] = [0, 1000].map(worst_lag);
    println!("simulated: the mirror is at most {usual} ms behind, and {slow} ms with one slow link");
    assert!(usual < 1000 && (1000..2000).contains(&slow));
}

/// Each team has so many projects, and each project so many runs, which are the smallest trees.
const TEAMS: u64 = 256;
const FAN: u64 = 32;
const FILES: u64 = 100_000_000_000;
const MOVED_IN_A_SECOND: u64 = 10_000;

/// The runs of each zone.
struct Volume(Vec<Vec<([Ino; 3], Weight)>>);

impl Volume {
    /// Each team begins in a zone of its own. One run in sixteen is in use.
    fn new(dice: &mut Dice) -> Volume {
        let (mut zones, runs, mut missing) = (vec![vec![]; ZONES], TEAMS * FAN * FAN, FILES);
        for run in 0..runs {
            let size = if run + 1 == runs { missing } else { dice.within(0..2 * missing / (runs - run)) };
            let load = if dice.within(0..16) == 0 { dice.within(1..100) } else { 0 };
            let way = [run / FAN / FAN, runs + run / FAN, 2 * runs + run].map(Ino);
            zones[way[0].0 as usize].push((way, Weight { load, size }));
            missing -= size;
        }
        Volume(zones)
    }

    fn weight(&self, zone: usize) -> Weight {
        let [load, size] = [Measure::Load, Measure::Size].map(|measure| self.0[zone].iter().map(|(_, it)| it.by(measure)).sum());
        Weight { load, size }
    }

    fn sample(&self, zone: ZoneId, measure: Measure, dice: &mut Dice) -> Vec<Way> {
        let (runs, mut whole) = (&self.0[usize::from(zone.0)], 0);
        let ends = Vec::from_iter(runs.iter().map(|(_, weight)| {
            whole += weight.by(measure);
            whole
        }));
        let drawn = (0..SAMPLE).take_while(|_| whole > 0).map(|_| dice.within(0..whole));
        drawn.map(|at| runs[ends.partition_point(|end| *end <= at)].0.to_vec()).collect()
    }
}

#[test]
fn the_balancer_spreads_a_hundred_billion_counted_files_over_1024_zones_and_rests() {
    let (mut dice, mut balancer) = (Dice::default(), Balancer::default());
    let mut volume = Volume::new(&mut dice);
    let mut weights = Vec::from_iter((0..ZONES).map(|zone| volume.weight(zone)));
    let (mut second, mut last_move, mut moves, mut moved) = (0, 0, 0, 0);
    while second < last_move + 24 * 3600 {
        second += 10;
        let now = second * 1_000_000;
        let Some(heavy @ (_, zone)) = balancer.observe(&weights, second == last_move + 10, now) else { continue };
        let [requests, inodes] = [Measure::Load, Measure::Size].map(|measure| volume.sample(zone, measure, &mut dice));
        let plan = balancer.plan(&weights, heavy, &Samples { requests, inodes }, now);
        balancer.record(heavy, &plan, now);
        for PlannedMove { directory, from, to, .. } in plan {
            let [from, to] = [from, to].map(|zone| usize::from(zone.0));
            let tree = Vec::from_iter(volume.0[from].extract_if(.., |(way, _)| way.contains(&directory)));
            let files: u64 = tree.iter().map(|(_, weight)| weight.size).sum();
            volume.0[to].extend(tree);
            (weights[from], weights[to]) = (volume.weight(from), volume.weight(to));
            second += files / MOVED_IN_A_SECOND;
            (last_move, moves, moved) = (second, moves + 1, moved + files);
        }
        assert!(moved < 3 * FILES / 2, "it does not come to rest");
    }
    let excess = [Measure::Load, Measure::Size].map(|measure| {
        let all = weights.iter().map(|weight| weight.by(measure));
        all.clone().fold(0, u64::max) as f64 * ZONES as f64 / all.sum::<u64>() as f64
    });
    println!(
        "simulated: {moves} moves take {moved} files in {} days; the heaviest zones have {excess:.2?} times the mean load and size",
        last_move / 86_400
    );
    assert_eq!((weights.iter().map(|weight| weight.size).sum(), heavy_zones(&weights)), (FILES, vec![]));
}
