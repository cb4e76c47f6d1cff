//! Opens outgoing connections and reports them to the driver. Each dial runs in its own task.

use crate::driver::descriptors;
use crate::node_core::Core;
use crate::node_core::lookups::resolve;
use crate::queues::report::{Dialled, Report};
use crate::sync::within;
use devts_proto::LinkId;
use devts_proto::engine::DialFailure;
use devts_rt::Stream;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use log::Level;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of addresses that one dial of a host name tries.
const MAX_ADDRESSES: usize = 32;
/// The connect timeout for one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often, and at which interval, a connection within this machine is checked before it counts as refused.
/// Each check gives the reactor a turn, so a process that was paused does not miss a connection that is open.
const LOCAL_CHECKS: (u32, Duration) = (5, Duration::from_millis(20));
/// The delay before the next address is dialled in parallel, as recommended by RFC 8305 (Happy Eyeballs).
const STAGGER: Duration = Duration::from_millis(250);

/// What to dial.
#[derive(Debug)]
pub(super) enum DialTarget {
    Seed {
        name: String,
        /// The number of earlier dials to this seed.
        before: usize,
        /// Whether this node has joined. If so, the addresses of members are skipped.
        joined: bool,
    },
    Address(SocketAddr),
}

/// Spawns a task that dials `goal` and reports the result to the driver.
pub(super) fn dial(core: &Arc<Core>, link: LinkId, goal: DialTarget) {
    let task_core = core.clone();
    core.tasks.spawn(async move {
        let result = connect(&task_core, goal).await;
        task_core.counted().dialled(&result);
        // The report is refused if too many connections are pending. The dial then counts as failed.
        if !task_core.report(Report::Dialled(link, result)) {
            task_core.report_always(Report::Dialled(link, Err(DialFailure::Unreachable)));
        }
    });
}

async fn connect(core: &Core, goal: DialTarget) -> Result<Dialled, DialFailure> {
    match goal {
        DialTarget::Address(address) => dial_staggered(core, [address]).await,
        DialTarget::Seed { name, before, joined } => {
            let all = resolve(core, &name).await;
            let mut others = addresses_to_dial(core, &all, joined);
            match all.is_empty() {
                true if core.lookups.is_awaited(core, &name) => return Err(DialFailure::Unresolved),
                false if others.is_empty() => return Err(DialFailure::Known),
                _ => {}
            }
            let first = first(before, others.len());
            others.rotate_left(first);
            core.lookups.sort_untried_first(&name, &mut others);
            let dialled = dial_staggered(core, others.into_iter().take(MAX_ADDRESSES)).await?;
            core.lookups.note_dialled(&name, dialled.to);
            Ok(dialled)
        }
    }
}

/// Returns the index of the first address to try, given the number of earlier dials.
///
/// Each dial continues where the previous one stopped. Once all addresses have been tried, the starting point
/// shifts by one. Otherwise an address that accepts connections but never completes a handshake could win
/// every time.
fn first(before: usize, addresses: usize) -> usize {
    let dials = addresses.div_ceil(MAX_ADDRESSES).max(1);
    ((before % dials) * MAX_ADDRESSES + before / dials) % addresses.max(1)
}

/// Dials the addresses in parallel, each `STAGGER` after the previous one, and returns the first stream.
async fn dial_staggered(
    core: &Core,
    addresses: impl IntoIterator<Item = SocketAddr>,
) -> Result<Dialled, DialFailure> {
    let mut addresses = addresses.into_iter();
    let mut dials = FuturesUnordered::new();
    let mut failure = DialFailure::Unreachable;
    loop {
        let next = addresses.next();
        let delay = if next.is_some() { STAGGER } else { CONNECT_TIMEOUT };
        dials.extend(next.map(|address| dial_one(core, address)));
        match within(&*core.runtime, delay, dials.next()).await {
            Some(Some(Ok(dialled))) => return Ok(dialled),
            Some(Some(Err(DialFailure::Refused))) => failure = DialFailure::Refused,
            Some(None) => return Err(failure),
            Some(Some(Err(_))) | None => {}
        }
    }
}

async fn dial_one(core: &Core, address: SocketAddr) -> Result<Dialled, DialFailure> {
    let timeout = CONNECT_TIMEOUT.saturating_add(core.transport.refusal_delay());
    let error = match within(&*core.runtime, timeout, pin!(open_stream(core, address))).await {
        Some(Ok(stream)) => return Ok(Dialled { stream, to: address }),
        Some(Err(error)) => error,
        None => io::ErrorKind::TimedOut.into(),
    };
    descriptors::failed(core, &error);
    core.log_line(Level::Debug, "devts::transport", format_args!("cannot connect to {address}: {error}"));
    let refused = error.kind() == io::ErrorKind::ConnectionRefused;
    Err(if refused { DialFailure::Refused } else { DialFailure::Unreachable })
}

/// Connects to an address. Other nodes of this process are reached locally, because a machine behind NAT
/// often cannot reach its own advertised address.
async fn open_stream(core: &Core, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
    let local = core.addresses.shared_port.get().filter(|_| address == core.address());
    let Some((last, preferred)) = local.and_then(|local| local.split_last()) else {
        return connect_to(core, address).await;
    };
    for address in preferred {
        if let Ok(stream) = connect_to(core, *address).await {
            return Ok(stream);
        }
    }
    connect_to(core, *last).await
}

/// Does not wait for a transport that reports refusals late if the address is on this machine. No packet gets
/// lost there, and the OS accepts a connection at once, even for a process that hangs.
async fn connect_to(core: &Core, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
    let mut connecting = core.transport.connect(address);
    if core.transport.refusal_delay().is_zero() || !is_on_this_machine(core, address) {
        return connecting.await;
    }
    let (checks, interval) = LOCAL_CHECKS;
    for _ in 0..checks {
        if let Some(result) = within(&*core.runtime, interval, &mut connecting).await {
            return result;
        }
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

fn is_on_this_machine(core: &Core, address: SocketAddr) -> bool {
    address.ip().is_loopback() || core.transport.local_ip(address).is_ok_and(|local| local == address.ip())
}

/// Filters the addresses of a seed name down to those worth dialling. Removes this node's own address and,
/// after the join, those of members.
fn addresses_to_dial(core: &Core, addresses: &[SocketAddr], joined: bool) -> Vec<SocketAddr> {
    let view = core.views.view();
    let known = |address: &SocketAddr| joined && view.iter().any(|member| member.address == *address);
    let own = core.address();
    let is_own = |address: &SocketAddr| addresses.len() > 1 && *address == own;
    addresses.iter().filter(|address| !is_own(address) && !known(address)).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::{MAX_ADDRESSES, first};

    #[test]
    fn repeated_dials_rotate_through_all_addresses() {
        for addresses in 1..=100usize {
            let dials = addresses.div_ceil(MAX_ADDRESSES);
            let tried = (0..dials).flat_map(|before| {
                (0..MAX_ADDRESSES).map(move |next| (first(before, addresses) + next) % addresses)
            });
            assert_eq!(tried.collect::<std::collections::BTreeSet<_>>().len(), addresses);
            let firsts = (0..dials * addresses).map(|before| first(before, addresses));
            assert_eq!(firsts.collect::<std::collections::BTreeSet<_>>().len(), addresses);
        }
        assert_eq!(first(7, 0), 0);
    }
}
