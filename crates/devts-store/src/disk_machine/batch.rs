//! `Batch`: the commands of one call of `apply`.

use super::engine::CommandName;
use super::position::FilePosition;
use crate::machine::At;
use crate::machine::envelope::Envelope;
use crate::machine::events::collector::Collector;
use crate::machine::samples::starts_period;
use crate::triage::shortage::Shortage;
use crate::triage::{Suspect, Triage};
use bytes::Bytes;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

struct Command<'a> {
    /// The id of its call.
    id: u64,
    index: u64,
    time: Duration,
    encoded: Cow<'a, [u8]>,
}

pub(super) struct Batch<'a> {
    /// Skipped commands are left out.
    commands: Vec<Command<'a>>,
    /// The position of the files after the batch.
    pub(super) position: FilePosition,
    /// The size of the log entries that the batch covers.
    pub(super) bytes: usize,
    /// Whether the last command is the first of its period, so that the state after it should be sampled.
    pub(super) starts_period: bool,
}

impl<'a> Batch<'a> {
    /// Takes the first of the log entries that follow `position`. The batch ends early at a command that
    /// starts a `period`, and at one that must be applied by itself.
    pub(super) fn cut(
        entries: &'a [(u64, Bytes)],
        position: FilePosition,
        period: Option<Duration>,
        triage: &Triage,
    ) -> Result<Batch<'a>, String> {
        let commands = Vec::with_capacity(entries.len());
        let mut batch = Batch { commands, position, bytes: 0, starts_period: false };
        for &(index, ref payload) in entries {
            let Some(Envelope { id, time, command: Some(encoded) }) = Envelope::decode(payload) else {
                triage.failures.record(index);
                return Err(format!("a newer release of devts has written command {index}"));
            };
            let before = batch.position.time;
            let time = before.max(time);
            batch.position = FilePosition { index, id, time, ..position };
            batch.bytes += payload.len();
            batch.starts_period = period.is_some_and(|period| starts_period(before, time, period));
            if !triage.skips.skip(id, index) {
                batch.commands.push(Command { id, index, time, encoded });
            }
            if batch.starts_period || triage.trace.isolates(index) {
                break;
            }
        }
        Ok(batch)
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.commands.iter().map(|command| command.id).collect()
    }

    pub(super) fn commands(&self, collector: Option<&Arc<Collector>>) -> impl Iterator<Item = (&[u8], At)> {
        self.commands.iter().map(move |Command { id, index, time, encoded }| {
            (&**encoded, At::without_timers(*index, *time, *id).with_collector(collector))
        })
    }

    fn only_command(&self) -> Option<Suspect<'_>> {
        let [Command { id, index, encoded, .. }] = &self.commands[..] else { return None };
        Some(Suspect { id: *id, index: *index, command: encoded })
    }

    /// Returns the command of a batch that has only one.
    pub(super) fn name_of_only_command(&self) -> Option<CommandName> {
        self.only_command().map(|Suspect { id, index, .. }| CommandName { id, index })
    }

    /// Runs `apply`, so that the next process knows about this batch if this one ends meanwhile.
    pub(super) fn traced<T>(&self, triage: &Triage, apply: impl FnOnce() -> T) -> T {
        if !triage.trace.is_on() {
            return apply();
        }
        if let Some(suspect) = self.only_command() {
            return triage.apply_traced(suspect, apply);
        }
        triage.trace.mark_batch(self.position.index);
        apply()
    }

    /// Records a failure, once it is narrowed down to one command.
    pub(super) fn record_failure(&self, triage: &Triage) {
        self.only_command().into_iter().for_each(|suspect| triage.failures.record(suspect.index));
    }

    /// Adds to the reason of a failure which commands have failed, and what to do if all nodes fail there.
    pub(super) fn explain_failure(&self, why: &str, shortage: Option<Shortage>, triage: &Triage) -> String {
        self.record_failure(triage);
        if let Some(suspect) = self.only_command() {
            let advice = triage.advice(suspect, shortage);
            return format!("{why}. The command that fails is {}. {advice}", suspect.index);
        }
        let Some(first) = self.commands.first() else { return why.into() };
        triage.trace.mark_batch(self.position.index);
        if let Some(shortage) = shortage {
            return format!("{why}. {}", shortage.advice());
        }
        format!(
            "{why}. The batch had the commands {} to {}. The next start applies them one at a time, and names \
             the one that fails",
            first.index, self.position.index
        )
    }
}
