//! Measures how long commits, fsyncs and the state machine take.

use crate::raft::replica::Replica;
use crate::server::context::Cx;
use devts::__private::Histogram;
use std::time::Duration;

#[derive(Debug, Default)]
pub(in crate::server) struct Latencies {
    commit: Histogram,
    pub(in crate::server) fsync: Histogram,
    pub(in crate::server) apply: Histogram,
    /// The term and the index of the entry whose commit is being timed, and when it was appended. Timing one
    /// entry at a time keeps the cost independent of the number of commands.
    probe: Option<(u64, u64, Duration)>,
    /// The last index that has been seen. An entry that was appended earlier cannot be timed from its start.
    last_seen: u64,
}

impl Latencies {
    /// Called after a replica may have appended or committed entries.
    pub(in crate::server) fn observe_commits(&mut self, replica: &Replica, cx: &Cx) {
        self.probe.take_if(|(term, ..)| *term != replica.term() || !replica.is_leader());
        if let Some((.., appended)) = self.probe.take_if(|(_, index, _)| *index <= replica.committed()) {
            self.commit.record(cx.now() - appended);
        }
        let last = replica.last().index;
        if std::mem::replace(&mut self.last_seen, last) < last && replica.is_leader() {
            self.probe.get_or_insert_with(|| (replica.term(), last, cx.now()));
        }
    }

    pub(in crate::server) fn publish(&self, cx: &Cx) {
        let text = "sampled entries that this leader has committed within `le` seconds of appending them";
        self.commit.publish("devts_store_commit_seconds_bucket", text, cx);
        let text = "writes to the Raft log that were durable within `le` seconds";
        self.fsync.publish("devts_store_fsync_seconds_bucket", text, cx);
        let text = "batches of commands that the state machine has applied within `le` seconds";
        self.apply.publish("devts_store_apply_seconds_bucket", text, cx);
    }
}
