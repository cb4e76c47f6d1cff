//! Fires the timers of the state machine: the leader appends a tick to the Raft log for each one that is due.
//!
//! A tick does not name its timer. It fires whichever timer is due first when the tick is applied, and
//! removes that timer in the same step. So a tick that is lost, duplicated by the next leader or overtaken by
//! a cancellation does no harm, and nothing in this file has to survive a restart.

use super::upgrades::Obstacle;
use crate::machine::envelope::Envelope;
use crate::machine::running::RunningMachine;
use crate::raft::members::short;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::machine::polling::confirm;
use crate::server::member::Member;
use crate::storage::record::Position;
use crate::support::logging::warn_throttled;
use bytes::Bytes;
use devts::membership::Life;
use devts::{Cluster, NodeId};
use std::time::Duration;

/// The maximum number of ticks in a batch. Only one batch is in the log unapplied, so this is the most timers
/// that another command waits for.
const BATCH_TICKS: usize = 256;
/// The target size of the commands that a batch fires. The last command may exceed it.
const BATCH_BYTES: usize = 256 << 10;
/// How far the time of a [`Stall`](crate::machine::clock::Stall) may run ahead before a tick records it,
/// although no timer is due. Otherwise a restart would delay the timers.
const STALL_STEP: Duration = Duration::from_secs(1);
/// The timeout of the query whether a peer can apply a batch, and the delay after timers were held back.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node needs to fire timers while it is the leader.
#[derive(Debug, Default)]
pub(super) struct Ticker {
    /// The position of the last tick that this node has appended.
    last_tick: Position,
    is_querying: bool,
    retry_at: Duration,
}

impl Ticker {
    /// Returns whether the next batch may be prepared.
    fn is_ready(&self, replica: &Replica, now: Duration) -> bool {
        let is_in_flight = self.last_tick.term == replica.term() && self.last_tick.index > replica.applied();
        !is_in_flight && !self.is_querying && now >= self.retry_at
    }
}

impl Server {
    /// Appends the next batch of ticks, if this node is the leader and a batch is needed.
    pub(crate) fn fire_timers(&mut self, cx: &mut Cx) {
        self.as_member(cx, Member::fire_timers);
    }

    pub(crate) fn publish_timer_gauges(&self, cx: &Cx) {
        let timers = self.common.machine.timers();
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
            self.common.machine.refused_timers(),
        );
    }
}

impl Member {
    fn fire_timers(&mut self, common: &mut Common, cx: &mut Cx) -> Result<(), Fault> {
        let Some(time) = self.time_for_ticks(common, cx) else { return Ok(()) };
        if !self.proposals.ticker.is_ready(&self.replica, cx.now()) {
            return Ok(());
        }
        let commands = due_commands(&common.machine, time);
        let is_stalled = common.clocks.stall.time(cx.now()).is_some();
        let must_record_time = is_stalled && time >= common.machine.time() + STALL_STEP;
        if commands.is_empty() && !must_record_time {
            return Ok(());
        }
        if let Some(why) = common.machine.compaction().why_timers_wait(&self.replica.map().machine) {
            self.hold_timers(why, common, cx);
            return Ok(());
        }
        self.fire_once_confirmed(commands, Vec::new(), time, common, cx)
    }

    /// Appends a tick for each command, and at least one, unless a node may be unable to apply them.
    fn fire_once_confirmed(
        &mut self,
        commands: Vec<Bytes>,
        mut confirmed: Vec<Life>,
        time: Duration,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        let peers = match self.obstacle(&commands, &confirmed, cx) {
            None => return self.append_ticks(commands.len().max(1), time, common, cx),
            Some(Obstacle::Absent(disk)) => {
                self.hold_timers(&self.describe_absence(disk), common, cx);
                return Ok(());
            }
            Some(Obstacle::Unconfirmed(peers)) => peers,
        };
        self.proposals.ticker.is_querying = true;
        let node = Cluster::clone(cx);
        let query = async move {
            let outcome = confirm(&node, &commands, peers, &mut confirmed, QUERY_TIMEOUT).await;
            (describe_objection(outcome), commands, confirmed)
        };
        self.then(cx, query, move |member, common, cx, (objection, commands, confirmed)| {
            member.proposals.ticker.is_querying = false;
            match objection {
                // A node may have restarted with another binary in the meantime.
                None => member.fire_once_confirmed(commands, confirmed, time, common, cx)?,
                Some(why) => member.hold_timers(&why, common, cx),
            }
            Ok(())
        });
        Ok(())
    }

    fn hold_timers(&mut self, why: &str, common: &Common, cx: &Cx) {
        self.proposals.ticker.retry_at = cx.now() + QUERY_TIMEOUT;
        let text = format!("the timers of `{}` are held back: {why}", common.machine_type.name);
        warn_throttled(cx, "held timers", text);
    }

    /// Returns the time that a tick would get now, or `None` if this node has no ticks to append.
    fn time_for_ticks(&self, Common { machine, clocks, .. }: &Common, cx: &Cx) -> Option<Duration> {
        let may_append = self.serves_as_leader() && !self.known.is_split();
        let has_ticks = !machine.timers().is_empty() && may_append && self.has_quorum_of_clocks(clocks);
        has_ticks.then(|| clocks.time(cx.wall(), cx.now(), machine.time()).max(machine.time()))
    }

    fn append_ticks(
        &mut self,
        count: usize,
        time: Duration,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        let ticks = (0..count).map(|_| Envelope { id: cx.random(), time, command: None }.encode()).collect();
        if self.append_commands(cx.id(), self.replica.term(), ticks, common).count > 0 {
            self.proposals.ticker.last_tick = self.replica.last();
        }
        self.advance(common, cx)
    }
}

/// Returns the commands of the first batch of timers that are due at `time`.
fn due_commands(machine: &RunningMachine, time: Duration) -> Vec<Bytes> {
    let mut commands = Vec::new();
    let mut bytes = 0;
    for (_, timer) in machine.timers().iter().take(BATCH_TICKS) {
        if timer.due > time || bytes >= BATCH_BYTES {
            break;
        }
        bytes += timer.command.len();
        commands.push(timer.command.clone());
    }
    commands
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
