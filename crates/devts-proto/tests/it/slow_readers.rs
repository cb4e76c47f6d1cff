//! Tests the detection of slow receivers while one node emits as fast as flow control allows.

use crate::world::{World, id};
use core::time::Duration;
use devts_proto::Config;

const STEP: Duration = Duration::from_millis(10);
const BODY: usize = 1000;

/// A cluster in which node 1 emits, and each other node consumes a fixed number of bytes per step.
struct Readers {
    world: World,
    rates: Vec<usize>,
    /// Given a reader and a step number, returns whether the reader is paused in that step.
    pauses: fn(usize, usize) -> bool,
    steps: usize,
}

impl Readers {
    fn new(rates: &[usize]) -> Readers {
        let mut config = Config::default();
        config.history = 1 << 20;
        config.receive_window = 128 << 10;
        Readers::with(config, rates)
    }

    fn with(config: Config, rates: &[usize]) -> Readers {
        let mut world = World::with(1, config);
        world.start(1, &[]);
        for node in 0..rates.len() {
            let host = world.start(node as u64 + 2, &[0]);
            world.run(Duration::from_secs(1));
            world.hosts[host].handlers_stalled = true;
        }
        Readers { world, rates: rates.to_vec(), pauses: |_, _| false, steps: 0 }
    }

    /// Returns the number of events that `reader` has received.
    fn received(&self, reader: usize) -> usize {
        let events = &self.world.hosts[reader + 1].seen.events;
        events.get(&self.world.life(0)).map_or(0, Vec::len)
    }

    fn consume(&mut self) {
        self.steps += 1;
        for reader in (0..self.rates.len()).filter(|reader| !(self.pauses)(*reader, self.steps)) {
            let host = &mut self.world.hosts[reader + 1];
            let mut left = self.rates[reader];
            while left > 0
                && let Some((via, bytes)) = host.unread.pop_front()
            {
                let read = bytes.min(left);
                left -= read;
                host.engine.consumed(via, read, 0);
                if read < bytes {
                    host.unread.push_front((via, bytes - read));
                }
            }
            self.world.drive(reader + 1);
        }
        self.world.run(STEP);
    }

    /// Emits at full speed for `seconds`, and returns the number of events emitted.
    fn emit(&mut self, seconds: usize) -> usize {
        let mut emitted = 0;
        for _ in 0..seconds * 100 {
            // Cap the burst, because an emitter that has excluded all readers is never blocked.
            for _ in 0..1000 {
                if !self.world.hosts[0].engine.may_emit() {
                    break;
                }
                self.world.emit_sized(0, BODY);
                emitted += 1;
            }
            self.world.drive(0);
            self.consume();
        }
        emitted
    }

    /// Runs without new events, then asserts that every reader has received each event or a gap for it.
    /// Returns the number of events that each reader missed.
    fn settle(&mut self) -> Vec<u64> {
        (0..6000).for_each(|_| self.consume());
        let emitter = self.world.life(0);
        let emitted = self.world.hosts[0].engine.vector()[&emitter];
        let missed = |reader: usize| {
            let gaps = &self.world.hosts[reader + 1].seen.gaps;
            let missed = gaps.iter().map(|(_, first, last)| last - first + 1).sum::<u64>();
            assert_eq!(
                self.received(reader) as u64 + missed,
                emitted,
                "reader {reader} is missing events that were not reported as a gap"
            );
            missed
        };
        (0..self.rates.len()).map(missed).collect()
    }

    /// Returns the nodes that the emitter no longer waits for.
    fn excluded(&self) -> Vec<u64> {
        let peers = self.world.hosts[0].engine.peers(self.world.now);
        peers.filter(|peer| peer.is_slow).map(|peer| peer.node.get()).collect()
    }

    /// Returns the total number of exclusions by the emitter and all forwarders.
    fn exclusions(&self) -> u64 {
        self.world.hosts.iter().map(|host| host.engine.counters().slow).sum()
    }

    /// Stalls a single reader until it is excluded, and then lets it consume `rate` bytes per step.
    fn with_excluded_reader(rate: usize) -> Readers {
        let mut readers = Readers::new(&[0]);
        readers.emit(5);
        while readers.excluded().is_empty() {
            readers.consume();
        }
        readers.rates = vec![rate];
        readers
    }
}

#[test]
fn slow_reader_is_excluded_without_delaying_others() {
    let alike = Readers::new(&[4000; 3]).emit(60);
    let mut readers = Readers::new(&[4000, 4000, 1000]);
    let emitted = readers.emit(60);
    assert!(emitted * 10 >= alike * 8, "{emitted} events instead of {alike}");
    assert_eq!((readers.excluded(), readers.exclusions()), (vec![4], 1));
    assert_eq!(readers.settle()[..2], [0, 0], "the fast readers lose no events");
    assert_eq!(readers.excluded(), [], "the receiver has caught up");
}

#[test]
fn two_slow_readers_are_excluded_one_after_the_other() {
    let mut readers = Readers::new(&[4000, 4000, 1000, 800]);
    readers.emit(60);
    assert_eq!(readers.excluded(), [4, 5]);
    assert_eq!(readers.settle()[..2], [0, 0]);
}

/// A reader is excluded if at least half of the other readers are much faster. Here, one of the other two is.
/// Once the slowest reader is excluded, the second reader becomes the slowest and is excluded too.
#[test]
fn reader_is_excluded_if_half_of_its_peers_are_much_faster() {
    let mut readers = Readers::new(&[4000, 1000, 800]);
    readers.emit(60);
    assert_eq!(readers.excluded(), [3, 4]);
    assert_eq!(readers.settle()[0], 0);
}

/// The receive windows of the fast readers are larger than the amount by which the emitter may run ahead of
/// its receivers.
#[test]
fn slow_reader_is_detected_despite_large_buffers() {
    let mut config = Config::default();
    config.history = 4 << 20;
    let mut readers = Readers::with(config, &[16_000, 16_000, 4000]);
    readers.emit(20);
    assert_eq!(readers.excluded(), [4]);
}

#[test]
fn suspended_emitter_does_not_exclude_readers() {
    let mut config = Config::default();
    config.history = 1 << 20;
    config.receive_window = 128 << 10;
    config.slow_after = Duration::from_secs(1);
    for seconds in [1, 2, 10] {
        let mut readers = Readers::with(config.clone(), &[1000; 3]);
        readers.emit(seconds);
        readers.world.hosts[0].suspended = true;
        readers.world.run(Duration::from_secs(2));
        readers.world.hosts[0].suspended = false;
        readers.emit(10);
        assert_eq!((readers.exclusions(), readers.settle()), (0, vec![0; 3]), "after {seconds} s");
    }
}

#[test]
fn slightly_slower_reader_is_not_excluded() {
    let mut readers = Readers::new(&[4000, 4000, 3800]);
    readers.emit(120);
    assert_eq!((readers.exclusions(), readers.settle()), (0, vec![0; 3]));
}

#[test]
fn uniformly_slow_readers_are_not_excluded() {
    let mut readers = Readers::new(&[1000; 3]);
    readers.emit(120);
    assert_eq!((readers.exclusions(), readers.settle()), (0, vec![0; 3]));
}

/// The readers consume 10 MB/s, and take turns pausing for 1.2 s out of every 2 s. On average, none is faster
/// than another.
#[test]
fn readers_with_equal_pauses_are_not_excluded() {
    for count in 1..=2 {
        let mut readers = Readers::with(Config::default(), &vec![100_000; count]);
        readers.pauses = |reader, step| (step + 100 * reader) % 200 < 120;
        readers.emit(15);
        assert_eq!((readers.exclusions(), readers.settle()), (0, vec![0; count]));
    }
}

/// The first reader consumes 10 MB/s between pauses, which averages 4 MB/s.
#[test]
fn readers_are_compared_by_average_rate() {
    let mut readers = Readers::with(Config::default(), &[100_000, 30_000]);
    readers.pauses = |reader, step| reader == 0 && step % 200 < 120;
    readers.emit(15);
    assert_eq!((readers.exclusions(), readers.settle()), (0, vec![0; 2]));
}

#[test]
#[ignore = "slow"]
fn slow_pausing_reader_is_excluded_among_faster_readers() {
    let mut readers = Readers::with(Config::default(), &[50_000, 50_000, 30_000]);
    readers.pauses = |reader, step| reader == 2 && step % 200 < 120;
    readers.emit(15);
    assert_eq!(readers.excluded(), [4]);
    assert_eq!(readers.settle()[..2], [0; 2]);
}

/// The emitter normally ignores an excluded reader, but the emitter's last events would be lost if it stopped
/// before that reader had them.
#[test]
fn flush_waits_for_excluded_reader() {
    let mut readers = Readers::with_excluded_reader(4000);
    assert!(!readers.world.hosts[0].engine.is_flushed());
    assert_eq!(readers.settle(), [0]);
    assert!(readers.world.hosts[0].engine.is_flushed());
}

/// The reader is never fully caught up, because some events are always in flight.
#[test]
fn sole_reader_rejoins_flow_control_once_it_keeps_up() {
    let mut readers = Readers::with_excluded_reader(10_000);
    readers.world.latency = 2 * STEP;
    for _ in 0..6000 {
        (0..3).for_each(|_| _ = readers.world.emit_sized(0, BODY));
        readers.consume();
    }
    assert_eq!(readers.excluded(), []);
}

/// Returns readers in a broadcast tree, and the index of a reader that has no link to the emitter.
fn distant_reader(rate: usize) -> (Readers, usize) {
    let mut config = Config::default();
    config.history = 1 << 20;
    config.receive_window = 128 << 10;
    config.full_mesh = 2;
    let mut readers = Readers::with(config, &[rate; 24]);
    readers.world.run(Duration::from_secs(60)); // unneeded links are closed
    let emitter = &readers.world.hosts[0].engine;
    let distant = (0..24).find(|reader| !emitter.is_linked(id(*reader as u64 + 2)));
    (readers, distant.expect("each node has at most 16 neighbours"))
}

/// The decision whether to exclude the reader is made by a forwarder, not by the emitter.
#[test]
#[ignore = "slow"]
fn slightly_slower_reader_behind_forwarder_is_not_excluded() {
    let (mut readers, distant) = distant_reader(4000);
    readers.rates[distant] = 3000;
    readers.emit(20);
    assert_eq!((readers.exclusions(), readers.settle()), (0, vec![0; 24]));
}

/// Two readers are excluded. One stays stalled forever, and the other must receive new events soon after it
/// resumes.
#[test]
fn resumed_reader_is_not_delayed_by_stalled_reader() {
    let mut readers = Readers::new(&[8000, 8000, 0, 0]);
    readers.emit(20);
    assert_eq!(readers.excluded(), [4, 5]);
    readers.rates[3] = 16_000;
    readers.emit(1);
    let before = readers.received(3);
    let emitted = readers.emit(10);
    assert!(readers.received(3) - before >= emitted);
    assert_eq!(readers.excluded(), [4]);
}
