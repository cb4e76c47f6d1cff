//! The start of a connection: a four-letter word, or the handshake for a session.

use super::connection::Connection;
use super::hub::Hub;
use super::memory::Budgets;
use super::packets::{self, Output};
use super::session::Session;
use super::{Store, words};
use crate::wire::request::Handshake;
use crate::wire::response;
use anyhow::{Context, Result, bail, ensure};
use devts_example_server::connections::{Phase, Slot};
use futures_util::StreamExt;
use std::io::Cursor;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Serves a connection until it ends. The slot has the deadline for the handshake.
pub(super) async fn serve(
    mut socket: TcpStream,
    slot: Arc<Slot>,
    budgets: Budgets,
    store: Store,
    hub: Hub,
) -> Result<()> {
    socket.set_nodelay(true)?;
    let mut start = [0; 4];
    if socket.read_exact(&mut start).await.is_err() {
        return Ok(()); // a probe of the port
    }
    // As the length of a packet, letters would be far beyond the limit.
    if start.iter().all(u8::is_ascii_lowercase) {
        return words::respond(&start, socket, &store, &hub).await;
    }
    let (input, output) = socket.into_split();
    let mut input = packets::input(Cursor::new(start).chain(input), budgets.for_requests());
    let handshake = Handshake::parse(&input.next().await.context("no handshake")??.bytes)?;
    slot.enter(Phase::Busy); // from here on, the expiry of its session closes an idle connection
    let mut output = Output::new(output, slot);

    // The client should try the next instance at once, instead of waiting for a quorum here.
    ensure!(store.leader().is_some(), "this instance has no leader");
    // The hub must know the connection before its session does, or it could miss the end of that session.
    let (watcher, notifications, removal) = hub.connect(getrandom::u64()?)?;
    let Some(session) = Session::connect(&store, handshake, watcher.id()).await? else {
        return output.send(response::expired()).await;
    };
    output.send(session.acceptance()).await?;
    let connection = Connection::new(session, watcher, notifications, output, budgets.for_responses());
    tokio::select! {
        served = connection.serve(input) => served,
        _ = removal => bail!("its session has expired or moved, or this instance has missed events"),
    }
}
