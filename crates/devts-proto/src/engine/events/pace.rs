//! A slow receiver among faster ones. While it holds the send window, the others get no more than it takes, so they look as slow as it is. In
//! a trial the emitter runs ahead of it, as far as the history holds the events, and measures how fast the others are.

use super::EventDelivery;
use super::acks::ACK_BYTES;
use super::topology::topology;
use super::window::{self, SendWindow, is_awaited};
use crate::engine::env::Env;
use crate::engine::env::link::Link;
use crate::id::LinkId;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// The slowest receiver is excluded if at least half of the others take events more than this many times as fast.
const MUCH_FASTER: u128 = 2;
/// After a trial that excluded nobody, the next one comes after twice the time. The time doubles at most so often.
const DOUBLINGS: u32 = 6;
/// If the emitter emits more than this between two credits of a receiver, the receiver has paused. Others return credit at least twice as often.
const PAUSE_BYTES: u64 = 2 * ACK_BYTES as u64;

/// A time in which the send window was always at least half full, so the slowest receiver always had events to take.
#[derive(Debug)]
pub(crate) struct Hold {
    since: Instant,
    /// The totals of acknowledged and of emitted bytes at that time.
    acked: u64,
    emitted: u64,
    /// The number of trials that excluded nobody.
    trials: u32,
    trial: Option<Trial>,
    receivers: BTreeMap<LinkId, Receiver>,
}

#[derive(Debug)]
struct Trial {
    since: Instant,
    /// The total of emitted bytes at that time.
    emitted: u64,
    /// How many bytes the emitter may run ahead of the send window. A batch in flight may have filled more than the window already.
    ahead: u64,
    /// How many bytes a receiver must consume.
    part: u64,
}

/// What a receiver has consumed.
#[derive(Debug)]
struct Receiver {
    /// The limit of its last credit, or of the first one in the trial, which is for events from before the trial.
    limit: u64,
    /// When that arrived, and how many bytes had been emitted then.
    at: Instant,
    emitted: u64,
    /// The total time of its pauses until then.
    paused: Duration,
    /// How long it took to consume its part in the trial.
    took: Option<Duration>,
}

impl Hold {
    fn new(since: Instant, window: &SendWindow, trials: u32) -> Hold {
        let (acked, emitted) = (window.acked(), window.emitted());
        Hold { since, acked, emitted, trials, trial: None, receivers: BTreeMap::new() }
    }

    /// How many bytes the emitter may run ahead of the send window now.
    pub(crate) fn ahead(&self) -> u64 {
        self.trial.as_ref().map_or(0, |trial| trial.ahead)
    }

    /// The peer has consumed events, so it accepts more.
    fn credited(&mut self, now: Instant, link: &Link, emitted: u64) {
        let (limit, trial) = (link.flow.limit, self.trial.as_ref());
        let new =
            Receiver { limit: 0, at: self.since, emitted: self.emitted, paused: Duration::ZERO, took: None };
        let receiver = self.receivers.entry(link.id).or_insert(new);
        // Credits that arrive together count as one.
        if let Some(trial) = trial.filter(|trial| (trial.since..now).contains(&receiver.at)) {
            let done = limit - receiver.limit >= trial.part;
            receiver.took = receiver.took.or(done.then(|| now.since(receiver.at)));
        } else if limit > receiver.limit {
            let emitted_before = trial.map_or(emitted, |trial| trial.emitted);
            if emitted_before.saturating_sub(receiver.emitted) > PAUSE_BYTES {
                receiver.paused += now.since(receiver.at);
            }
            (receiver.limit, receiver.at, receiver.emitted) = (limit, now, emitted);
        }
    }

    /// Whether a receiver is more than [`MUCH_FASTER`] times as fast as the slowest one, once it has consumed its part of the trial. It can do so
    /// between two pauses, so those of the time before count, too.
    fn is_much_faster(&self, now: Instant, acked: u64, receiver: &Receiver) -> Option<bool> {
        let (part, took) = (self.trial.as_ref()?.part, receiver.took?);
        let active = now.since(self.since).saturating_sub(receiver.paused).as_nanos();
        let slowest = u128::from(acked - self.acked);
        Some(u128::from(part) * active > MUCH_FASTER * slowest * took.as_nanos())
    }
}

impl EventDelivery {
    /// Starts a trial if the send window has been held for long enough.
    pub(crate) fn watch_pace(&mut self, env: &mut Env) {
        let now = env.now;
        let (unacked, emitted) = (self.window.unacked(), self.window.emitted());
        // The send window is no smaller than this share. Above it, `bound` is the window.
        let least = window::share(env, env.members.count());
        let busy = topology(env).has_direct_acks() && unacked > least / 2;
        let window = || if unacked > least { self.window.bound } else { self.window_bytes(env) };
        let Some(window) = busy.then(window).filter(|window| unacked > window / 2) else {
            self.window.hold = None;
            return;
        };
        let blocked = unacked > window;
        if blocked && self.window.hold.is_none() {
            self.window.hold = Some(Hold::new(now, &self.window, 0));
        }
        let Some(hold) = &mut self.window.hold else { return };
        let pause = env.config.slow_after * (1 << hold.trials.min(DOUBLINGS));
        if blocked && hold.trial.is_none() && now.since(hold.since) >= pause {
            let (ahead, part) = (unacked - window / 2, window / 4);
            hold.trial = Some(Trial { since: now, emitted, ahead, part });
        }
    }

    /// The peer gives credit for the events that it has consumed. The trial ends once at least half of the receivers, the slowest one aside, have
    /// turned out to be much faster, or once all have consumed a quarter of the send window.
    pub(crate) fn compare_pace(&mut self, env: &mut Env, id: LinkId) {
        let (now, emitted, acked) = (env.now, self.window.emitted(), self.window.acked());
        let (Some(hold), Some(link)) = (&mut self.window.hold, env.links.get(&id)) else { return };
        hold.credited(now, link, emitted);
        let Some(hold) = self.window.hold.as_ref().filter(|hold| hold.trial.is_some()) else { return };
        let (window, mut receivers, mut done, mut fast) = (self.window_bytes(env), 0, 0, 0);
        for peer in env.peers.values().filter(|peer| !peer.exclusion.is_excluded()) {
            if is_awaited(&env.links, &env.members, &env.neighbours, peer) {
                receivers += 1;
                let receiver = peer.link.and_then(|link| hold.receivers.get(&link));
                if let Some(is_fast) = receiver.and_then(|receiver| hold.is_much_faster(now, acked, receiver))
                {
                    done += 1;
                    fast += usize::from(is_fast && !self.is_beyond(env, peer, window));
                }
            }
        }
        let excludes = fast > 0 && 2 * fast >= receivers - 1;
        if !excludes && done < receivers {
            return;
        }
        let trials = hold.trials + 1;
        self.window.hold = if excludes { None } else { Some(Hold::new(now, &self.window, trials)) };
        if excludes {
            self.exclude_beyond_window(env);
        }
        self.update_window(env);
    }
}
