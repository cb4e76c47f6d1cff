//! Commits the writes that an operation has prepared: emits their event, and applies them to the local map.

use super::error::KvError;
use super::event::{NamedWritten, Written};
use super::map::Write;
use super::map::deadlines::DeadlineSource;
use super::name::{map_name, replica_kind};
use super::node::Kv;
use super::operation::WriteOptions;
use devts::__private::record_time;
use devts::errors::EmitError;
use devts::operations::Confirmation;
use devts::{Context, Event};

impl Kv {
    /// Commits writes with the default options.
    pub(super) fn commit(&mut self, writes: Vec<Write>, cx: &mut Context<Self>) -> Result<(), KvError> {
        self.commit_with(writes, WriteOptions::default(), cx).map(drop)
    }

    /// Commits the writes of a conditional operation, and returns whether it has any.
    pub(super) fn commit_if_any(
        &mut self,
        writes: Option<Vec<Write>>,
        cx: &mut Context<Self>,
    ) -> Result<bool, KvError> {
        writes.map_or(Ok(false), |writes| self.commit(writes, cx).map(|()| true))
    }

    /// Emits the writes, then applies them locally. With this order, a failed emit leaves the map unchanged.
    ///
    /// Returns the confirmation of the event, if the options ask for one and this node is a replica.
    pub(super) fn commit_with(
        &mut self,
        writes: Vec<Write>,
        options: WriteOptions,
        cx: &mut Context<Self>,
    ) -> Result<Option<Confirmation>, KvError> {
        if writes.iter().any(|write| write.entry.lifetime().is_some()) {
            record_time(cx, Some(cx.wall()));
        }
        let confirmation = match self.map.defers_fsync(&writes) {
            true => cx.without_fsync(|cx| emit_writes(writes.clone(), options, cx))?,
            false => emit_writes(writes.clone(), options, cx)?,
        };
        let may_evict = |write: &&Write| write.entry.value.is_some() && self.map.has_quota_for(&write.key);
        let under_quota: Vec<String> =
            writes.iter().filter(may_evict).map(|write| write.key.clone()).collect();
        writes.into_iter().for_each(|write| self.apply(write, DeadlineSource::Measured));
        // The caller does not wait for the replication of evictions.
        let options = WriteOptions { is_everywhere: false, ..options };
        under_quota.iter().for_each(|key| self.evict_for(key, options, cx));
        Ok(confirmation)
    }
}

fn emit_writes(
    writes: Vec<Write>,
    options: WriteOptions,
    cx: &mut Context<Kv>,
) -> Result<Option<Confirmation>, EmitError<Written>> {
    match map_name(cx).map(str::to_owned) {
        None => emit(Written { writes }, options, cx),
        Some(map) => emit(NamedWritten { map, writes }, options, cx)
            .map_err(|error| error.map(|NamedWritten { writes, .. }| Written { writes })),
    }
}

fn emit<E: Event>(
    event: E,
    options: WriteOptions,
    cx: &mut Context<Kv>,
) -> Result<Option<Confirmation>, EmitError<E>> {
    // A guest is not of the kind of the replicas, so it cannot confirm an event with them.
    match options.is_everywhere && cx.kind() == replica_kind(cx) {
        true => cx.emit_everywhere(event).map(Some),
        false => cx.emit(event).map(|()| None),
    }
}
