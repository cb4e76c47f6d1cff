//! `devts top`: prints the event and call rates of all members once per second.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::instances::has_shared_address;
use crate::kinds;
use crate::nodes::Nodes;
use crate::output::{BAD, bytes, json, line};
use crate::table::{Cell, truncated_table};
use crate::terminal;
use devts::NodeId;
use devts::remote::StatsFrom;
use futures_util::{FutureExt, StreamExt, stream};
use serde::Serialize;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The maximum number of members to query concurrently.
const MAX_CONCURRENT_QUERIES: usize = 64;
/// The number of screen lines reserved for the header and the cursor.
const RESERVED_LINES: usize = 2;

/// Show the activity of all members, refreshed every second, until Ctrl-C
///
/// Nodes that share an address are shown as one instance. Its figures are the sums over its nodes, except for
/// received events and the slowest peer, which are the maximum.
#[derive(clap::Args, Debug)]
pub(crate) struct Top {
    #[command(flatten)]
    access: Access,
    /// Exit after this many refreshes
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// Show each node of an instance separately, as `--json` always does
    #[arg(long)]
    nodes: bool,
}

/// The statistics of one member. Rates are averaged over the time since the previous refresh.
#[derive(Default, Serialize)]
struct Row {
    node: String,
    #[serde(skip)]
    name: String,
    #[serde(skip)]
    address: Option<SocketAddr>,
    kind: String,
    /// The reason why the statistics could not be fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    emitted_per_second: f64,
    received_per_second: f64,
    calls_per_second: f64,
    /// The size in bytes of the events and calls that are waiting for this member's handlers.
    unhandled: u64,
    /// The number of events that this member's slowest peer is missing.
    lag: u64,
}

/// The headers of the first two columns, depending on what a row describes.
type Subject = [&'static str; 2];
const NODE: Subject = ["node", "kind"];
const INSTANCE: Subject = ["instance", "kinds"];

/// Each member's counters at the previous refresh, with the time at which they were received.
type Counters = BTreeMap<NodeId, (Instant, StatsFrom)>;

impl Top {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.run_as_guest(async |guest| self.show(guest).await).await
    }

    async fn show(&self, guest: &Guest) -> Result<(), Failure> {
        let nodes = Nodes::of(guest).await?;
        let tables = async {
            let mut before = Counters::new();
            self.rows(guest, &nodes, &mut before).await; // take a baseline for the first rates
            let mut printed = 0;
            while self.count != Some(printed) {
                guest.sleep(Duration::from_secs(1)).await;
                let rows = self.rows(guest, &nodes, &mut before).await;
                if self.access.json {
                    json(&rows)?;
                } else if self.nodes || !has_shared_address(&guest.view()) {
                    print(NODE, &rows, printed == 0)?;
                } else {
                    print(INSTANCE, &by_instance(&rows), printed == 0)?;
                }
                printed += 1;
            }
            Ok(())
        };
        guest.until_stopped(None, tables).await
    }

    async fn rows(&self, guest: &Guest, nodes: &Nodes, before: &mut Counters) -> Vec<Row> {
        let members = guest.members();
        let view = guest.view(); // before the queries, during which a member can fail
        let query = |member| guest.stats_of(member).map(|response| (response, Instant::now()));
        let responses = query_all(&members, query).await;
        let mut after = Counters::new();
        let mut rows = Vec::new();
        for (node, (response, now)) in members.into_iter().zip(responses) {
            let member = view.member(node);
            let mut row = Row {
                node: node.to_string(),
                name: nodes.name(node),
                address: member.map(|member| member.address),
                kind: member.map(|member| member.kind.clone()).unwrap_or_default(),
                ..Row::default()
            };
            match response {
                Ok(stats) => {
                    row.fill(now, &stats, before.get(&node), guest.id());
                    after.insert(node, (now, stats));
                }
                Err(error) => row.error = Some(guest.reason(&error)),
            }
            rows.push(row);
        }
        *before = after;
        rows
    }
}

/// Queries all members with bounded concurrency, and returns the responses in the order of `members`.
async fn query_all<A: Future>(members: &[NodeId], query: impl Fn(NodeId) -> A) -> Vec<A::Output> {
    let numbered = members.iter().enumerate();
    let queries = numbered.map(|(number, member)| query(*member).map(move |response| (number, response)));
    let mut responses: Vec<_> =
        stream::iter(queries).buffer_unordered(MAX_CONCURRENT_QUERIES).collect().await;
    responses.sort_by_key(|(number, _)| *number);
    responses.into_iter().map(|(_, response)| response).collect()
}

impl Row {
    /// Computes the statistics, excluding the one call per refresh that this guest makes itself.
    fn fill(&mut self, now: Instant, stats: &StatsFrom, before: Option<&(Instant, StatsFrom)>, me: NodeId) {
        let count = |stats: &StatsFrom, name: &str| stats.counters.get(name).copied().unwrap_or(0);
        let rate = |name: &str, own_calls: u64| {
            before.map_or(0.0, |(then, before)| {
                let more = count(stats, name).saturating_sub(count(before, name) + own_calls);
                more as f64 / now.duration_since(*then).as_secs_f64()
            })
        };
        self.emitted_per_second = rate("events_emitted", 0);
        self.received_per_second = rate("events_delivered", 0);
        self.calls_per_second = rate("calls_delivered", 1);
        let peers = stats.peers.iter().filter(|peer| peer.node != me);
        self.unhandled = peers.map(|peer| peer.unhandled).sum();
        self.lag =
            stats.peers.iter().filter(|peer| peer.member).filter_map(|peer| peer.lacks).max().unwrap_or(0);
    }
}

/// Combines the rows of the nodes at each address.
fn by_instance(rows: &[Row]) -> Vec<Row> {
    let mut by_address: BTreeMap<SocketAddr, Vec<&Row>> = BTreeMap::new();
    for row in rows {
        let Some(address) = row.address else { continue }; // no longer a member
        by_address.entry(address).or_default().push(row);
    }
    let combine = |(address, rows): (SocketAddr, Vec<&Row>)| Row {
        name: address.to_string(),
        kind: kinds::abridge(rows.iter().map(|row| &*row.kind)),
        error: rows.iter().find_map(|row| row.error.clone()),
        emitted_per_second: rows.iter().map(|row| row.emitted_per_second).sum(),
        // Every node receives every event, so a sum would count each event several times.
        received_per_second: rows.iter().map(|row| row.received_per_second).fold(0.0, f64::max),
        calls_per_second: rows.iter().map(|row| row.calls_per_second).sum(),
        unhandled: rows.iter().map(|row| row.unhandled).sum(),
        lag: rows.iter().map(|row| row.lag).max().unwrap_or(0),
        ..Row::default()
    };
    by_address.into_iter().map(combine).collect()
}

/// Prints the table. On a terminal, it replaces the previous table and is truncated to fit the screen.
fn print(subject: Subject, rows: &[Row], is_first: bool) -> Result<(), Failure> {
    let Some(screen) = terminal::screen() else { return line(render_rows(subject, rows, usize::MAX) + "\n") };
    let capacity = screen.height.saturating_sub(RESERVED_LINES);
    if rows.len() <= capacity {
        return terminal::replace(&render_rows(subject, rows, screen.width), is_first);
    }
    let visible = capacity.saturating_sub(1);
    let text = format!(
        "{}\nand {} more",
        render_rows(subject, &rows[..visible], screen.width),
        rows.len() - visible
    );
    terminal::replace(&text, is_first)
}

fn render_rows([name, kind]: Subject, rows: &[Row], width: usize) -> String {
    let cells = |row: &Row| {
        let figures = [
            format!("{:.0}", row.emitted_per_second),
            format!("{:.0}", row.received_per_second),
            format!("{:.0}", row.calls_per_second),
            bytes(row.unhandled as f64),
            row.lag.to_string(),
        ];
        let [emitted, received, calls, unhandled, lag] = match &row.error {
            Some(error) => ["-".into(), "-".into(), "-".into(), "-".into(), Cell::styled(error, BAD)],
            None => figures.map(Cell::from),
        };
        [(&row.name).into(), (&row.kind).into(), emitted, received, calls, unhandled, lag]
    };
    let head = [name, kind, "emitted/s", "received/s", "calls/s", "unhandled", "slowest peer lacks"];
    truncated_table(width, head, rows.iter().map(cells))
}

#[cfg(test)]
mod tests {
    use super::{MAX_CONCURRENT_QUERIES, Row, by_instance, query_all};
    use devts::NodeId;
    use std::cell::Cell;
    use std::future::poll_fn;
    use std::task::Poll;

    #[test]
    fn instance_sums_emitted_events_but_counts_received_events_once() {
        let row = |kind: &str, emitted_per_second, received_per_second| Row {
            address: Some(([127, 0, 0, 1], 2233).into()),
            kind: kind.into(),
            emitted_per_second,
            received_per_second,
            ..Row::default()
        };
        let [instance] = &by_instance(&[row("kv", 1.0, 12.0), row("chat", 2.0, 11.0)])[..] else { panic!() };
        assert_eq!((&*instance.name, &*instance.kind), ("127.0.0.1:2233", "chat, kv"));
        assert_eq!((instance.emitted_per_second, instance.received_per_second), (3.0, 12.0));
    }

    /// The first member responds last, which must neither stall the other queries nor reorder the results.
    #[test]
    fn all_members_are_queried_with_bounded_concurrency() {
        let members: Vec<NodeId> = (1..=200).filter_map(NodeId::new).collect();
        let started = Cell::new(0);
        let in_flight = Cell::new(0);
        let peak = Cell::new(0);
        let started = &started;
        let in_flight = &in_flight;
        let peak = &peak;
        let query = |member: NodeId| {
            started.set(started.get() + 1);
            in_flight.set(in_flight.get() + 1);
            peak.set(in_flight.get().max(peak.get()));
            poll_fn(move |cx| {
                if member.get() == 1 && started.get() < 200 {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                in_flight.set(in_flight.get() - 1);
                Poll::Ready(member)
            })
        };
        let responses = devts::block_on(async { Ok(query_all(&members, query).await) });
        assert_eq!(responses.unwrap(), members);
        assert_eq!((in_flight.get(), peak.get()), (0, MAX_CONCURRENT_QUERIES));
    }
}
