//! Implements the baseline: length-prefixed postcard over the runtime's plain TCP streams. An event is
//! encoded only once, even for multiple receivers.

use crate::Result;
use crate::framed::{Reader, Writer};
use crate::meter;
use crate::pair::{Client, IN_FLIGHT};
use crate::payload::Payload;
use devts_rt::{Listener, Runtime, Stream};
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Announces how many events or requests will follow.
#[derive(Debug, Serialize, Deserialize)]
struct Begin {
    count: u64,
    echo: bool,
}

/// The emitter, with a stream to each receiver.
#[derive(Debug)]
pub(crate) struct RawClient {
    writer: Writer,
    readers: Vec<Reader>,
    streams: Vec<Box<dyn Stream>>,
    size: usize,
}

impl RawClient {
    pub(crate) async fn connect(host: &Arc<dyn Runtime>, ports: &[u16], size: usize) -> Result<RawClient> {
        let mut streams = Vec::new();
        let mut readers = Vec::new();
        for port in ports {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
            streams.push(host.transport().connect(address).await?);
            readers.push(Reader::new());
        }
        Ok(RawClient { writer: Writer::new(), readers, streams, size })
    }
}

impl<E: Payload> Client<E> for RawClient {
    async fn one_way(&mut self, count: u64) -> Result<Duration> {
        let RawClient { writer, readers, streams, size } = self;
        let event = E::sized(*size);
        writer.put(streams, &Begin { count, echo: false }).await?;
        for number in 0..count {
            writer.put(streams, &event.numbered(number)).await?;
        }
        writer.flush(streams).await?;
        let mut used = Duration::ZERO;
        for (reader, stream) in readers.iter_mut().zip(streams) {
            used += reader.next::<Duration>(stream).await?.ok_or("a receiver disconnected")?;
        }
        Ok(used)
    }

    async fn begin_echo(&mut self, count: u64) -> Result {
        self.writer.put(&mut self.streams, &Begin { count, echo: true }).await
    }

    async fn echo(&mut self, event: E) -> Result<E> {
        self.writer.put(&mut self.streams, &event).await?;
        self.writer.flush(&mut self.streams).await?;
        self.readers[0].next(&mut self.streams[0]).await?.ok_or_else(|| "the receiver disconnected".into())
    }

    async fn echo_many(&mut self, event: E, count: u64) -> Result {
        let RawClient { writer, readers, streams, size } = self;
        let mut sent = 0;
        for number in 0..count {
            if !readers[0].has_next() {
                while sent < count.min(number + IN_FLIGHT) {
                    writer.put(streams, &event.numbered(sent)).await?;
                    sent += 1;
                }
                writer.flush(streams).await?;
            }
            let answer: E = readers[0].next(&mut streams[0]).await?.ok_or("the receiver disconnected")?;
            crate::pair::check(&answer, number, *size);
        }
        Ok(())
    }
}

/// Listens on a free port.
pub(crate) async fn listen(host: &Arc<dyn Runtime>) -> Result<Box<dyn Listener>> {
    Ok(host.transport().listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?)
}

/// Serves one client until it disconnects.
pub(crate) async fn serve<E: Payload>(listener: Box<dyn Listener>, size: usize) -> Result {
    let mut client = [listener.accept().await?.0];
    let mut writer = Writer::new();
    let mut reader = Reader::new();
    while let Some(Begin { count, echo }) = reader.next(&mut client[0]).await? {
        let cpu_at_start = meter::cpu();
        for number in 0..count {
            if !reader.has_next() {
                writer.flush(&mut client).await?; // send the buffered responses in one write
            }
            let event: E = reader.next(&mut client[0]).await?.ok_or("the emitter disconnected")?;
            crate::pair::check(&event, number, size);
            if echo {
                writer.put(&mut client, &event).await?;
            }
        }
        if !echo {
            writer.put(&mut client, &(meter::cpu() - cpu_at_start)).await?;
        }
        writer.flush(&mut client).await?;
    }
    Ok(())
}
