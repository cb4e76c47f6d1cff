//! The child processes of the rig: a server, and its callers.

use devts::handlers::{Deferred, Reply};
use devts::{Cluster, Context, Error, Event, Node, NodeId, Result};
use devts_examples::say;
use futures_util::future::{Either, join, join_all, select};
use futures_util::{FutureExt, Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

/// Printed once the server runs, or the noise of a caller has lasted long enough to have an effect.
pub(super) const STARTED: &str = "started";
/// Part of the line in which a caller reports on its quiet requests.
pub(super) const VERDICT: &str = "requests succeed";

const SECOND: Duration = Duration::from_secs(1);
const HANDLER_TIME: Duration = Duration::from_millis(40);
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("shop.price", reply = ())]
struct Price;

/// A long poll, which is never answered.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("shop.next", reply = ())]
struct Next;

#[derive(Default)]
struct Shop(Vec<Reply<()>>);

#[devts::node("shop")]
impl Node for Shop {
    #[on]
    async fn price(&mut self, _: Price, cx: &mut Context<Self>) {
        cx.sleep(HANDLER_TIME).await;
    }

    #[on]
    fn next(&mut self, _: Next, cx: &mut Context<Self>) -> Deferred<()> {
        self.0.retain(Reply::is_awaited);
        let (reply, later) = cx.defer();
        self.0.push(reply);
        later
    }
}

/// What a caller sends besides its quiet requests.
#[derive(Clone, Copy)]
pub(super) enum Noise {
    None,
    /// 200 requests at a time, with a long timeout.
    Import,
    /// Twice the capacity.
    Flood,
    /// Dropped long polls and stragglers, in far greater number than a peer has slots.
    Drops,
}

impl Noise {
    const ALL: [Noise; 4] = [Noise::None, Noise::Import, Noise::Flood, Noise::Drops];

    pub(super) fn name(self) -> &'static str {
        match self {
            Noise::None => "none",
            Noise::Import => "import",
            Noise::Flood => "flood",
            Noise::Drops => "drops",
        }
    }

    async fn make(self, node: &Cluster, to: NodeId) {
        let price = |timeout| node.request(to, Price).timeout(timeout).map(drop);
        // A quorum of zero leaves the request behind at once.
        let straggler = || node.request_quorum([to], 0, Price).map(drop);
        let visit = || select(node.request(to, Next).timeout(LONG_TIMEOUT), Box::pin(node.sleep(SECOND)));
        let visits = || at_rate(node, 100).for_each_concurrent(None, move |()| visit().map(drop));
        let stragglers = || at_rate(node, 2).for_each(|()| straggler());
        match self {
            Noise::None => {}
            Noise::Import => stream::repeat(()).for_each_concurrent(200, |()| price(LONG_TIMEOUT)).await,
            Noise::Flood => at_rate(node, 50).for_each_concurrent(None, |()| price(5 * SECOND)).await,
            Noise::Drops => _ = join(visits(), stragglers()).await,
        }
    }
}

/// Yields `rate` items a second, and catches up after a delay.
fn at_rate(node: &Cluster, rate: u32) -> impl Stream<Item = ()> {
    let start = node.now();
    stream::iter(0..)
        .then(move |number| node.sleep((start + SECOND * number / rate).saturating_sub(node.now())))
}

pub(super) fn main(arguments: &[String]) -> Result {
    match arguments {
        [address] => devts::block_on(serve(address)),
        [address, noise, quiet] => {
            let noise = Noise::ALL.into_iter().find(|known| known.name() == noise);
            devts::block_on(call(address, noise.ok_or(Error::msg("unknown noise"))?, quiet.parse()?))
        }
        _ => Err(Error::msg("expected an address, and for a caller also a noise and a count")),
    }
}

async fn serve(address: &str) -> Result {
    let _node = devts::join(address, Shop::default()).bind(address).await?;
    say(format_args!("{STARTED}"));
    pending().await
}

async fn call(address: &str, noise: Noise, quiet: u32) -> Result {
    let node = devts::join(address, Shop::default()).bind("127.0.0.1:0").await?;
    let server =
        node.view().iter().find(|member| member.address.to_string() == address).map(|member| member.id);
    let server = server.ok_or(Error::msg("the server is not a member"))?;
    node.sleep(SECOND).await; // until it is connected to the other caller too
    let links = node.counted().engine.links_up;
    let noise = noise.make(&node, server).then(|()| pending());
    let results = match select(pin!(noise), pin!(ask(&node, server, quiet))).await {
        Either::Left((results, _)) | Either::Right((results, _)) => results,
    };
    let mut times: Vec<Duration> = results.iter().flatten().copied().collect();
    times.sort_unstable();
    let most = times.get(times.len() * 9 / 10).copied().unwrap_or_default();
    say(format_args!("{} of {quiet} {VERDICT}, nine tenths of them within {most:.0?}", times.len()));
    // Either side closes the connection if it sees a violation of the protocol.
    match node.counted().engine.links_up - links {
        0 => results.into_iter().try_for_each(|result| result.map(drop)),
        more => Err(Error::msg(format!("it has reconnected {more} times"))),
    }
}

/// Sends five quiet requests a second, and returns the time that each has taken. A caller without any makes
/// its noise until it is killed.
async fn ask(node: &Cluster, server: NodeId, quiet: u32) -> Vec<Result<Duration>> {
    if quiet == 0 {
        node.sleep(5 * SECOND).await;
        say(format_args!("{STARTED}"));
        return pending().await;
    }
    let timed = async |number| {
        node.sleep(SECOND * number / 5).await;
        let start = node.now();
        node.request(server, Price).await?;
        Ok(node.now() - start)
    };
    join_all((0..quiet).map(timed)).await
}
