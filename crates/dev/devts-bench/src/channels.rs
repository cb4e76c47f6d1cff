//! Measures channels against a plain TCP stream on the same link, and the latency of requests beside them.
//!
//! Both ends and the proxy that shapes the link run in this process. The nodes have the default
//! configuration.

use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::rounds::Spread;
use devts::{Bytes, Channel, Context, Event, Node, NodeHandle};
use devts_harness::{free_port, proxy};
use devts_rt::Runtime;
use futures_util::{AsyncReadExt, AsyncWriteExt};
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub(crate) const SUBCOMMAND: Subcommand = Subcommand {
    name: "channels",
    arguments: "[RUNTIME [ROUNDS [SECONDS]]]",
    help: "measures channels, and requests beside them, on four links",
    run,
};

static MESSAGE: [u8; 64 << 10] = [7; 64 << 10];
const WARM_UP: Duration = Duration::from_secs(2);

/// The megabits per second and the round trip in milliseconds, or `None` for loopback without a proxy.
type Link = Option<(u32, u64)>;

const LINKS: [Link; 4] = [Some((10, 2)), Some((100, 50)), Some((1000, 50)), None];

#[derive(Serialize, Deserialize, Event)]
#[event("bench.ping")]
struct Ping;

#[derive(Serialize, Deserialize, Event)]
#[event("bench.drain")]
struct Drain;

/// Counts the bytes that it receives.
#[derive(Clone, Default)]
struct Sink(Arc<AtomicUsize>);

#[devts::node("sink")]
impl Node for Sink {
    #[on]
    fn ping(&mut self, _: Ping) {}

    #[on]
    fn drain(&mut self, _: Drain, cx: &mut Context<Self>) -> devts::Result {
        let channel = cx.accept::<Bytes, ()>()?;
        let received = self.0.clone();
        cx.spawn(async move {
            while let Ok(Some(message)) = channel.recv().await {
                received.fetch_add(message.len(), Relaxed);
            }
        });
        Ok(())
    }
}

impl Sink {
    /// Returns the megabytes per second that arrive during `work`, and its output.
    async fn rate_during<T>(&self, work: impl Future<Output = T>) -> (f64, T) {
        self.0.store(0, Relaxed);
        let start = Instant::now();
        let output = work.await;
        (self.0.load(Relaxed) as f64 / start.elapsed().as_secs_f64() / 1e6, output)
    }
}

fn run(flags: &Flags) -> Result {
    let host = flags.get("RUNTIME")?.unwrap_or(Host::TokioMulti);
    let rounds: usize = flags.get("ROUNDS")?.unwrap_or(3);
    let time = Duration::from_secs(flags.get("SECONDS")?.unwrap_or(5));
    println!("| Link | TCP, MB/s | One channel, MB/s | Request beside one, ms | Beside 32, ms |");
    println!("|---|---:|---:|---:|---:|");
    host.run(move |runtime| async move {
        for link in LINKS {
            let name = link.map_or("loopback".into(), |(rate, millis)| format!("{rate} Mbit/s, {millis} ms"));
            let setup = Setup { runtime: runtime.clone(), link, time };
            let mut samples = Vec::new();
            for round in 1..=rounds {
                eprintln!("{round}/{rounds}  {name}");
                let tcp = setup.plain_tcp().await?;
                let (rate, beside_one) = setup.channels(1).await?;
                let (_, beside_many) = setup.channels(32).await?;
                samples.push([tcp, rate, beside_one, beside_many]);
            }
            let [tcp, rate, beside_one, beside_many] =
                [0, 1, 2, 3].map(|column| Spread::of(samples.iter().map(|sample| sample[column])).median);
            println!("| {name} | {tcp:.2} | {rate:.2} | {beside_one:.1} | {beside_many:.1} |");
        }
        Ok(())
    })
}

struct Setup {
    runtime: Arc<dyn Runtime>,
    link: Link,
    time: Duration,
}

impl Setup {
    /// Returns an address to bind, and the address that leads there through the link.
    fn addresses(&self) -> Result<[SocketAddr; 2]> {
        let bound = (Ipv4Addr::LOCALHOST, free_port()?).into();
        let Some((megabits, millis)) = self.link else { return Ok([bound; 2]) };
        let outer = (Ipv4Addr::LOCALHOST, free_port()?).into();
        proxy::listen_at_rate(outer, bound, Duration::from_millis(millis) / 2, f64::from(megabits) * 125e3)?;
        Ok([bound, outer])
    }

    async fn plain_tcp(&self) -> Result<f64> {
        let [bound, outer] = self.addresses()?;
        let listener = self.runtime.transport().listen(bound).await?;
        let mut writer = self.runtime.transport().connect(outer).await?;
        let (mut reader, _) = listener.accept().await?;
        let sink = Sink::default();
        let received = Arc::downgrade(&sink.0);
        self.runtime.spawn(Box::pin(async move { while writer.write_all(&MESSAGE).await.is_ok() {} }));
        self.runtime.spawn(Box::pin(async move {
            let mut buffer = vec![0; 256 << 10];
            while let (Ok(len @ 1..), Some(received)) = (reader.read(&mut buffer).await, received.upgrade()) {
                received.fetch_add(len, Relaxed);
            }
        }));
        self.runtime.sleep(WARM_UP).await;
        Ok(sink.rate_during(self.runtime.sleep(self.time)).await.0)
    }

    async fn join(&self, seed: Option<SocketAddr>, sink: Sink) -> Result<NodeHandle<Sink>> {
        let [bound, outer] = self.addresses()?;
        Ok(devts::join(seed, sink).runtime(self.runtime.clone()).bind(bound).advertise(outer).await?)
    }

    /// Returns the rate of all channels together, and the median milliseconds of a request in their
    /// direction.
    async fn channels(&self, count: usize) -> Result<(f64, f64)> {
        let sink = Sink::default();
        let receiver = self.join(None, sink.clone()).await?;
        let sender = self.join(Some(receiver.address()), Sink::default()).await?;
        for _ in 0..count {
            let channel: Channel<Bytes, ()> = sender.open(receiver.id(), Drain).await?;
            sender.spawn(async move { while channel.send(Bytes::from_static(&MESSAGE)).await.is_ok() {} });
        }
        sender.sleep(WARM_UP).await;
        let end = Instant::now() + self.time;
        let requests = async {
            let mut millis = Vec::new();
            while Instant::now() < end {
                let start = Instant::now();
                sender.request(receiver.id(), Ping).timeout(Duration::from_secs(60)).await?;
                millis.push(start.elapsed().as_secs_f64() * 1e3);
                // With a fixed pause, all requests would hit the same phase between two acknowledgements.
                sender.sleep(Duration::from_millis(millis.len() as u64 * 61 % 157)).await;
            }
            Result::<_>::Ok(Spread::of(millis.into_iter()).median)
        };
        let (rate, latency) = sink.rate_during(requests).await;
        receiver.stop().await?;
        sender.stop().await?;
        Ok((rate, latency?))
    }
}
