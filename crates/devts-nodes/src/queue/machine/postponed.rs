//! Statistics about a queue's postponed jobs: how many there are, and how fast they complete.
//!
//! A worker sees only its own attempts, but its replica applies the outcomes of all workers. The statistics
//! are not stored, so they start empty after a snapshot and differ between replicas. No change of the state
//! may depend on them, and a reply may use them only as a hint. Times are those of the queue, in
//! milliseconds.

use crate::queue::header::Lane;
use crate::queue::report::JobId;
use std::collections::BTreeMap;

/// Fewer jobs than this take few runs even if only one of them completes at a time.
const MIN_BACKLOG: u64 = 16;
/// An observation is extrapolated to at most this multiple of its duration.
const EXTRAPOLATION: u64 = 8;
/// A silence of this many of the longest pauses is an outage, and says nothing about a rate limit.
const OUTAGE_PAUSES: u64 = 4;
/// The rate is averaged over at most this many of the longest pauses, so that it follows a changed limit.
const AVERAGED_PAUSES: u64 = 64;

/// The jobs whose latest attempt was postponed. The capacity of the queue bounds their number.
#[derive(Debug, Default)]
pub(super) struct Postponed {
    jobs: BTreeMap<JobId, Streak>,
    lanes: BTreeMap<Lane, LaneBacklog>,
    /// The number of jobs by the [`magnitude`] of their delay.
    by_magnitude: BTreeMap<u32, u64>,
    flow: Option<Flow>,
}

/// The statistics are not part of the replicated state.
impl PartialEq for Postponed {
    fn eq(&self, _: &Postponed) -> bool {
        true
    }
}

impl Eq for Postponed {}

/// The consecutive postponements of one job.
#[derive(Debug)]
struct Streak {
    lane: Lane,
    since: u64,
    delay: u64,
}

#[derive(Debug)]
struct LaneBacklog {
    jobs: u64,
    since: u64,
    completed: u64,
}

/// A period in which postponed jobs complete regularly, as they do behind a rate limit.
#[derive(Debug)]
struct Flow {
    first: u64,
    last: u64,
    longest_pause: u64,
    /// The number of recent completions, and the time that they took.
    completed: u64,
    elapsed: u64,
}

/// What a job can expect that waits for a rate limit together with many others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BacklogEstimate {
    /// The average time between two completions.
    pub(crate) interval: u64,
    /// How long the postponed jobs of its lane will take to complete.
    pub(crate) drain_time: u64,
    /// How far ahead these estimates can be trusted.
    pub(crate) horizon: u64,
}

fn magnitude(delay: u64) -> u32 {
    delay.max(1).ilog2()
}

impl Postponed {
    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    pub(super) fn record(&mut self, id: JobId, lane: Lane, delay: u64, now: u64) {
        let since = self.jobs.get(&id).map_or(now, |streak| streak.since);
        self.lanes.entry(lane).or_insert(LaneBacklog { jobs: 0, since: now, completed: 0 }).jobs += 1;
        *self.by_magnitude.entry(magnitude(delay)).or_default() += 1;
        if let Some(previous) = self.jobs.insert(id, Streak { lane, since, delay }) {
            self.subtract(&previous);
        }
    }

    /// Counts the completion of a job, if it was postponed before.
    pub(super) fn count_completion(&mut self, id: JobId, now: u64) {
        let Some(streak) = self.jobs.get(&id) else { return };
        self.lanes.entry(streak.lane).and_modify(|lane| lane.completed += 1);
        match &mut self.flow {
            Some(flow) if !flow.has_ended(now) => flow.extend(now),
            // The limit may be slower than the handler's delays suggest, so the next flow tolerates more.
            Some(flow) => *flow = Flow::new(now, flow.longest_pause.saturating_mul(OUTAGE_PAUSES)),
            None => self.flow = Some(Flow::new(now, streak.delay)),
        }
    }

    pub(super) fn forget(&mut self, id: JobId) {
        let Some(streak) = self.jobs.remove(&id) else { return };
        self.subtract(&streak);
        if self.jobs.len() < MIN_BACKLOG as usize {
            self.flow = None;
        }
    }

    fn subtract(&mut self, streak: &Streak) {
        self.by_magnitude.entry(magnitude(streak.delay)).and_modify(|jobs| *jobs -= 1);
        let lane = self.lanes.get_mut(&streak.lane).expect("every streak is counted in its lane");
        lane.jobs -= 1;
        if lane.jobs == 0 {
            self.lanes.remove(&streak.lane);
        }
    }

    /// Returns the time since the first of a job's consecutive postponements.
    pub(super) fn waited(&self, id: JobId, now: u64) -> u64 {
        self.jobs.get(&id).map_or(0, |streak| now.saturating_sub(streak.since))
    }

    /// Returns the backlog of a job that is postponed again by `delay`, if the job is part of one.
    pub(super) fn backlog(&self, id: JobId, delay: u64, now: u64) -> Option<BacklogEstimate> {
        let lane = self.lanes.get(&self.jobs.get(&id)?.lane)?;
        let flow = self.flow.as_ref().filter(|flow| !flow.has_ended(now))?;
        // The next completion is a delay away. Without it, a burst would seem to take no time.
        let pause = delay.min(flow.longest_pause);
        let elapsed = flow.elapsed + pause;
        let horizon = (flow.last - flow.first + pause).saturating_mul(EXTRAPOLATION);
        // Jobs that are postponed far beyond the horizon wait for something else.
        let competing: u64 = self.by_magnitude.range(..=magnitude(horizon)).map(|(_, jobs)| jobs).sum();
        // The lanes may or may not share a limit. Each is expected to get an equal part of the rate, or
        // its own rate if that is higher, so that a small tenant does not wait for a large one.
        let ahead = competing.min(lane.jobs * self.lanes.len() as u64);
        let at_equal_rate = ahead.saturating_mul(elapsed) / flow.completed;
        let at_own_rate =
            lane.jobs.saturating_mul(now.saturating_sub(lane.since)).checked_div(lane.completed);
        (ahead >= MIN_BACKLOG).then_some(BacklogEstimate {
            interval: elapsed / flow.completed,
            drain_time: at_equal_rate.min(at_own_rate.unwrap_or(u64::MAX)),
            horizon: horizon.min(self.waited(id, now).saturating_mul(EXTRAPOLATION)),
        })
    }
}

impl Flow {
    fn new(now: u64, longest_pause: u64) -> Flow {
        Flow { first: now, last: now, longest_pause, completed: 1, elapsed: 0 }
    }

    fn has_ended(&self, now: u64) -> bool {
        now.saturating_sub(self.last) > self.longest_pause.saturating_mul(OUTAGE_PAUSES)
    }

    fn extend(&mut self, now: u64) {
        let pause = now.saturating_sub(self.last);
        self.last += pause;
        self.longest_pause = self.longest_pause.max(pause);
        self.completed += 1;
        self.elapsed += pause;
        if self.elapsed / AVERAGED_PAUSES > self.longest_pause {
            self.completed = self.completed.div_ceil(2);
            self.elapsed /= 2;
        }
    }
}
