//! Generates load for any server that speaks ZooKeeper's protocol, and prints one line of JSON.
//! `checks/compare.py` runs it.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use devts_zookeeper::tree::Code;
use devts_zookeeper::tree::acl::Acl;
use devts_zookeeper::tree::transaction::ANY_VERSION;
use devts_zookeeper::wire::jute::{Reader, Writer};
use devts_zookeeper::wire::opcode;
use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt, SinkExt, StreamExt};
use std::cell::Cell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

const USAGE: &str =
    "usage: load HOSTS fill ZNODES, load HOSTS set|get REQUESTS CLIENTS IN_FLIGHT, or load HOSTS gap SECONDS";
const VALUE: [u8; 100] = [b'x'; 100];
const FILL_CLIENTS: usize = 50;
const FILL_BATCH: usize = 20;

/// The opcode and the fields of a request.
type Request = (i32, Writer);

fn create(path: &str) -> Request {
    (opcode::CREATE, Writer::default().buffer(path).buffer(VALUE).acl(&Acl::default()).int(0))
}

fn multi(parts: impl Iterator<Item = Request>) -> Request {
    let body =
        parts.fold(Writer::default(), |body, (opcode, part)| body.part(opcode, false, -1).append(&part));
    (opcode::MULTI, body.part(-1, true, -1))
}

fn set(path: &str) -> Request {
    (opcode::SET_DATA, Writer::default().buffer(path).buffer(VALUE).int(ANY_VERSION))
}

fn get(path: &str) -> Request {
    (opcode::GET_DATA, Writer::default().buffer(path).bool(false))
}

#[derive(Clone, Default)]
struct Session {
    id: u64,
    password: Bytes,
    seen_zxid: u64,
}

struct Client {
    socket: Framed<TcpStream, LengthDelimitedCodec>,
    session: Session,
    sent: i32,
    received: i32,
}

impl Client {
    async fn connect(host: &str, mut session: Session) -> Result<Client> {
        let socket = TcpStream::connect(host).await?;
        socket.set_nodelay(true)?;
        let mut socket = Framed::new(socket, LengthDelimitedCodec::new());
        let handshake = Writer::default().int(0).long(session.seen_zxid).int(30_000).long(session.id);
        socket.send(handshake.buffer(&session.password).bool(false).finish()).await?;
        let packet = socket.next().await.context("the server has closed the connection")??;
        let mut reader = Reader(&packet);
        let _protocol_version = reader.int()?;
        ensure!(reader.int()? > 0, "the session has expired");
        session.id = reader.long()?;
        session.password = reader.data()?.unwrap_or_default();
        Ok(Client { socket, session, sent: 0, received: 0 })
    }

    /// Connects, and makes sure that `path` exists.
    async fn start(host: &str, path: &str) -> Result<Client> {
        let mut client = Client::connect(host, Session::default()).await?;
        client.send(create(path)).await?;
        let code = client.receive().await?;
        ensure!(code == 0 || code == Code::NodeExists as i32, "cannot create {path}: error {code}");
        Ok(client)
    }

    async fn send(&mut self, (opcode, body): Request) -> Result<()> {
        self.sent += 1;
        Ok(self.socket.feed(Writer::default().int(self.sent).int(opcode).append(&body).finish()).await?)
    }

    /// Returns the error code of the next response.
    async fn receive(&mut self) -> Result<i32> {
        let mut packet = self.socket.next().now_or_never();
        if packet.is_none() {
            SinkExt::<Bytes>::flush(&mut self.socket).await?;
            packet = Some(self.socket.next().await);
        }
        let packet = packet.flatten().context("the server has closed the connection")??;
        let mut reader = Reader(&packet);
        self.received += 1;
        ensure!(reader.int()? == self.received, "a response is out of order");
        self.session.seen_zxid = self.session.seen_zxid.max(reader.long()?);
        reader.int()
    }

    /// Keeps up to `in_flight` requests in flight, and returns their latencies.
    async fn run(
        &mut self,
        mut requests: impl Iterator<Item = Request>,
        in_flight: usize,
    ) -> Result<Vec<Duration>> {
        let mut starts = VecDeque::new();
        let mut latencies = Vec::new();
        loop {
            while starts.len() < in_flight
                && let Some(request) = requests.next()
            {
                starts.push_back(Instant::now());
                self.send(request).await?;
            }
            let Some(start) = starts.pop_front() else { return Ok(latencies) };
            let code = self.receive().await?;
            ensure!(code == 0, "a request has failed with error {code}");
            latencies.push(start.elapsed());
        }
    }

    async fn call(&mut self, request: Request) -> Result<()> {
        self.run([request].into_iter(), 1).await.map(drop)
    }
}

/// Spreads the clients over the hosts, and gives each a znode of its own.
async fn measure<I: Iterator<Item = Request>>(
    hosts: &[&str],
    clients: usize,
    in_flight: usize,
    requests: impl Fn(String) -> I,
) -> Result<()> {
    let path = |number| format!("/load{number}");
    let start = async |number| Client::start(hosts[number % hosts.len()], &path(number)).await;
    let mut clients = try_join_all((0..clients).map(start)).await?;
    let started = Instant::now();
    let runs =
        clients.iter_mut().enumerate().map(|(number, client)| client.run(requests(path(number)), in_flight));
    let mut latencies = try_join_all(runs).await?.concat();
    let rate = latencies.len() as f64 / started.elapsed().as_secs_f64();
    latencies.sort();
    let p99 = latencies.get(latencies.len() * 99 / 100).context("no request was sent")?;
    println!(r#"{{"rate": {rate:.0}, "p99_ms": {:.3}}}"#, p99.as_secs_f64() * 1e3);
    // The figures are complete, so a failure no longer matters.
    join_all(clients.iter_mut().map(|client| client.call((opcode::CLOSE, Writer::default())))).await;
    Ok(())
}

async fn fill(hosts: &[&str], znodes: usize) -> Result<()> {
    let batches = |parent: String| {
        let batch = move |batch| {
            multi((0..FILL_BATCH).map(|child| create(&format!("{parent}/{batch:08}-{child:02}"))))
        };
        (0..znodes.div_ceil(FILL_CLIENTS * FILL_BATCH)).map(batch)
    };
    measure(hosts, FILL_CLIENTS, 1, batches).await
}

/// Writes in one session through failures, and reports the longest time between two responses.
async fn gap(hosts: &[&str], time: Duration) -> Result<()> {
    let mut client = Client::start(hosts[0], "/gap").await?;
    eprintln!("writing");
    let started = Instant::now();
    let mut last = started;
    let mut longest = Duration::ZERO;
    while last < started + time {
        if client.call(set("/gap")).await.is_ok() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        } else {
            client = reconnect(hosts, &client.session).await?;
        }
    }
    println!(r#"{{"gap_ms": {:.1}}}"#, longest.as_secs_f64() * 1e3);
    Ok(())
}

async fn reconnect(hosts: &[&str], session: &Session) -> Result<Client> {
    let started = Instant::now();
    for host in hosts.iter().cycle().take_while(|_| started.elapsed() < Duration::from_secs(30)) {
        if let Ok(Ok(client)) = timeout(Duration::from_secs(1), Client::connect(host, session.clone())).await
        {
            return Ok(client);
        }
        sleep(Duration::from_millis(10)).await;
    }
    bail!("no server has accepted the session for 30 s")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    let (hosts, arguments) = arguments.split_first().context(USAGE)?;
    let hosts = Vec::from_iter(hosts.split(','));
    match *arguments {
        ["fill", znodes] => fill(&hosts, znodes.parse()?).await,
        ["gap", seconds] => gap(&hosts, Duration::try_from_secs_f64(seconds.parse()?)?).await,
        [mode @ ("set" | "get"), total, clients, in_flight] => {
            let request = if mode == "set" { set } else { get };
            // A shared count ends all clients at the same time, however fast their servers are.
            let left = &Cell::new(total.parse::<u64>()?);
            let requests = |path: String| {
                std::iter::from_fn(move || {
                    left.set(left.get().checked_sub(1)?);
                    Some(request(&path))
                })
            };
            measure(&hosts, clients.parse()?, in_flight.parse()?, requests).await
        }
        _ => bail!(USAGE),
    }
}
