//! Runs an [`Operation`] in a turn, and queues those of remote clients while the outgoing buffer is full.

use super::error::KvError;
use super::event::Written;
use super::everywhere::Replication;
use super::map::Write;
use super::node::Kv;
use super::operation::{Operation, WriteOptions};
use crate::limits::WriteError;
use devts::Context;
use devts::errors::EmitError;
use devts::handlers::Deferred;

impl Kv {
    /// Performs a write. For a delete or a touch, returns whether the key had a value. For a conditional
    /// write, returns whether it was applied. Also returns the replication, if the caller waits for it.
    pub(super) fn execute(
        &mut self,
        operation: &Operation,
        options: WriteOptions,
        cx: &mut Context<Kv>,
    ) -> Result<(bool, Option<Replication>), KvError> {
        let writes = self.prepare_operation(operation, cx)?;
        let output = match operation {
            Operation::Delete { key } => self.map.get(key).is_some(),
            Operation::Revoke { keys } => keys.iter().any(|key| self.map.get(key).is_some()),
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
        }
    }

    /// Performs the write of a remote client, after those that are already queued.
    pub(super) fn execute_remote(&mut self, operation: Operation, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        self.drop_abandoned_writes();
        self.remote_writes.push_back((operation, reply));
        self.execute_queued(cx);
        deferred
    }

    /// Drops the queued writes whose caller has timed out. The caller may have written the key again, even
    /// through another node, and applying the stale write now would undo that.
    fn drop_abandoned_writes(&mut self) {
        self.remote_writes.retain(|(_, reply)| reply.is_awaited());
    }

    /// Performs the queued remote writes in arrival order, until the outgoing buffer is full.
    fn execute_queued(&mut self, cx: &mut Context<Self>) {
        while let Some((operation, reply)) = self.remote_writes.pop_front() {
            match reply.in_span(|| self.execute(&operation, WriteOptions::default(), cx)) {
                Err(KvError::Emit(EmitError::Full(_))) => {
                    self.remote_writes.push_front((operation, reply));
                    return self.await_capacity(cx);
                }
                Ok((had_value, _)) => reply.send(had_value),
                Err(error) => reply.fail(error),
            }
        }
    }

    fn await_capacity(&mut self, cx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.awaits_capacity, true) {
            // Outside of a turn, `emit` waits for capacity.
            let node = cx.handle();
            cx.then(async move { node.emit(Written::default()).await }, |kv, cx, _| {
                kv.awaits_capacity = false;
                kv.drop_abandoned_writes();
                kv.execute_queued(cx);
            });
        }
    }
}
