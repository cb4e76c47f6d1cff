//! Rounds: the runs of a job between two postponements, which together push each child once.
//!
//! The mark of a child includes the number of its round, so a retry skips the child and the next round pushes
//! it again. The stored state has no field for that number, and all replicas must compute the same state from
//! the same commands, also during a rolling upgrade. Instead, a worker adds three marks to the children of a
//! job before it reports a postponement, and this module reads the round from them. No change of the state
//! depends on the result.

use super::Queues;
use super::job::Job;
use crate::queue::report::JobId;
use crate::queue::sip;

/// The number of marks that end a round: one of each kind of [`Marker`].
const MARKERS: usize = 3;

/// The round to which a run belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Round {
    /// The number of earlier rounds that have pushed children.
    pub(crate) number: u64,
    /// When the run was due.
    due: u64,
}

/// What a worker has to record to end a round.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoundEnd {
    pub(crate) marks: [u64; MARKERS],
    /// The number of marks that the job has afterwards.
    pub(crate) children: usize,
}

/// The marks that end a round. Jobs store them, so no release may change their values.
#[derive(Clone, Copy)]
enum Marker {
    /// The round with this number has ended.
    RoundNumber(u64),
    /// The run that was due at this time has ended a round.
    DueTime(u64),
    /// A round has ended with this number of marks.
    MarkCount(usize),
}

impl Marker {
    fn mark(self) -> u64 {
        match self {
            Marker::RoundNumber(number) => sip::words(&[0, number]),
            Marker::DueTime(due) => sip::words(&[1, due]),
            Marker::MarkCount(children) => sip::words(&[2, children as u64]),
        }
    }

    fn is_in(self, job: &Job) -> bool {
        job.children.is_some() && job.child(self.mark()).is_some()
    }
}

impl Round {
    /// Returns the round of a job that is claimed for the time `due`.
    pub(super) fn of(job: &Job, due: u64) -> Round {
        // The rounds end in order, so a binary search finds the first one that has not.
        let mut ended = 0;
        let mut upper_bound = job.count_children() as u64;
        while ended < upper_bound {
            let middle = ended.midpoint(upper_bound);
            if Marker::RoundNumber(middle).is_in(job) {
                ended = middle + 1;
            } else {
                upper_bound = middle;
            }
        }
        // A postponement changes the due time. If that is unchanged, the worker was lost between the markers
        // and its report, and this run repeats the interrupted one.
        let is_repetition = Marker::DueTime(due).is_in(job);
        let number = if is_repetition { ended.saturating_sub(1) } else { ended };
        Round { number, due }
    }
}

impl Queues {
    /// Returns how to end a round, or `None` if it has ended already, or has pushed nothing. A job that only
    /// polls therefore costs no further command, and does not grow.
    pub(crate) fn round_end(&self, queue: &str, id: JobId, round: Round) -> Option<RoundEnd> {
        let job = self.queues.get(queue)?.jobs.get(id)?;
        let has_pushed = job.children.is_some() && !Marker::MarkCount(job.count_children()).is_in(&job);
        let children = job.count_children() + MARKERS;
        let markers =
            [Marker::RoundNumber(round.number), Marker::DueTime(round.due), Marker::MarkCount(children)];
        let has_ended = Marker::RoundNumber(round.number).is_in(&job);
        (has_pushed && !has_ended).then(|| RoundEnd { marks: markers.map(Marker::mark), children })
    }
}

#[cfg(test)]
mod tests {
    use super::Marker;

    #[test]
    fn stored_markers_never_change() {
        assert_eq!(Marker::RoundNumber(7).mark(), 0x9e3f_a6b5_8a50_42f8);
        assert_eq!(Marker::DueTime(7).mark(), 0x957b_376e_fb4a_b749);
        assert_eq!(Marker::MarkCount(7).mark(), 0x2d82_a040_feab_3b08);
    }
}
