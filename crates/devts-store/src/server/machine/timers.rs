//! Fires the timers of the state machine: the leader appends a tick to the Raft log for each one that is due.
//!
//! A tick does not name its timer. It fires whichever timer is due first when the tick is applied, and
//! removes that timer in the same step. So a tick that is lost, duplicated by the next leader or overtaken by
//! a cancellation does no harm, and nothing in this file has to survive a restart.

use super::polling::confirm;
use super::upgrades::Obstacle;
use crate::machine::clock::Stall;
use crate::machine::format::{CommandEnvelope, encode};
use crate::raft::members::short;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::proposal::{Command, Proposal};
use crate::storage::record::Position;
use crate::support::logging::warn_throttled;
use bytes::Bytes;
use devts::membership::Life;
use devts::{Cluster, NodeId};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::machine::timers";

/// The maximum number of ticks in a batch. Only one batch is in the log unapplied, so this is the most timers
/// that another command waits for.
const BATCH_TICKS: usize = 256;
/// The target size of the commands that a batch fires. The last command may exceed it.
const BATCH_BYTES: usize = 256 << 10;
/// How far the time of a [`Stall`] may run ahead before a tick records it, although no timer is due.
const STALL_STEP: Duration = Duration::from_secs(1);
/// The timeout of the query whether a peer can apply a batch, and the delay after timers were held back.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node needs to fire timers while it is the leader.
#[derive(Debug, Default)]
pub(crate) struct Ticker {
    /// The position of the last tick that this node has appended.
    last_tick: Position,
    is_querying: bool,
    retry_at: Duration,
    stall: Stall,
}

impl Server {
    /// Appends the next batch of ticks, if this node is the leader and a batch is needed.
    pub(crate) fn fire_timers(&mut self, cx: &mut Cx) {
        let Some(time) = self.time_for_ticks(cx) else { return };
        let Some(replica) = &self.replica else { return };
        let Ticker { last_tick, is_querying, retry_at, .. } = self.ticker;
        let is_in_flight = last_tick.term == replica.term() && last_tick.index > replica.applied();
        if is_in_flight || is_querying || cx.now() < retry_at {
            return;
        }
        let commands = self.due_commands(time);
        let must_record_time = self.ticker.stall.is_active() && time >= self.machine.time() + STALL_STEP;
        if commands.is_empty() && !must_record_time {
            return;
        }
        if let Some(why) =
            self.map_at(0).and_then(|map| self.machine.compaction().why_timers_wait(&map.machine))
        {
            return self.hold_timers(why, cx);
        }
        self.fire_once_confirmed(commands, Vec::new(), time, cx);
    }

    /// Appends a tick for each command, and at least one, unless a node may be unable to apply them.
    fn fire_once_confirmed(
        &mut self,
        commands: Vec<Bytes>,
        mut confirmed: Vec<Life>,
        time: Duration,
        cx: &mut Cx,
    ) {
        let peers = match self.obstacle(&commands, &confirmed, cx) {
            None => return self.append_ticks(commands.len().max(1), time, cx),
            Some(Obstacle::Absent(disk)) => return self.hold_timers(&self.describe_absence(disk), cx),
            Some(Obstacle::Unconfirmed(peers)) => peers,
        };
        self.ticker.is_querying = true;
        let node = Cluster::clone(cx);
        let query = async move {
            let outcome = confirm(&node, &commands, peers, &mut confirmed, QUERY_TIMEOUT).await;
            (describe_objection(outcome), commands, confirmed)
        };
        cx.then(query, move |server, cx, (objection, commands, confirmed)| {
            server.ticker.is_querying = false;
            match objection {
                // A node may have restarted with another binary in the meantime.
                None => server.fire_once_confirmed(commands, confirmed, time, cx),
                Some(why) => server.hold_timers(&why, cx),
            }
        });
    }

    fn hold_timers(&mut self, why: &str, cx: &Cx) {
        self.ticker.retry_at = cx.now() + QUERY_TIMEOUT;
        let text = format!("the timers of `{}` are held back: {why}", self.machine_type.name);
        warn_throttled(cx, LOG_TARGET, "held timers", text);
    }

    /// Returns the time that a tick would get now, or `None` if this node has no ticks to append.
    fn time_for_ticks(&mut self, cx: &Cx) -> Option<Duration> {
        if self.machine.timers().is_empty() || self.refusal(None).is_some() || !self.has_quorum_of_clocks() {
            self.ticker.stall = Stall::default();
            return None;
        }
        let agreed = self.machine.time();
        let median = self.clocks.median(cx.wall(), cx.now(), agreed);
        Some(self.ticker.stall.time(median, agreed, cx.now()))
    }

    /// Returns the commands of the first batch of timers that are due at `time`.
    fn due_commands(&self, time: Duration) -> Vec<Bytes> {
        let mut commands = Vec::new();
        let mut bytes = 0;
        for (_, timer) in self.machine.timers().iter().take(BATCH_TICKS) {
            if timer.due > time || bytes >= BATCH_BYTES {
                break;
            }
            bytes += timer.command.len();
            commands.push(timer.command.clone());
        }
        commands
    }

    fn append_ticks(&mut self, count: usize, time: Duration, cx: &mut Cx) {
        let Some(term) = self.replica.as_ref().map(Replica::term) else { return };
        for _ in 0..count {
            let payload =
                encode(&CommandEnvelope::Tick { id: cx.random(), time }).expect("numbers always encode");
            let tick = Proposal::Command(Command { term, payload });
            if self.refusal(Some(&tick)).is_some() {
                break;
            }
            self.ticker.last_tick = self.append(tick, None);
        }
        self.advance(cx);
    }

    pub(crate) fn publish_timer_gauges(&self, cx: &Cx) {
        let timers = self.machine.timers();
        cx.set_gauge(
            "devts_store_timers_pending",
            "pending timers of the state machine",
            timers.len() as u64,
        );
        let overdue = timers.iter().next().map(|(_, first)| self.time(cx).saturating_sub(first.due));
        cx.set_gauge(
            "devts_store_timers_overdue_seconds",
            "how long the first pending timer has been due",
            overdue.unwrap_or_default().as_secs(),
        );
        cx.set_gauge(
            "devts_store_timers_refused",
            "timers that could not be set, since this node started",
            self.machine.refused_timers(),
        );
    }
}

/// Returns why the outcome of [`confirm`] holds the timers back, if it does.
fn describe_objection(outcome: Result<Vec<NodeId>, NodeId>) -> Option<String> {
    Some(match outcome {
        Ok(silent) => format!("node {} has not confirmed that it can apply them", short(*silent.first()?)),
        Err(peer) => format!(
            "the binary of node {} cannot decode the command of a due one. Upgrade or stop that node",
            short(peer)
        ),
    })
}
