//! Runs an [`Operation`] in a turn, and queues those of remote clients while the outgoing buffer is full.

use super::error::KvError;
use super::event::Written;
use super::everywhere::Replication;
use super::map::Write;
use super::node::Kv;
use super::operation::{Operation, WriteOptions};
use super::remote_writes::RemoteWrite;
use crate::limits::WriteError;
use devts::Context;
use devts::errors::EmitError;
use devts::handlers::Deferred;

impl Kv {
    /// Performs a write. For a delete or a touch, returns whether the key had a value. For a conditional
    /// write, returns whether it was applied. Also returns the replication, if the caller waits for it.
    fn execute(
        &mut self,
        operation: &Operation,
        options: WriteOptions,
        cx: &mut Context<Kv>,
    ) -> Result<(bool, Option<Replication>), KvError> {
        if !options.may_write_reserved {
            operation.check_unreserved(&self.map)?;
        }
        let writes = self.prepare_operation(operation, cx)?;
        let output = match operation {
            Operation::Delete { key } => self.map.value(key).is_some(),
            Operation::Revoke { keys } => keys.iter().any(|key| self.map.value(key).is_some()),
            _ => writes.is_some(),
        };
        if let Some(writes) = writes
            && let Some(confirmation) = self.commit_with(writes, options, cx)?
        {
            return Ok((output, Some(Replication::Event(confirmation))));
        }
        let write_id = |key: &str| Some((key.to_owned(), self.map.entry(key)?.version));
        let by_key = || Replication::Entries(operation.keys().into_iter().filter_map(write_id).collect());
        Ok((output, options.is_everywhere.then(by_key)))
    }

    /// Builds the writes of an operation. Returns `None` if its condition does not hold.
    fn prepare_operation(
        &self,
        operation: &Operation,
        cx: &Context<Kv>,
    ) -> Result<Option<Vec<Write>>, WriteError> {
        match operation {
            Operation::Put { values, ttl } => self.prepare_batch(*ttl, values.clone(), cx).map(Some),
            Operation::Create { key, value, ttl } => self.prepare_create(key, value.clone(), *ttl, cx),
            Operation::Update { key, value, ttl } => self.prepare_update(key, value.clone(), *ttl, cx),
            Operation::Delete { key } => self.prepare_delete(key, cx),
            Operation::Revoke { keys } => self.prepare_revoke(keys, cx).map(Some),
            Operation::Touch { key, ttl } => Ok(self.prepare_touch(key, *ttl, cx)),
            Operation::RenewIfDue { key, ttl } => Ok(self.prepare_due_renewal(key, *ttl, cx)),
            Operation::Restore { key, value, ttl, overwrites } => {
                self.prepare_restore(key, value.clone(), *ttl, *overwrites, cx)
            }
        }
    }

    /// Performs the write of a local task, and then a round of the queued writes. Local tasks could otherwise
    /// take all capacity that becomes free.
    pub(super) fn execute_local(
        &mut self,
        operation: &Operation,
        options: WriteOptions,
        cx: &mut Context<Kv>,
    ) -> Result<(bool, Option<Replication>), KvError> {
        let output = self.execute(operation, options, cx)?;
        self.execute_round(cx);
        Ok(output)
    }

    /// Performs the write of a remote client, after those that it has already queued.
    pub(super) fn execute_remote(&mut self, operation: Operation, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        let write = RemoteWrite { client: cx.from(), operation, reply };
        let waiting = if self.remote_writes.clients() == 0 { self.try_write(write, cx) } else { Some(write) };
        if let Some(write) = waiting {
            self.remote_writes.push(write);
            self.execute_queued(cx);
        }
        deferred
    }

    /// Performs a write and replies. Hands the write back if the outgoing buffer is full.
    fn try_write(&mut self, write: RemoteWrite, cx: &mut Context<Self>) -> Option<RemoteWrite> {
        match write.reply.in_span(|| self.execute(&write.operation, WriteOptions::default(), cx)) {
            Err(KvError::Emit(EmitError::Full(_))) => return Some(write),
            Ok((had_value, _)) => write.reply.send(had_value),
            Err(error) => write.reply.fail(error),
        }
        None
    }

    /// Performs one queued write of each client. Returns `false` if the outgoing buffer is full.
    fn execute_round(&mut self, cx: &mut Context<Self>) -> bool {
        for _ in 0..self.remote_writes.clients() {
            // A caller that has given up may have written the key again, even through another node, and
            // applying the stale write now would undo that.
            let Some(write) = self.remote_writes.pop().filter(|write| write.reply.is_awaited()) else {
                continue;
            };
            if let Some(write) = self.try_write(write, cx) {
                self.remote_writes.put_back(write);
                return false;
            }
        }
        true
    }

    /// Performs a round, and schedules the next. Each round has a turn of its own, so that the writes of
    /// local tasks get in between.
    fn execute_queued(&mut self, cx: &mut Context<Self>) {
        let has_capacity = self.execute_round(cx);
        if self.remote_writes.clients() == 0 || std::mem::replace(&mut self.is_round_scheduled, true) {
            return;
        }
        let node = cx.handle();
        let capacity = async move {
            if !has_capacity {
                // Outside of a turn, `emit` waits for capacity.
                _ = node.emit(Written::default()).await;
            }
        };
        cx.then(capacity, |kv, cx, ()| {
            kv.is_round_scheduled = false;
            kv.execute_queued(cx);
        });
    }
}
