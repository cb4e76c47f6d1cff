//! The load: users who read sessions, check rate limits, log in and change their own session. A response with
//! stale data counts as a failure.

use super::balancer::{Backend, Balancer};
use crate::Result;
use crate::web::rounds::pick;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const USERS: u64 = 16;
/// The time between a response and the user's next request.
const PAUSE: Duration = Duration::from_millis(10);
/// The number of failures per phase whose reason is printed.
const PRINTED_FAILURES: u64 = 10;

/// The outcomes of the requests that have completed during one phase.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) requests: u64,
    pub(super) failed: u64,
    /// Includes the reads that check a rate limit.
    pub(super) longest_read: Duration,
    pub(super) longest_write: Duration,
}

impl Tally {
    fn record(&mut self, step: Step, took: Duration, outcome: Result) {
        self.requests += 1;
        let longest = match step {
            Step::Read(_) => &mut self.longest_read,
            Step::LogIn | Step::Change => &mut self.longest_write,
        };
        *longest = took.max(*longest);
        if let Err(error) = outcome {
            self.failed += 1;
            if self.failed <= PRINTED_FAILURES {
                eprintln!("a request has failed after {took:.1?}: {error}");
            }
        }
    }
}

#[derive(Debug)]
struct Shared {
    /// The sessions that existed before the load.
    cookies: Vec<String>,
    tally: Mutex<Tally>,
    is_stopped: AtomicBool,
}

impl Shared {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("users do not panic")
    }
}

/// The running load, with one thread per user.
#[derive(Debug)]
pub(super) struct Users {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Users {
    pub(super) fn start(ports: impl Iterator<Item = u16>, cookies: Vec<String>) -> Result<Users> {
        let backends = ports.map(Backend::watch).collect::<Result<Vec<_>>>()?;
        let shared =
            Arc::new(Shared { cookies, tally: Mutex::default(), is_stopped: AtomicBool::new(false) });
        let threads = (0..USERS).map(|index| {
            let user = User { shared: shared.clone(), balancer: Balancer::new(&backends), session: None };
            std::thread::spawn(move || user.run(index))
        });
        let threads = threads.collect();
        Ok(Users { shared, threads })
    }

    /// Returns the outcomes since the last call.
    pub(super) fn take_tally(&self) -> Tally {
        std::mem::take(&mut self.shared.tally())
    }

    /// Waits for the requests in flight, and returns the remaining outcomes.
    pub(super) fn stop(self) -> Tally {
        let shared = self.shared.clone();
        drop(self);
        std::mem::take(&mut shared.tally())
    }
}

/// After an error, the load must stop before the instances are killed. It would otherwise report failures
/// that hide the cause.
impl Drop for Users {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().expect("users do not panic"));
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Requests this path with one of the existing sessions.
    Read(&'static str),
    LogIn,
    Change,
}

struct User {
    shared: Arc<Shared>,
    balancer: Balancer,
    /// The cookie of the user's own session, and the number of its confirmed changes.
    session: Option<(String, u64)>,
}

impl User {
    fn run(mut self, index: u64) {
        let mut number = index;
        while !self.shared.is_stopped.load(Relaxed) {
            let step = match number / USERS % 10 {
                0 => Step::LogIn,
                1 | 2 => Step::Change,
                3 => Step::Read("/limited"),
                _ => Step::Read("/read"),
            };
            let start = Instant::now();
            let outcome = self.request(step, number);
            let took = start.elapsed();
            self.shared.tally().record(step, took, outcome);
            number += USERS;
            std::thread::sleep(PAUSE);
        }
    }

    fn request(&mut self, step: Step, number: u64) -> Result {
        if let Step::Read(path) = step {
            let cookies = &self.shared.cookies;
            let cookie = &cookies[pick(number, cookies.len() as u64) as usize];
            return self.balancer.get(path, Some(cookie)).map(drop);
        }
        // After a failed write, the state of the session is unknown, so the user logs in again.
        self.session = Some(match (step, self.session.take()) {
            (Step::Change, Some((cookie, changes))) => {
                let counted: u64 = self.balancer.get("/change", Some(&cookie))?.body.parse()?;
                if counted != changes + 1 {
                    return Err(
                        format!("change {} of a session was counted as {counted}", changes + 1).into()
                    );
                }
                (cookie, counted)
            }
            _ => (
                self.balancer.get("/login", None)?.cookie().ok_or("a login has set no cookie")?.to_owned(),
                0,
            ),
        });
        Ok(())
    }
}
