//! Runs an [`Operation`] in a turn, and queues those of remote clients while the outgoing buffer is full.

use super::error::KvError;
use super::event::Written;
use super::everywhere::Replication;
use super::name::replica_kind;
use super::node::Kv;
use super::operation::Operation;
use devts::Context;
use devts::errors::EmitError;
use devts::handlers::Deferred;

impl Kv {
    /// Performs a write. For a delete or a touch, returns whether the key had a value. For a conditional
    /// write, returns whether it was applied.
    pub(super) fn execute(&mut self, operation: &Operation, cx: &mut Context<Kv>) -> Result<bool, KvError> {
        match operation {
            Operation::Put { values, ttl } => self.write_with_ttl(*ttl, values.clone(), cx).map(|()| true),
            Operation::Create { key, value, ttl } => self.create(key, value.clone(), *ttl, cx),
            Operation::Update { key, value, ttl } => self.update(key, value.clone(), *ttl, cx),
            Operation::Delete { key } => self.delete(key, cx),
            Operation::Revoke { keys } => self.revoke(keys, cx),
            Operation::Touch { key, ttl } => self.touch(key, *ttl, cx),
            Operation::RenewIfDue { key, ttl } => self.renew_if_due(key, *ttl, cx),
        }
    }

    /// Like [`Kv::execute`], and starts confirming the result with the other replicas.
    pub(super) fn execute_everywhere(
        &mut self,
        operation: &Operation,
        cx: &mut Context<Kv>,
    ) -> Result<(bool, Replication), KvError> {
        // A guest is not of the kind of the replicas, so it cannot confirm an event with them.
        if cx.kind() == replica_kind(cx) {
            self.emitter.start_confirming();
        }
        let result = self.execute(operation, cx);
        let confirmation = self.emitter.finish_confirming();
        let write_id = |key: &str| Some((key.to_owned(), self.map.entry(key)?.version));
        let writes = operation.keys().into_iter().filter_map(write_id).collect();
        Ok((result?, Replication { writes, confirmation }))
    }

    /// Runs an operation. With `is_forced`, all of its writes wait for their fsync.
    pub(super) fn forcing_fsync<T>(&mut self, is_forced: bool, operation: impl FnOnce(&mut Kv) -> T) -> T {
        self.fsync.is_forced = is_forced;
        let output = operation(self);
        self.fsync.is_forced = false;
        output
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
            match reply.in_span(|| self.execute(&operation, cx)) {
                Err(KvError::Emit(EmitError::Full(_))) => {
                    self.remote_writes.push_front((operation, reply));
                    return self.await_capacity(cx);
                }
                Ok(had_value) => reply.send(had_value),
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
