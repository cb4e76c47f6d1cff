//! Detects a receiver that makes progress, but much more slowly than the other receivers.
//!
//! Backpressure throttles the emitter to the speed of the slowest receiver, so all receivers appear equally
//! slow. To tell them apart, the emitter runs a *trial*: it temporarily exceeds the send window and measures
//! how quickly each receiver returns credit. This is done only in a full mesh.

use super::EventDelivery;
use super::acks::ACK_BYTES;
use super::ignorers::is_awaited_recipient;
use super::topology::topology;
use super::window::{self, SendWindow};
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::id::LinkId;
use crate::sorted::SortedMap;
use crate::time::Instant;
use core::time::Duration;

/// The slowest receiver is excluded if at least half of the other receivers are faster by more than this
/// factor.
const EXCLUSION_SPEED_FACTOR: u128 = 2;
/// Maximum number of times that the interval between trials is doubled. The interval doubles after each trial
/// that excludes no receiver.
const MAX_TRIAL_BACKOFF_DOUBLINGS: u32 = 6;
/// A receiver counts as paused if more than this many bytes are emitted between two of its credit frames. An
/// active receiver returns credit at least twice as often.
const PAUSE_BYTES: u64 = 2 * ACK_BYTES as u64;

/// Measurements for a period in which the send window stays more than half full.
///
/// The slowest receiver has a backlog throughout this period, so the acknowledgement rate equals that
/// receiver's throughput.
#[derive(Debug)]
pub(crate) struct Throttling {
    since: Instant,
    /// Cumulative acknowledged and emitted bytes at the start of the period.
    acked: u64,
    emitted: u64,
    /// The number of trials so far that excluded no receiver.
    trials: u32,
    trial: Option<Trial>,
    receivers: SortedMap<LinkId, Receiver>,
}

#[derive(Debug)]
struct Trial {
    since: Instant,
    /// Cumulative emitted bytes at the start of the trial.
    emitted: u64,
    /// How many bytes the emitter may exceed the send window by. Includes any overshoot of the last batch.
    extra_bytes: u64,
    /// The sample size: how many bytes a receiver must consume for its speed to be known.
    sample_bytes: u64,
}

/// The consumption of one receiver, as inferred from its credit frames.
#[derive(Debug)]
struct Receiver {
    /// The last credit limit that the receiver granted. During a trial, this stays at the limit of the
    /// trial's first credit frame, which still reflects the consumption of older events.
    limit: u64,
    /// When that credit frame arrived, and the cumulative emitted bytes at that time.
    at: Instant,
    emitted: u64,
    /// The total time for which the receiver was paused before that credit frame.
    paused: Duration,
    /// How long the receiver took to consume the trial's sample, once it has done so.
    sample_time: Option<Duration>,
}

impl Throttling {
    fn new(since: Instant, window: &SendWindow, trials: u32) -> Throttling {
        let acked = window.acked();
        let emitted = window.emitted();
        Throttling { since, acked, emitted, trials, trial: None, receivers: SortedMap::new() }
    }

    /// Returns how many bytes the emitter may currently exceed the send window by.
    pub(crate) fn extra_bytes(&self) -> u64 {
        self.trial.as_ref().map_or(0, |trial| trial.extra_bytes)
    }

    /// Records a credit frame, which shows how many bytes the receiver has consumed.
    fn on_credit(&mut self, now: Instant, link: &Link, emitted: u64) {
        let limit = link.flow.limit;
        let trial = self.trial.as_ref();
        let new = Receiver {
            limit: 0,
            at: self.since,
            emitted: self.emitted,
            paused: Duration::ZERO,
            sample_time: None,
        };
        let receiver = self.receivers.entry(link.id).or_insert(new);
        // The first credit frame of the trial is the baseline, and later ones are measured against it. The
        // range excludes `now`, so that frames from the same read count as one and `sample_time` is never
        // zero.
        if let Some(trial) = trial.filter(|trial| (trial.since..now).contains(&receiver.at)) {
            let done = limit - receiver.limit >= trial.sample_bytes;
            receiver.sample_time = receiver.sample_time.or(done.then(|| now.since(receiver.at)));
        } else if limit > receiver.limit {
            // Ignore the burst that the trial itself emits, which would otherwise look like a pause of the
            // receiver.
            let emitted_before = trial.map_or(emitted, |trial| trial.emitted);
            if emitted_before.saturating_sub(receiver.emitted) > PAUSE_BYTES {
                receiver.paused += now.since(receiver.at);
            }
            receiver.limit = limit;
            receiver.at = now;
            receiver.emitted = emitted;
        }
    }

    /// Returns whether a receiver is more than [`EXCLUSION_SPEED_FACTOR`] times as fast as the slowest
    /// receiver, or `None` if it has not consumed the sample yet.
    ///
    /// A bursty receiver could consume the whole sample between two pauses, so its speed is scaled by the
    /// fraction of time in which it was not paused.
    fn is_much_faster(&self, now: Instant, acked: u64, receiver: &Receiver) -> Option<bool> {
        let sample_bytes = self.trial.as_ref()?.sample_bytes;
        let sample_time = receiver.sample_time?;
        let active = now.since(self.since).saturating_sub(receiver.paused).as_nanos();
        let slowest = u128::from(acked - self.acked);
        // The comparison is rearranged to avoid division:
        // sample_bytes / sample_time * (active / elapsed) > EXCLUSION_SPEED_FACTOR * slowest / elapsed
        Some(u128::from(sample_bytes) * active > EXCLUSION_SPEED_FACTOR * slowest * sample_time.as_nanos())
    }
}

impl EventDelivery {
    /// Starts a trial if the emitter has been throttled for long enough.
    pub(crate) fn start_trial_if_due(&mut self, env: &mut Env) {
        let now = env.now;
        let unacked = self.window.unacked();
        let emitted = self.window.emitted();
        // `least` is a lower bound of the window. Once `unacked` exceeds it, `bound` holds the exact size.
        let least = window::share(env, env.members.count());
        let busy = topology(env).has_direct_acks() && unacked > least / 2;
        let window = || if unacked > least { self.window.bound } else { self.window_bytes(env) };
        let Some(window) = busy.then(window).filter(|window| unacked > window / 2) else {
            // The backlog has drained, so the acknowledgement rate no longer measures the slowest receiver.
            self.window.throttling = None;
            return;
        };
        // Measuring starts when the window is full and stops when it is half empty. This hysteresis keeps the
        // measurements across the short moments in which the emitter is unblocked.
        let blocked = unacked > window;
        if blocked && self.window.throttling.is_none() {
            self.window.throttling = Some(Throttling::new(now, &self.window, 0));
        }
        let Some(throttling) = &mut self.window.throttling else { return };
        // Back off exponentially while trials find that all receivers are similarly slow.
        let pause = env.config.slow_after * (1 << throttling.trials.min(MAX_TRIAL_BACKOFF_DOUBLINGS));
        if blocked && throttling.trial.is_none() && now.since(throttling.since) >= pause {
            // Allow `unacked + window / 2` bytes in flight, so that fast receivers get twice the sample size.
            let extra_bytes = unacked - window / 2;
            let sample_bytes = window / 4;
            throttling.trial = Some(Trial { since: now, emitted, extra_bytes, sample_bytes });
        }
    }

    /// Handles a credit frame, and ends the trial if its result is known.
    ///
    /// The slowest receiver is excluded as soon as half of the other receivers have proved much faster.
    /// Otherwise the trial ends when all receivers have consumed the sample, a quarter of the send window.
    pub(crate) fn evaluate_trial(&mut self, env: &mut Env, id: LinkId) {
        let now = env.now;
        let emitted = self.window.emitted();
        let acked = self.window.acked();
        let (Some(throttling), Some(link)) = (&mut self.window.throttling, env.links.get(&id)) else {
            return;
        };
        throttling.on_credit(now, link, emitted);
        let Some(throttling) =
            self.window.throttling.as_ref().filter(|throttling| throttling.trial.is_some())
        else {
            return;
        };
        let window = self.window_bytes(env);
        let mut receivers = 0;
        let mut done = 0;
        let mut fast = 0;
        for peer in env.peers.values().filter(|peer| is_awaited_recipient(env, peer)) {
            receivers += 1;
            let receiver = peer.link.and_then(|link| throttling.receivers.get(&link));
            if let Some(is_fast) =
                receiver.and_then(|receiver| throttling.is_much_faster(now, acked, receiver))
            {
                done += 1;
                // A receiver that is itself about to be excluded does not count as a fast one.
                fast += usize::from(is_fast && !self.is_beyond_window(env, peer, window));
            }
        }
        // The slowest receiver is not counted among the receivers. `fast > 0` prevents the exclusion of a
        // sole receiver.
        let excludes = fast > 0 && 2 * fast >= receivers - 1;
        if !excludes && done < receivers {
            return;
        }
        let trials = throttling.trials + 1;
        self.window.throttling =
            if excludes { None } else { Some(Throttling::new(now, &self.window, trials)) };
        if excludes {
            // The fast receivers have kept up during the trial, so those beyond the window are the slow ones.
            self.exclude_beyond_window(env);
        }
        self.update_window(env);
    }
}
