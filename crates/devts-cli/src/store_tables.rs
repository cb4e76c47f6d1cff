//! The text of `devts store status`: a table of replicas for each store, or one line for each of many stores.

use crate::kinds;
use crate::output::{BAD, BOLD, GOOD, WARNING, bytes, format_duration, one_line};
use crate::table::{Cell, table};
use anstyle::Style;
use devts::remote::Names;
use devts_nodes::store::__private::{Health, ReplicaOverview, Role, StoreOverview};
use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

/// The tables of this many stores fit on a screen.
pub(crate) const MAX_TABLES: usize = 4;

pub(crate) fn render(stores: &[StoreOverview], now: Duration) -> String {
    if stores.len() > MAX_TABLES {
        return render_summary(stores);
    }
    stores.iter().map(|store| render_store(store, now)).collect::<Vec<_>>().join("\n\n")
}

fn style_of(health: Health) -> Style {
    match health {
        Health::Healthy => GOOD,
        Health::Degraded => WARNING,
        Health::Unavailable => BAD,
    }
}

fn render_summary(stores: &[StoreOverview]) -> String {
    let mut stores = Vec::from_iter(stores);
    stores.sort_by_key(|store| kinds::order(&store.kind));
    let counts = [Health::Healthy, Health::Degraded, Health::Unavailable].into_iter().filter_map(|health| {
        let count = stores.iter().filter(|store| store.health == health).count();
        let style = style_of(health);
        (count > 0).then(|| format!("{style}{count} {health}{style:#}"))
    });
    let counts = Vec::from_iter(counts).join(", ");
    let head = ["store", "health", "leader", "voters ready", "others ready", "behind"];
    let mut lines = vec![
        format!("{BOLD}{} stores{BOLD:#}: {counts}. `--via KIND` shows the replicas of one", stores.len()),
        table(head, stores.iter().map(|store| store_row(store))),
    ];
    lines.extend(shared_problems(&stores));
    lines.join("\n")
}

fn store_row(store: &StoreOverview) -> [Cell; 6] {
    let votes = |replica: &&ReplicaOverview| matches!(replica.role, Role::Leader | Role::Voter);
    let (voters, others): (Vec<_>, Vec<_>) = store.replicas.iter().partition(votes);
    let ready_of = |replicas: &[&ReplicaOverview], total: u64| {
        let ready = replicas.iter().filter(|replica| replica.problem.is_none()).count() as u64;
        let style = if ready < total { WARNING } else { Style::new() };
        if total == 0 { "-".into() } else { Cell::styled(format!("{ready} of {total}"), style) }
    };
    [
        (&store.kind).into(),
        Cell::styled(store.health, style_of(store.health)),
        or_dash(store.leader),
        ready_of(&voters, store.voters),
        ready_of(&others, others.len() as u64),
        or_dash(store.replicas.iter().filter_map(|replica| replica.behind).max()),
    ]
}

/// Lists each problem once, because an instance that fails affects all its stores in the same way.
fn shared_problems(stores: &[&StoreOverview]) -> impl Iterator<Item = String> {
    let mut affected = BTreeMap::<String, Vec<&StoreOverview>>::new();
    for store in stores.iter().filter(|store| store.health != Health::Healthy) {
        let reasons =
            if store.problems.is_empty() { slice::from_ref(&store.summary) } else { &store.problems };
        reasons.iter().for_each(|reason| affected.entry(without_node_ids(reason)).or_default().push(store));
    }
    affected.into_iter().map(|(problem, stores)| {
        let style = style_of(stores.iter().map(|store| store.health).max().unwrap_or(Health::Degraded));
        let kinds = kinds::abridge(stores.iter().map(|store| &*store.kind));
        format!("{style}!{style:#} {}: {}", one_line(&kinds), one_line(&problem))
    })
}

/// Shortens `node 8dcf at ADDRESS` to the address, because each store of an instance has another node id.
fn without_node_ids(text: &str) -> String {
    let mut pieces = text.split("node ");
    let start = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(start, |text, piece| match piece.split_once(" at ") {
        Some((id, address)) if id.bytes().all(|byte| byte == b'n' || byte.is_ascii_hexdigit()) => {
            text + address
        }
        _ => text + "node " + piece,
    })
}

fn or_dash(value: Option<impl ToString>) -> Cell {
    value.map_or_else(|| "-".into(), |value| value.to_string().into())
}

fn render_store(store: &StoreOverview, now: Duration) -> String {
    let style = style_of(store.health);
    let kind = one_line(&store.kind);
    let mut lines =
        vec![format!("{BOLD}{kind}{BOLD:#} is {style}{}{style:#}: {}", store.health, store.summary)];
    let has_zones = store.replicas.iter().any(|replica| replica.zone.is_some());
    let address = if has_zones { "address (zone)" } else { "address" };
    let head = ["node", address, "role", "state", "applied", "behind", "log", "transfer", "compared"];
    lines.push(table(head, store.replicas.iter().map(|replica| replica_row(replica, now))));
    lines.extend(store.problems.iter().map(|problem| format!("{style}!{style:#} {}", one_line(problem))));
    lines.join("\n")
}

fn replica_row(replica: &ReplicaOverview, now: Duration) -> [Cell; 9] {
    let style = match (&replica.problem, replica.can_serve) {
        (None, _) => GOOD,
        (Some(_), true) => WARNING,
        (Some(_), false) => BAD,
    };
    let transfer = replica.transfer_bytes.map(|done| match replica.transfer_size {
        Some(size) => format!("{} of {}", bytes(done as f64), bytes(size as f64)),
        None => bytes(done as f64),
    });
    let age = |at| format_duration(now.saturating_sub(Duration::from_millis(at)).as_secs_f64());
    let compared = match replica.compared_at {
        _ if replica.differs => Cell::styled("differs", BAD),
        at => or_dash(at.map(|at| format!("equal, {} ago", age(at)))),
    };
    let zone = replica.zone.as_ref().map(|zone| format!(" ({zone})")).unwrap_or_default();
    let behind = replica.behind.map_or_else(|| "-".into(), |behind| behind.to_string());
    [
        or_dash(replica.node.map(|node| Names::among([]).of(node).to_string())),
        or_dash(replica.address.map(|address| format!("{address}{zone}"))),
        replica.role.into(),
        Cell::styled(replica.state, style),
        or_dash(replica.applied),
        Cell::styled(behind, if replica.problem.is_some() { style } else { Style::new() }),
        or_dash(replica.log_bytes.map(|len| bytes(len as f64))),
        or_dash(transfer),
        compared,
    ]
}

#[cfg(test)]
mod tests {
    use super::without_node_ids;

    #[test]
    fn only_a_node_with_an_address_loses_its_id() {
        let text =
            "this node waits at most 3 s. Restart node 8dcf at 10.0.0.1:2233 and node n2 at [::1]:2233";
        assert_eq!(
            without_node_ids(text),
            "this node waits at most 3 s. Restart 10.0.0.1:2233 and [::1]:2233"
        );
    }
}
