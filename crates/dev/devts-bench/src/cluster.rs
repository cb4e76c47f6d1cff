//! Implements the devts side of the benchmark, with default settings: an emitter, and receivers that count
//! events and respond to requests.

use crate::Result;
use crate::meter;
use crate::pair::{self, Client, IN_FLIGHT};
use crate::payload::{AskLarge, AskSmall, Large, Payload, Small};
use devts::security::Keyring;
use devts::{Builder, Context, Event, Node, NodeHandle, NodeId};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Announces how many events will follow.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("bench.begin")]
struct Begin {
    count: u64,
}

/// Reports that a receiver has handled the last event.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("bench.done")]
struct Done {
    /// Its CPU time since [`Begin`].
    used: Duration,
}

/// A node that counts events and responds to requests.
#[derive(Debug)]
struct Receiver {
    size: usize,
    count: u64,
    handled: u64,
    cpu_at_start: Duration,
}

impl Receiver {
    fn new(size: usize) -> Receiver {
        Receiver { size, count: 0, handled: 0, cpu_at_start: meter::cpu() }
    }

    #[inline]
    fn count<E: Payload>(&mut self, event: &E, cx: &mut Context<Self>) -> devts::Result {
        pair::check(event, self.handled, self.size);
        self.handled += 1;
        if self.handled == self.count {
            cx.emit(Done { used: meter::cpu() - self.cpu_at_start })?;
        }
        Ok(())
    }
}

#[devts::node("bench.receiver")]
impl Node for Receiver {
    #[on]
    fn begin(&mut self, event: Begin) {
        *self = Receiver { count: event.count, ..Receiver::new(self.size) };
    }

    #[on]
    fn small(&mut self, event: Small, cx: &mut Context<Self>) -> devts::Result {
        self.count(&event, cx)
    }

    #[on]
    fn large(&mut self, event: Large, cx: &mut Context<Self>) -> devts::Result {
        self.count(&event, cx)
    }

    #[on]
    fn ask_small(&mut self, ask: AskSmall) -> Small {
        ask.0
    }

    #[on]
    fn ask_large(&mut self, ask: AskLarge) -> Large {
        ask.0
    }
}

/// A node that collects the receivers' reports.
#[derive(Debug)]
struct Emitter {
    done: async_channel::Sender<Duration>,
}

#[devts::node("bench.emitter")]
impl Node for Emitter {
    #[on]
    fn done(&mut self, event: Done) -> devts::Result {
        Ok(self.done.try_send(event.used)?)
    }
}

/// Enables TLS with a fixed cluster key if `secured` is set.
fn secure<N: Node>(node: Builder<N>, secured: bool) -> Result<Builder<N>> {
    let key = format!("devtskey1_{}8a9136aa", "00".repeat(32)); // with its checksum
    Ok(if secured { node.security(key.parse::<Keyring>()?) } else { node })
}

/// Runs a receiver until the process exits. If `port` is `None`, it starts a new cluster.
pub(crate) async fn serve(
    port: Option<u16>,
    size: usize,
    secured: bool,
    started: impl FnOnce(u16),
) -> Result {
    let node = secure(devts::join(port, Receiver::new(size)), secured)?.await?;
    started(node.address().port());
    Ok(node.stopped().await?)
}

/// Starts an idle node, and returns its handle. If `port` is `None`, it starts a new cluster.
pub(crate) async fn idle(port: Option<u16>) -> Result<NodeHandle<impl Node>> {
    Ok(devts::join(port, Receiver::new(16)).await?)
}

/// The emitter's side of the devts benchmark.
#[derive(Debug)]
pub(crate) struct DevtsClient {
    node: NodeHandle<Emitter>,
    receivers: Vec<NodeId>,
    done: async_channel::Receiver<Duration>,
    size: usize,
}

impl DevtsClient {
    /// Joins through `port` and waits until all receivers are in the view.
    pub(crate) async fn join(port: u16, receivers: usize, size: usize, secured: bool) -> Result<DevtsClient> {
        let (sender, done) = async_channel::bounded(receivers);
        let node = secure(devts::join(port, Emitter { done: sender }), secured)?.must_join().await?;
        let mut changes = node.membership();
        let receivers = loop {
            changes.next().await.ok_or("the emitter has stopped")?;
            let view = node.view();
            let found = view.iter().filter(|member| member.kind == "bench.receiver");
            let found: Vec<NodeId> = found.map(|member| member.id).collect();
            if found.len() == receivers {
                break found;
            }
        };
        Ok(DevtsClient { receivers, node, done, size })
    }

    /// Sequentially issues every [`IN_FLIGHT`]th request, starting at `first`.
    async fn ask_in_turn<E: Payload>(&self, event: &E, first: u64, count: u64) -> Result {
        for number in (first..count).step_by(IN_FLIGHT as usize) {
            let answer = self.node.request(self.receivers[0], event.numbered(number).ask()).await?;
            pair::check(&answer, number, self.size);
        }
        Ok(())
    }
}

impl<E: Payload> Client<E> for DevtsClient {
    async fn one_way(&mut self, count: u64) -> Result<Duration> {
        let event = E::sized(self.size);
        self.node.emit(Begin { count }).await?;
        for number in 0..count {
            self.node.emit(event.numbered(number)).await?;
        }
        let mut used = Duration::ZERO;
        for _ in &self.receivers {
            used += self.done.recv().await?;
        }
        Ok(used)
    }

    async fn begin_echo(&mut self, _: u64) -> Result {
        // The receiver needs no announcement to respond to requests.
        Ok(())
    }

    async fn echo(&mut self, event: E) -> Result<E> {
        Ok(self.node.request(self.receivers[0], event.ask()).await?)
    }

    async fn echo_many(&mut self, event: E, count: u64) -> Result {
        try_join_all((0..IN_FLIGHT).map(|first| self.ask_in_turn(&event, first, count))).await?;
        Ok(())
    }
}
