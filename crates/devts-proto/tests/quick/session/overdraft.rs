//! Tests how far the window of a channel grows, alone and beside channels whose readers have paused.

use super::channels::open;
use super::pair::Pair;
use devts_proto::Config;
use devts_proto::call::ChannelEnd;
use devts_proto::id::ChannelId;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::time::Duration;

const MIB: usize = 1 << 20;
const INITIAL_WINDOW: usize = MIB / 4;
const MESSAGE: usize = 64 << 10;

/// A channel whose sender always has another message of `len` bytes.
struct Transfer {
    sender: ChannelId,
    reader: ChannelId,
    len: usize,
    unread: usize,
}

impl Transfer {
    fn start(pair: &mut Pair, len: usize) -> Transfer {
        let (sender, reader) = open(pair, 0);
        let mut transfer = Transfer { sender, reader, len, unread: 0 };
        transfer.fill(pair);
        transfer
    }

    fn fill(&mut self, pair: &mut Pair) {
        let message = vec![0; self.len];
        while pair.session(0).channel_send(self.sender, &message).is_ok() {
            self.unread += 1;
        }
        pair.settle();
        pair.got(1);
    }

    /// Reads everything that has arrived, and lets the sender fill the window again.
    fn read(&mut self, pair: &mut Pair) {
        for _ in 0..std::mem::take(&mut self.unread) {
            pair.session(1).channel_consumed(self.reader, self.len);
        }
        pair.settle();
        self.fill(pair);
    }
}

fn adaptive_pair() -> Pair {
    Pair::linked(&Config::default()).with_overdraft(true)
}

/// Returns how many messages of 64 KiB a new channel takes once its reader has read this many windows.
fn window_after(pair: &mut Pair, windows: usize) -> usize {
    let mut transfer = Transfer::start(pair, MESSAGE);
    (0..windows).for_each(|_| transfer.read(pair));
    transfer.unread
}

fn unread_bytes(pair: &mut Pair) -> usize {
    pair.session(1).channels_unread().sum()
}

#[test]
fn window_grows_only_with_reading_and_within_the_limit_of_the_session() {
    let mut pair = adaptive_pair();
    assert_eq!(window_after(&mut pair, 0), 3);
    assert!((56..=60).contains(&window_after(&mut pair, 7)));
    window_after(&mut pair, 7);
    window_after(&mut pair, 7);
    assert!(window_after(&mut pair, 7) < 56, "three full windows exceed the soft limit");
    let fixed = window_after(&mut Pair::linked(&Config::default()), 7);
    assert!(fixed <= 4, "without an overdraft, the window stays");
}

#[test]
fn window_shrinks_gradually_beside_paused_readers_and_recovers_when_they_are_dropped() {
    let mut pair = adaptive_pair();
    let windows: Vec<usize> = (0..11).map(|_| window_after(&mut pair, 7)).collect();
    assert!(windows[2] >= 56 && (20..=24).contains(&windows[10]), "{windows:?}");
    for channel in 0..11 {
        pair.session(1).channel_close(ChannelId(2 * channel + 1), ChannelEnd::PeerGone);
    }
    assert!(window_after(&mut pair, 7) >= 56, "a dropped channel returns its overdraft");
}

#[test]
fn large_unread_messages_do_not_shrink_other_windows() {
    let mut pair = adaptive_pair();
    (0..4).for_each(|_| _ = Transfer::start(&mut pair, 8 * MIB));
    let window = window_after(&mut pair, 7);
    assert!(window >= 56, "{window} messages");
}

#[test]
fn slow_readers_do_not_overdraw_beside_paused_ones() {
    let mut pair = adaptive_pair();
    (0..3).for_each(|_| _ = window_after(&mut pair, 7));
    let mut slow = Transfer::start(&mut pair, MESSAGE);
    for _ in 0..10 {
        pair.now = pair.now + Duration::from_secs(1);
        pair.session(1).channel_consumed(slow.reader, MESSAGE);
        slow.unread -= 1;
        pair.settle();
        slow.fill(&mut pair);
        assert!(slow.unread <= 4, "{} messages", slow.unread);
    }
}

/// Each reader pauses at its largest window, one after another, which is the worst case for memory.
#[test]
#[ignore = "slow"]
fn every_reader_doubles_its_window_beside_a_thousand_paused_ones() {
    let mut pair = adaptive_pair();
    for paused in 0..1024 {
        let window = window_after(&mut pair, 6);
        assert!(window >= 6, "{window} messages beside {paused} paused readers");
    }
    let unread = unread_bytes(&mut pair);
    assert!(unread <= (256 + 320) * MIB, "{} MiB", unread / MIB);
}

#[derive(Clone, Debug)]
enum Step {
    /// Opens a channel with messages of this size, and reads this many windows.
    Open(usize, usize),
    Read(prop::sample::Index, usize),
    Drop(prop::sample::Index),
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let len = prop::sample::select(vec![20_000, MESSAGE, 200_000]);
    prop_oneof![
        6 => (len, 0..10usize).prop_map(|(len, windows)| Step::Open(len, windows)),
        4 => (any::<prop::sample::Index>(), 1..8usize).prop_map(|(at, windows)| Step::Read(at, windows)),
        1 => any::<prop::sample::Index>().prop_map(Step::Drop),
        1 => (0..50u64).prop_map(Step::Wait),
    ]
}

fn perform(pair: &mut Pair, transfers: &mut Vec<Transfer>, step: &Step) {
    match *step {
        Step::Open(len, windows) => {
            let mut transfer = Transfer::start(pair, len);
            (0..windows).for_each(|_| transfer.read(pair));
            transfers.push(transfer);
        }
        Step::Wait(millis) => pair.now = pair.now + Duration::from_millis(millis),
        _ if transfers.is_empty() => {}
        Step::Read(at, windows) => (0..windows).for_each(|_| at.get_mut(transfers).read(pair)),
        Step::Drop(at) => {
            let dropped = transfers.remove(at.index(transfers.len()));
            pair.session(1).channel_close(dropped.reader, ChannelEnd::PeerGone);
            pair.settle();
        }
    }
    transfers.iter_mut().for_each(|transfer| transfer.fill(pair));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 20,
        failure_persistence: None,
        max_shrink_iters: 0,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]
    /// The bound of `n` channels is their initial windows, a message each, and 10 MiB times the root of `n`.
    #[test]
    #[ignore = "slow"]
    fn unread_messages_stay_within_their_bound(steps in prop::collection::vec(step(), 60..120)) {
        let mut pair = adaptive_pair();
        let mut transfers = Vec::new();
        for step in &steps {
            perform(&mut pair, &mut transfers, step);
            let windows: usize = transfers.iter().map(|transfer| INITIAL_WINDOW + transfer.len).sum();
            let overdraft = (10.0 * MIB as f64 * (transfers.len() as f64).sqrt()) as usize;
            prop_assert!(unread_bytes(&mut pair) <= windows + overdraft, "{} channels", transfers.len());
        }
    }
}
