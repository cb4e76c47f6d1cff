//! How much of a queue's capacity a bulk push leaves to other pushes.
//!
//! The rule depends only on what the queue holds, so an import in pages gets no more than a single call.

use crate::queue::capacity::{Activity, Capacity, Usage};
use crate::queue::header::Lane;
use crate::queue::machine::command::BatchJob;
use crate::queue::machine::job::weight;

/// Returns the lane of a batch whose jobs all have the same one.
pub(super) fn common_lane(jobs: &[BatchJob]) -> Option<Lane> {
    let mut lanes = jobs.iter().map(|BatchJob { job, .. }| Lane::of_payload(&job.payload));
    lanes.next().filter(|first| lanes.all(|lane| lane == *first))
}

/// Returns how far a bulk push may fill a queue, starting with the job `next`.
pub(super) fn bulk_capacity(
    capacity: Capacity,
    usage: Usage,
    is_draining: bool,
    next: &BatchJob,
) -> Capacity {
    let job = &next.job;
    let common = match usage.activity {
        _ if is_draining => capacity.for_bulk(),
        Activity::Retrying => capacity.for_bulk(),
        // A queue without tenants is being filled before its first workers start.
        Activity::Unused if job.delay == 0 && Lane::of_payload(&job.payload) == Lane::NONE => capacity,
        // Waiting frees nothing until the jobs are due, or the workers are back.
        Activity::Unused | Activity::Idle => capacity.without_one_part_in(10),
    };
    let Some(waiting) = usage.waiting_in_lane else { return common };
    // Beyond that, a lane can grow until it holds as much as it leaves free. A small tenant then passes a
    // large one, and leaves space for the next tenant. The last twentieth is only for single pushes.
    let ceiling = capacity.without_one_part_in(20);
    let limit = |ceiling: u64, used: u64, in_lane: u64| match ceiling.saturating_sub(used + in_lane) {
        0 => 0,
        surplus => used + surplus.div_ceil(2),
    };
    common.at_least(Capacity {
        jobs: limit(ceiling.jobs, usage.unfinished.jobs, waiting),
        bytes: limit(ceiling.bytes, usage.unfinished.bytes, waiting * weight(&job.payload, &job.key)),
    })
}
