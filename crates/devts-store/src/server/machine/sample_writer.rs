//! Keeps the [`StoredSample`] of a machine in memory up to date.
//!
//! It is the latest sample that the nodes compare. Those are a minute apart, so a small state is also sampled
//! as soon as its commands pause.

use crate::machine::compaction::is_routine_to_encode;
use crate::machine::digest::Digest;
use crate::machine::stored_sample::{FILE, StoredSample};
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::support::logging::warn_throttled;
use devts::toolkit::unblock_disk;
use std::time::Duration;

/// How long the commands must have paused, and the shortest time between two writes.
const PAUSE: Duration = Duration::from_secs(1);
/// Encoding blocks the node, so the next sample waits another [`PAUSE`] for each of these.
const BYTES_PER_PAUSE: u64 = 64 << 10;

#[derive(Debug)]
pub(in crate::server) struct SampleWriter {
    /// The commands up to this index need no further sample.
    covered: u64,
    /// The last command, and when a tick has first seen it.
    last_command: (u64, Duration),
    /// `Duration::MAX` during a write.
    next_write: Duration,
}

impl SampleWriter {
    /// `base` is the index of the state that the disk holds.
    pub(in crate::server) fn new(base: u64) -> SampleWriter {
        SampleWriter { covered: base, last_command: (base, Duration::ZERO), next_write: Duration::ZERO }
    }
}

impl Member {
    /// Stores a sample in the background if one is due.
    pub(in crate::server) fn review_stored_sample(&mut self, common: &Common, cx: &Cx) {
        let now = cx.now();
        let stored = &self.replica.map().machine;
        let last = stored.last();
        let writer = &mut self.sample_writer;
        if writer.last_command.0 != last {
            writer.last_command = (last, now);
        }
        let is_due = last > writer.covered && now >= writer.next_write;
        if !is_due || !common.host.applies_in_turns() || self.persistence.is_full() {
            return;
        }
        let has_paused = now >= writer.last_command.1 + PAUSE;
        if let Some((index, sample)) =
            common.machine.samples.last().filter(|(index, _)| *index > writer.covered)
        {
            self.store_sample(index, move || Ok(sample.digest), Duration::ZERO, common, cx);
        } else if has_paused && is_routine_to_encode(stored) {
            match common.machine.encode_for_digest() {
                Ok((len, digest)) => {
                    let rest = PAUSE * (len / BYTES_PER_PAUSE).max(1) as u32;
                    self.store_sample(last, digest, rest, common, cx);
                }
                Err(_) => writer.covered = last, // the next compaction reports the reason
            }
        }
    }

    fn store_sample(
        &mut self,
        index: u64,
        digest: impl FnOnce() -> Result<Digest, String> + Send + 'static,
        rest: Duration,
        common: &Common,
        cx: &Cx,
    ) {
        self.sample_writer.next_write = Duration::MAX;
        let save = self.sample_saver(index, common);
        self.then(cx, unblock_disk(cx, move || save(digest()?)), move |member, _, cx, saved| {
            let writer = &mut member.sample_writer;
            match saved {
                Ok(()) => {
                    writer.covered = index;
                    writer.next_write = cx.now() + rest;
                }
                Err(why) => {
                    writer.next_write = cx.now() + rest.max(PAUSE);
                    warn_throttled(cx, "sample", why);
                }
            }
            Ok(())
        });
    }

    /// Returns the blocking work that stores the digest of the state after an applied command.
    pub(in crate::server) fn sample_saver(
        &self,
        index: u64,
        common: &Common,
    ) -> impl FnOnce(Digest) -> Result<(), String> + Send + use<> {
        let directory = common.directory.disk.clone();
        let disk = self.known.me;
        let applied = self.replica.applied_at();
        let schema = common.machine.state_schema();
        move |Digest { content, .. }| {
            let sample = StoredSample { disk, applied, index, schema, content };
            sample.save(&*directory).map_err(|error| format!("cannot write `{FILE}`: {error}"))
        }
    }
}
