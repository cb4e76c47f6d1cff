//! Runs the same events and requests over zenoh, for comparison. It uses zenoh's defaults, except that the
//! publisher blocks under backpressure, as a devts emitter does.

use crate::Result;
use crate::meter::{Meter, Used};
use crate::pair::{self, Client, IN_FLIGHT};
use crate::payload::Payload;
use crate::process::free_ports;
use futures_util::future::try_join_all;
use serde::Serialize;
use zenoh::bytes::ZBytes;
use zenoh::pubsub::Publisher;
use zenoh::qos::CongestionControl;
use zenoh::query::ConsolidationMode;
use zenoh::{Config, Session, Wait};

const EVENTS: &str = "bench/events";
const DONE: &str = "bench/done";
const ECHO: &str = "bench/echo";

/// The emitter's side of the zenoh benchmark.
#[derive(Debug)]
pub(crate) struct ZenohClient {
    session: Session,
    events: Publisher<'static>,
    done: async_channel::Receiver<Used>,
    size: usize,
}

/// Opens a session on `port`. `what` is either `listen` or `connect`.
async fn open(what: &str, port: u16) -> Result<Session> {
    let mut config = Config::default();
    config.insert_json5("scouting/multicast/enabled", "false")?;
    config.insert_json5("listen/endpoints", "[]")?;
    config.insert_json5(&format!("{what}/endpoints"), &format!("[\"tcp/127.0.0.1:{port}\"]"))?;
    zenoh::open(config).await
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    Ok(postcard::to_allocvec(value)?)
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &ZBytes) -> Result<T> {
    Ok(postcard::from_bytes(&bytes.to_bytes())?)
}

impl ZenohClient {
    pub(crate) async fn connect(port: u16, size: usize) -> Result<ZenohClient> {
        let session = open("connect", port).await?;
        let (sender, done) = async_channel::bounded(1);
        let report = move |sample: zenoh::sample::Sample| {
            let used = decode(sample.payload()).expect("the receiver sends a usage report");
            sender.try_send(used).expect("one report is awaited at a time");
        };
        session.declare_subscriber(DONE).callback(report).background().await?;
        let events = session.declare_publisher(EVENTS).congestion_control(CongestionControl::Block).await?;
        while !events.matching_status().await?.matching() {
            tokio::task::yield_now().await;
        }
        Ok(ZenohClient { session, events, done, size })
    }

    async fn ask<E: Payload>(&self, event: &E) -> Result<E> {
        let replies =
            self.session.get(ECHO).payload(encode(event)?).consolidation(ConsolidationMode::None).await?;
        let reply = replies.recv_async().await?;
        decode(reply.result().map_err(|error| format!("{error:?}"))?.payload())
    }

    /// Sequentially issues every [`IN_FLIGHT`]th request, starting at `first`.
    async fn ask_in_turn<E: Payload>(&self, event: &E, first: u64, count: u64) -> Result {
        for number in (first..count).step_by(IN_FLIGHT as usize) {
            pair::check(&self.ask(&event.numbered(number)).await?, number, self.size);
        }
        Ok(())
    }
}

impl<E: Payload> Client<E> for ZenohClient {
    async fn one_way(&mut self, count: u64) -> Result<Used> {
        let event = E::sized(self.size);
        self.events.put(encode(&count)?).await?;
        for number in 0..count {
            self.events.put(encode(&event.numbered(number))?).await?;
        }
        Ok(self.done.recv().await?)
    }

    async fn begin_echo(&mut self, _: u64) -> Result {
        // The receiver needs no announcement to respond to requests.
        Ok(())
    }

    async fn echo(&mut self, event: E) -> Result<E> {
        self.ask(&event).await
    }

    async fn echo_many(&mut self, event: E, count: u64) -> Result {
        try_join_all((0..IN_FLIGHT).map(|first| self.ask_in_turn(&event, first, count))).await?;
        Ok(())
    }
}

/// Counts events and responds to requests until the process exits.
pub(crate) async fn serve<E: Payload>(size: usize, started: impl FnOnce(u16)) -> Result {
    let port = free_ports()?[0].parse()?;
    let session = open("listen", port).await?;
    let done = session.declare_publisher(DONE).await?;
    let mut count = 0;
    let mut handled = 0;
    let mut meter = Meter::start();
    let handle = move |sample: zenoh::sample::Sample| {
        if handled == count {
            count = decode(sample.payload()).expect("the emitter sends a number first");
            (handled, meter) = (0, Meter::start());
            return;
        }
        let event: E = decode(sample.payload()).expect("the emitter sends events of this type");
        pair::check(&event, handled, size);
        handled += 1;
        if handled == count {
            let used = encode(&meter.read()).expect("a usage report can be encoded");
            done.put(used).wait().expect("the session is open");
        }
    };
    session.declare_subscriber(EVENTS).callback_mut(handle).background().await?;
    let answer = |query: zenoh::query::Query| {
        let event: E =
            decode(query.payload().expect("requests have a payload")).expect("the payload has this type");
        let reply = encode(&event).expect("a decoded event can be re-encoded");
        query.reply(ECHO, reply).wait().expect("the session is open");
    };
    session.declare_queryable(ECHO).callback(answer).background().await?;
    started(port);
    std::future::pending().await
}
