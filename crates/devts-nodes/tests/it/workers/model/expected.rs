//! What the manual says that a queue does, as a plain list of jobs.

use devts_nodes::queue::JobId;

pub(super) const CAPACITY: usize = 20;
pub(super) const CONCURRENCY: usize = 3;
pub(super) const PER_TENANT: usize = 2;
pub(super) const MAX_ATTEMPTS: u32 = 2;
/// The length of every delay. The model's time advances by one with each operation.
pub(super) const DELAY: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum State {
    #[default]
    Waiting,
    Running,
    Dead,
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Ending {
    Complete,
    Fail,
    GiveUp,
    Postpone,
    Interrupt,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Job {
    pub(super) number: u64,
    /// A bulk push returns no ids.
    pub(super) id: Option<JobId>,
    pub(super) key: Option<u64>,
    pub(super) tenant: Option<u64>,
    pub(super) due: u64,
    pub(super) state: State,
    pub(super) failures: u32,
    pub(super) children: u64,
    pub(super) waits_for_key: bool,
    pub(super) is_replaced: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Admission {
    Queued,
    Duplicate,
    Full,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) jobs: Vec<Job>,
    pub(super) now: u64,
    pub(super) completed: u64,
    pub(super) failures: u64,
    pub(super) children: u64,
}

impl Model {
    pub(super) fn in_state(&self, state: State) -> impl Iterator<Item = &Job> {
        self.jobs.iter().filter(move |job| job.state == state)
    }

    pub(super) fn unfinished(&self) -> usize {
        self.jobs.len() - self.in_state(State::Dead).count()
    }

    pub(super) fn push(&mut self, new: Job, replaces: bool) -> Admission {
        let has_key = |job: &Job| new.key.is_some() && job.key == new.key;
        let is_waiting = self.in_state(State::Waiting).any(has_key);
        let is_running = self.in_state(State::Running).any(has_key);
        if !replaces && (is_waiting || is_running && new.due == self.now) {
            return Admission::Duplicate;
        }
        if !is_waiting && self.unfinished() >= CAPACITY {
            return Admission::Full;
        }
        self.jobs.retain(|job| !(has_key(job) && job.state == State::Waiting));
        for job in self.jobs.iter_mut().filter(|job| has_key(job) && job.state == State::Running) {
            job.waits_for_key = true;
            job.is_replaced |= replaces;
        }
        self.jobs.push(Job { waits_for_key: is_running, ..new });
        Admission::Queued
    }

    /// Ends a run that has pushed the first `children` of its job's children.
    pub(super) fn end(&mut self, number: u64, ending: Ending, children: u64) {
        let index = self.jobs.iter().position(|job| job.number == number).unwrap();
        let job = &mut self.jobs[index];
        self.children += children.saturating_sub(job.children);
        job.children = job.children.max(children);
        job.state = State::Waiting;
        match ending {
            Ending::Complete => self.completed += 1,
            Ending::Postpone => {
                job.due = self.now + DELAY;
                job.children = 0;
            }
            Ending::Interrupt => {}
            Ending::Fail | Ending::GiveUp => {
                self.failures += 1;
                job.failures += 1;
                job.due = self.now;
                if ending == Ending::GiveUp || job.failures == MAX_ATTEMPTS {
                    job.state = State::Dead;
                }
            }
        }
        if ending == Ending::Complete || job.is_replaced {
            self.jobs.remove(index);
        }
    }

    /// Retries the jobs in this state, or only the one with `id`. Returns their number.
    pub(super) fn retry(&mut self, state: State, id: Option<JobId>) -> u64 {
        let mut count = 0;
        for job in self.jobs.iter_mut().filter(|job| job.state == state && (id.is_none() || job.id == id)) {
            if state == State::Dead {
                job.failures = 0;
                job.due = self.now;
            }
            job.due = job.due.min(self.now);
            job.state = State::Waiting;
            count += 1;
        }
        count
    }

    pub(super) fn delete(&mut self, state: State, id: Option<JobId>) -> u64 {
        self.jobs.extract_if(.., |job| job.state == state && (id.is_none() || job.id == id)).count() as u64
    }

    pub(super) fn start_due_jobs(&mut self) {
        while let Some(index) = (0..self.jobs.len())
            .filter(|index| self.may_start(&self.jobs[*index]))
            .min_by_key(|index| self.jobs[*index].due)
        {
            self.jobs[index].state = State::Running;
        }
    }

    fn may_start(&self, job: &Job) -> bool {
        let running = || self.in_state(State::Running);
        job.state == State::Waiting
            && job.due <= self.now
            && running().count() < CONCURRENCY
            && running().filter(|other| job.tenant.is_some() && other.tenant == job.tenant).count()
                < PER_TENANT
            && !(job.waits_for_key && running().any(|other| other.key == job.key))
    }
}
