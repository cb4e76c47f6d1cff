//! Compile-time assertions of the auto traits of public types and futures.
//!
//! Auto traits are part of the API although no signature names them: a new private field, or a variable that
//! is held across an `.await`, can remove one.

#![allow(dead_code, reason = "the functions only have to compile")]

use devts::rt::File;
use devts_nodes::backup::{Backup, BackupError, Backups, Recovery};
use devts_nodes::store::{self, RemoteStore, StoreHandle};
use devts_nodes::{self as nodes, KvHandle, RemoteKv};
use serde::{Deserialize, Serialize};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Counter;

impl store::Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u8;
    type Reply = u8;

    fn apply(&mut self, command: u8, _: &mut store::At) -> u8 {
        command
    }
}

const fn is_plain<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
const fn is_shared<T: Send + Sync + Unpin>() {}
const fn is_sendable<T: Send + Unpin>() {}

macro_rules! assert_types {
    ($check:ident: $($ty:ty),+ $(,)?) => { $(const _: () = $check::<$ty>();)+ };
}

assert_types! { is_plain:
    nodes::Applied, nodes::Change, nodes::Entry, nodes::KvConfig, nodes::KvError, nodes::KvInfo, nodes::KvMap,
    nodes::Limits, nodes::Notice, nodes::Overwrote, nodes::Refusal, nodes::CausalContext, nodes::Snapshot,
    Backup, BackupError,
    nodes::Stamp, nodes::Version, nodes::Write, nodes::WriteError, nodes::Written,
    store::At, store::Change, store::Check<Counter>, store::Due, store::LeaseInfo, store::Leases, store::Missed,
    store::ScheduleError, store::Status, store::StoreError, store::TimerError, store::Versioned,
}

assert_types! { is_shared:
    KvHandle, RemoteKv, nodes::Kv, nodes::RemoteChanges,
    RemoteStore, StoreHandle, StoreHandle<Counter>, store::Lease, store::LeaseBuilder, store::Put,
    store::Schedule, store::Store, store::Store<Counter>,
}

assert_types! { is_sendable: nodes::Writing<'_>, nodes::ServicesBuilder }

/// Asserts only `Send`, for futures that hold a timer or a boxed future and are therefore not `Sync`.
fn send(_: impl IntoFuture<IntoFuture: Send>) {}
fn send_sync(_: impl IntoFuture<IntoFuture: Send + Sync>) {}

fn futures_of_kv(kv: &KvHandle, remote: &RemoteKv, changes: &mut nodes::RemoteChanges) {
    send(kv.put("", ""));
    send(kv.delete(""));
    send_sync(kv.get(""));
    send_sync(kv.scan(""));
    send_sync(kv.watch(""));
    send_sync(kv.notices());
    send(remote.get(""));
    send(remote.scan(""));
    send(remote.put("", ""));
    send(remote.put_with_ttl("", "", Duration::ZERO));
    send(remote.touch("", Duration::ZERO));
    send(remote.delete(""));
    send(remote.watch(""));
    send_sync(changes.next());
}

fn futures_of_a_store(store: &StoreHandle, remote: &RemoteStore, lease: &store::Lease) {
    send(store.put("", ""));
    send(store.get(""));
    send(store.scan(""));
    send(store.watch(""));
    send(store.lease("").forget());
    send(store.lease("").renumber());
    send(lease.once(1));
    send(lease.unblock(|| 1));
    send(store::status(store.node()));
    send(store::leases(store.node()));
    send(remote.get(""));
    send(remote.scan(""));
    send(remote.write("", None, None));
    send(remote.watch(""));
    send(remote.forget_lease(""));
    send(remote.renumber_lease(""));
}

fn futures_of_backups(backups: &Backups, backup: &Backup, plan: &Recovery, file: fn() -> Box<dyn File>) {
    send(backups.take());
    send(backups.take_into(file()));
    send(backups.open(file()));
    send(backups.restore(backup));
    send(backups.recover(plan));
}

fn futures_of_a_machine(store: &StoreHandle<Counter>) {
    send(store.apply(1));
    send(store.read(|_| 1));
    send(store.read_local(|_| 1));
    send(store.observe(|_| 1));
    send(store.observe_key("", |_| 1));
}

fn futures_of_a_process(process: &devts::Process, services: &nodes::Services) {
    send(nodes::Services::start(process));
    send(services.join_map(process, ""));
    send(nodes::queue::RemoteQueues::connect(process));
}
