//! The disk, the engine and the surroundings of one host, which can become slow, hang or fail.
//!
//! Blocking work takes no virtual time, except for its writes. `Hardware` is a runtime that also delays the
//! completion of a disk job by the time that the engine has spent in it, and for as long as the disk hangs.

use super::store_core::StoreCore;
use devts::rt::{BoxFuture, Disk, Runtime, Transport};
use devts::sim::{Fault, Machine, Shared, World};
use devts_fixtures::cpu::Cpu;
use devts_fixtures::disks::set_sync_time;
use devts_fixtures::forward;
use devts_fixtures::store::ledger::{COSTLY, Hook, POISON};
use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The time of a command, or of a read from memory, in the state machine of the fastest possible host.
pub(super) const MACHINE_COST: Duration = Duration::from_millis(30);
/// The time of an fsync on a healthy disk.
pub(super) const SYNC_MILLIS: u32 = 2;
/// The time in which the outside provider that background work calls responds.
const PROVIDER_TIME: Duration = Duration::from_millis(200);

thread_local! {
    /// The time that the engine has spent in the running disk job.
    static SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

#[derive(Clone, Copy, Debug, Default)]
struct Condition {
    disk_hangs_until: Duration,
    engine_hangs_until: Duration,
    /// The time of the entry [`POISON`] on the fastest possible host.
    slow_command: Duration,
    /// The time after which each call of the provider fails, if it does.
    provider_fails_after: Option<Duration>,
    /// Until when the process is frozen. A process that was killed never runs again.
    stands_still_until: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct Hardware {
    pub(super) host: Machine,
    /// The store has a core of its own, so a busy machine in memory does not stop the plain node.
    store_core: Cpu,
    usual_percent: u32,
    condition: Shared<Condition>,
}

impl Hardware {
    /// The engine takes `time_percent` of the time that it takes on the fastest possible host.
    pub(super) fn new(host: Machine, time_percent: u32) -> Hardware {
        let store_core = Cpu::of(&host).taking_percent(time_percent);
        set_sync_time(&host, SYNC_MILLIS.into());
        Hardware { host, store_core, usual_percent: time_percent, condition: Shared::default() }
    }

    pub(super) fn set_sync_millis(&self, millis: u32) {
        set_sync_time(&self.host, millis.into());
    }

    /// Makes the engine take this many times as long as usual.
    pub(super) fn set_engine_factor(&self, factor: u32) {
        self.store_core.set_percent(self.usual_percent * factor);
    }

    pub(super) fn hang_disk(&self, time: Duration) {
        self.condition.with(|condition| condition.disk_hangs_until = self.now() + time);
    }

    /// Only the engine of a disk machine can hang. One in memory would stop the heartbeats of its core too.
    pub(super) fn hang_engine(&self, time: Duration) {
        self.condition.with(|condition| condition.engine_hangs_until = self.now() + time);
    }

    pub(super) fn set_slow_command(&self, time: Duration) {
        self.condition.with(|condition| condition.slow_command = time);
    }

    pub(super) fn set_provider_failure(&self, after: Option<Duration>) {
        self.condition.with(|condition| condition.provider_fails_after = after);
    }

    pub(super) async fn call_provider(&self) -> devts::Result {
        let fails_after = self.condition.get().provider_fails_after;
        self.sleep(fails_after.unwrap_or(PROVIDER_TIME)).await;
        fails_after.map_or(Ok(()), |_| Err(devts::Error::msg("cannot resolve the provider's name")))
    }

    pub(super) fn freeze(&self, world: &World, time: Duration) {
        world.apply(&Fault::pause(self.host.id(), time)).unwrap();
        self.condition.with(|condition| condition.stands_still_until = self.now() + time);
    }

    pub(super) fn kill(&self, world: &World) {
        world.apply(&Fault::kill(self.host.id())).unwrap();
        self.condition.with(|condition| condition.stands_still_until = Duration::MAX);
    }

    pub(super) fn is_running(&self) -> bool {
        self.now() >= self.condition.get().stands_still_until
    }

    /// Returns the hook that makes a ledger take the time of this engine.
    pub(super) fn ledger_hook(&self) -> Hook {
        let hardware = self.clone();
        Arc::new(move |entered| {
            let condition = hardware.condition.get();
            let time = match entered {
                "apply" => condition.engine_hangs_until.saturating_sub(hardware.now()),
                COSTLY => hardware.store_core.time_of(MACHINE_COST),
                POISON => hardware.store_core.time_of(condition.slow_command),
                _ => Duration::ZERO,
            };
            SPENT.set(SPENT.get() + time);
            Ok(())
        })
    }

    pub(super) fn for_store_in_memory(&self) -> StoreCore {
        StoreCore { cpu: self.store_core.clone().on(self.clone()), hardware: self.clone() }
    }
}

impl Runtime for Hardware {
    forward!(host: name, spawn, sleep, now, wall, blocking, logging, fill_random, transport, has_directory);

    fn blocking_disk(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<()> {
        let spent = Shared::<Duration>::default();
        let result = spent.clone();
        let job = self.host.blocking_disk(Box::new(move || {
            work();
            result.with(|spent| *spent = SPENT.take());
        }));
        let hardware = self.clone();
        Box::pin(async move {
            job.await;
            let hang = hardware.condition.get().disk_hangs_until.saturating_sub(hardware.now());
            let delay = hang + spent.get();
            if !delay.is_zero() {
                hardware.sleep(delay).await;
            }
        })
    }
    fn disk(&self, directory: &Path) -> io::Result<Arc<dyn Disk>> {
        Runtime::disk(&self.host, directory)
    }
    fn disk_location(&self, directory: &Path) -> PathBuf {
        self.host.disk_location(directory)
    }
}
