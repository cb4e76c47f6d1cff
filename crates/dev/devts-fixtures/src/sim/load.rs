//! Callers that arrive at their own pace, whether or not those before them have been served.

use devts::sim::World;
use futures_util::{StreamExt, stream};
use std::ops::Range;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Served,
    Busy,
    /// The call may have taken effect.
    Unknown,
    OtherError,
}

#[derive(Debug)]
pub struct Call {
    /// Counted from the start of the load.
    pub during: Range<Duration>,
    pub outcome: Outcome,
}

pub struct Calls(pub Vec<Call>);

/// Starts calls in phases, each of which is a rate per second and a number of seconds. `call` gets a number.
pub async fn offer(world: &World, phases: &[(u32, u32)], call: impl AsyncFn(usize) -> Outcome) -> Calls {
    let start = world.now();
    let gaps = phases.iter().flat_map(|(rate, seconds)| {
        std::iter::repeat_n(Duration::from_secs(1) / *rate, (rate * seconds) as usize)
    });
    let times = gaps.scan(start, |next, gap| Some(std::mem::replace(next, *next + gap)));
    let arrivals = stream::iter(times).then(|time| world.sleep(time.saturating_sub(world.now())));
    let timed = async |number| {
        let started = world.now() - start;
        let outcome = call(number).await;
        Call { during: started..world.now() - start, outcome }
    };
    Calls(arrivals.enumerate().map(|(number, ())| timed(number)).buffer_unordered(usize::MAX).collect().await)
}

impl Calls {
    pub fn count(&self, outcome: Outcome) -> usize {
        self.0.iter().filter(|call| call.outcome == outcome).count()
    }

    /// Counts the calls that have succeeded within these seconds.
    pub fn served_in(&self, seconds: Range<u64>) -> usize {
        let is_counted =
            |call: &&Call| call.outcome == Outcome::Served && seconds.contains(&call.during.end.as_secs());
        self.0.iter().filter(is_counted).count()
    }

    /// Returns the longest time of the calls that have started from this second on. All must have succeeded.
    #[track_caller]
    pub fn slowest_from(&self, second: u64) -> Duration {
        let calls = Vec::from_iter(self.0.iter().filter(|call| call.during.start.as_secs() >= second));
        let failed = Vec::from_iter(calls.iter().filter(|call| call.outcome != Outcome::Served));
        assert!(
            failed.is_empty(),
            "{} of {} calls have failed, first {:?}",
            failed.len(),
            calls.len(),
            failed[0]
        );
        calls.iter().map(|call| call.during.end - call.during.start).max().unwrap()
    }
}
