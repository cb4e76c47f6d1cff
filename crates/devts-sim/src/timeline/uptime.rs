//! Computes when each machine was up, from its trace lines and its faults.

use super::facts::Lane;
use super::spans::{Faults, Transition};

/// The uptime of one machine.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Uptime {
    /// The start and end time of each incarnation.
    pub(super) alive: Vec<(u64, u64)>,
    pub(super) transitions: Vec<(u64, Transition)>,
}

/// Computes the uptime of the machine with index `number`.
pub(super) fn of(number: usize, lane: &Lane, faults: &Faults, until: u64) -> Uptime {
    let transitions = transitions(number, lane, faults);
    let mut uptime = Uptime::default();
    // The first incarnation starts at the machine's first trace line, even if that line records a stop.
    let mut since = lane.first.or(transitions.first().map(|transition| transition.0));
    for (at, transition) in transitions {
        let before = since;
        match transition {
            Transition::Started if since.is_none() => since = Some(at),
            Transition::Started => {}
            _ => {
                if let Some(from) = since.take() {
                    uptime.alive.push((from.min(at), at));
                }
            }
        }
        if before.is_some() != since.is_some() {
            uptime.transitions.push((at, transition));
        }
    }
    uptime.alive.extend(since.map(|from| (from, until.max(from))));
    uptime
}

fn transitions(number: usize, lane: &Lane, faults: &Faults) -> Vec<(u64, Transition)> {
    let here = faults.moments.iter().filter(|moment| moment.lanes.contains(&number));
    let from_faults = here.filter_map(|moment| Some((moment.at, moment.transition?)));
    let from_trace = lane.transitions.iter().copied();
    let mut transitions: Vec<_> = from_faults.chain(from_trace).collect();
    // At equal times, order a kill before the stop that it causes, and a start after both.
    transitions.sort_by_key(|&(at, transition)| {
        (at, transition == Transition::Started, transition == Transition::Stopped)
    });
    transitions
}

#[cfg(test)]
mod tests {
    use super::super::spans::Moment;
    use super::*;

    fn of_lane(first: Option<u64>, transitions: &[(u64, Transition)], done: &[(u64, Transition)]) -> Uptime {
        let lane = Lane { first, transitions: transitions.to_vec(), ..Lane::default() };
        let moment = |&(at, transition): &(u64, Transition)| Moment {
            at,
            transition: Some(transition),
            lanes: vec![3],
            text: String::new(),
        };
        let faults = Faults { moments: done.iter().map(moment).collect(), ..Faults::default() };
        assert_eq!(of(4, &Lane::default(), &faults, 100), Uptime::default(), "other machines are unaffected");
        of(3, &lane, &faults, 100)
    }

    #[test]
    fn machine_is_up_from_its_first_trace_line() {
        assert_eq!(of_lane(None, &[], &[]), Uptime::default());
        let uptime = of_lane(Some(2), &[(5, Transition::Started)], &[]);
        assert_eq!(uptime, Uptime { alive: vec![(2, 100)], transitions: vec![] });
    }

    #[test]
    fn kill_and_the_resulting_stop_are_shown_once() {
        let uptime = of_lane(
            Some(0),
            &[(1, Transition::Started), (10, Transition::Stopped), (21, Transition::Started)],
            &[(10, Transition::Killed), (20, Transition::Started)],
        );
        assert_eq!(uptime.alive, [(0, 10), (20, 100)]);
        assert_eq!(uptime.transitions, [(10, Transition::Killed), (20, Transition::Started)]);
    }

    #[test]
    fn node_that_exits_on_its_own_is_shown_as_stopped() {
        let uptime = of_lane(
            Some(0),
            &[(10, Transition::Stopped), (30, Transition::Started)],
            &[(20, Transition::PowerOff)],
        );
        assert_eq!(uptime.alive, [(0, 10), (30, 100)]);
        assert_eq!(uptime.transitions, [(10, Transition::Stopped), (30, Transition::Started)]);
    }
}
