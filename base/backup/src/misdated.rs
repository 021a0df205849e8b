//! Finds the objects of a backup whose times a wrong clock has made (law 6).
//!
//! Where the log's time goes back, either the entries before were dated ahead, or those after are dated back. The wrong ones are set off on
//! their other side by a leap forwards that is at least as long. Without such a leap, the clock counts as corrected.

use farshore_types::is_far_ahead;

/// Says of each of these times, which are in the order of the log, whether it is right.
pub(crate) fn are_right(times: &[u64]) -> Vec<bool> {
    let (mut right, mut at) = (Vec::<usize>::new(), 0);
    while let Some(&time) = times.get(at) {
        let Some(top) = right.last().map(|last| times[*last]).filter(|top| is_far_ahead(*top, time)) else {
            right.push(at);
            at += 1;
            continue;
        };
        let is_leap = |from: usize, to: usize| times[to].saturating_sub(times[from]) >= top - time;
        let kept = right.iter().rposition(|earlier| !is_far_ahead(times[*earlier], time)).map_or(0, |last| last + 1);
        let has_leapt_ahead = kept > 0 && is_leap(right[kept - 1], right[kept]);
        let caught_up = (at..times.len()).find(|later| !is_far_ahead(top, times[*later]));
        // A clock that has leapt ahead twice ends far before the times of both leaps.
        let is_withdrawn = has_leapt_ahead && times.last().is_some_and(|last| is_far_ahead(top, *last));
        let leaps_back = caught_up.filter(|later| !is_withdrawn && is_leap(later - 1, *later));
        if has_leapt_ahead || leaps_back.is_none() {
            right.truncate(kept);
        }
        at = leaps_back.unwrap_or(at);
    }
    let mut all = vec![false; times.len()];
    right.into_iter().for_each(|at| all[at] = true);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong(minutes: &[u64]) -> Vec<u64> {
        let times: Vec<u64> = minutes.iter().map(|minute| minute * 60_000_000).collect();
        minutes.iter().zip(are_right(&times)).filter(|(_, is_right)| !is_right).map(|(minute, _)| *minute).collect()
    }

    #[test]
    fn law_6_the_side_of_a_step_back_that_a_leap_sets_off_is_wrong() {
        assert_eq!(wrong(&[500, 501, 900, 901]), [0; 0], "the volume was idle");
        assert_eq!(wrong(&[500, 501, 902, 903, 504, 505]), [902, 903]);
        assert_eq!(wrong(&[500, 501, 102, 103, 504, 505]), [102, 103]);
        assert_eq!(wrong(&[500, 901, 502, 503, 904, 505]), [901, 904], "it has jumped twice");
        assert_eq!(wrong(&[900, 901, 502, 503]), [900, 901], "the clock was wrong from the beginning");
        assert_eq!(wrong(&[100, 500, 451, 452, 900]), [500, 451, 452], "either side may be wrong");
    }
}
