//! `OnDisk`, which gives a disk machine the handles, leases and schedules of any other store.

use super::DiskMachine;
use crate::machine::{At, Machine};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;

/// The type parameter of a store that runs the [`DiskMachine`] `D`, as in `StoreHandle<OnDisk<D>>`.
///
/// It holds no data. To read the state, await [`barrier`](crate::StoreHandle::barrier) and use your own
/// connection to the engine.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub struct OnDisk<D>(PhantomData<fn() -> D>);

impl<D> Default for OnDisk<D> {
    fn default() -> OnDisk<D> {
        OnDisk(PhantomData)
    }
}

impl<D> fmt::Debug for OnDisk<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnDisk")
    }
}

impl<D: DiskMachine> Machine for OnDisk<D> {
    const NAME: &'static str = D::NAME;
    const MAX_BYTES: usize = 0;
    const MAX_COMMAND_BYTES: usize = D::MAX_COMMAND_BYTES;
    const DISK_MACHINE_LOG_BYTES: Option<u64> = Some(D::LOG_BYTES);
    type Command = D::Command;
    type Reply = D::Reply;

    fn apply(&mut self, _: D::Command, _: &mut At) -> D::Reply {
        panic!("`OnDisk` has no state: call `DiskMachine::apply` instead")
    }

    fn makes_room(command: &D::Command) -> bool {
        D::makes_room(command)
    }

    fn encode_reply(reply: D::Reply) -> Vec<u8> {
        D::encode_reply(reply)
    }
}
