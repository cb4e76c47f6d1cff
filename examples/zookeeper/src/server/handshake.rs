//! The start of a connection: a four-letter word, or the handshake for a session.

use super::connection::{Connection, Input, Output, explain};
use super::hub::Hub;
use super::session::Session;
use super::{Store, words};
use crate::wire::request::Handshake;
use crate::wire::{request_codec, response, response_codec};
use anyhow::{Context, Result, bail, ensure};
use futures_util::{SinkExt, StreamExt};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection until it ends.
pub(super) async fn serve(mut socket: TcpStream, store: Store, hub: Hub) -> Result<()> {
    socket.set_nodelay(true)?;
    let mut start = [0; 4];
    let Ok(Ok(_)) = timeout(HANDSHAKE_TIMEOUT, socket.read_exact(&mut start)).await else {
        return Ok(()); // a probe of the port
    };
    // As the length of a packet, letters would be far beyond the limit.
    if start.iter().all(u8::is_ascii_lowercase) {
        return words::respond(&start, socket, &store, &hub).await;
    }
    let (input, output) = socket.into_split();
    let mut input = Input::new(input, request_codec());
    let mut output = Output::new(output, response_codec());
    input.read_buffer_mut().extend_from_slice(&start);
    let packet = timeout(HANDSHAKE_TIMEOUT, input.next()).await.ok().flatten().context("no handshake")?;
    let handshake = Handshake::parse(&packet.map_err(explain)?)?;

    // The client should try the next instance at once, instead of waiting for a quorum here.
    ensure!(store.leader().is_some(), "this instance has no leader");
    // The hub must know the connection before its session does, or it could miss the end of that session.
    let (watcher, notifications, removal) = hub.connect(getrandom::u64()?)?;
    let Some(session) = Session::connect(&store, handshake, watcher.id()).await? else {
        return Ok(output.send(response::expired()).await?);
    };
    output.send(session.acceptance()).await?;
    tokio::select! {
        served = Connection::new(session, watcher, notifications, output).serve(input) => served,
        _ = removal => bail!("its session has expired or moved, or this instance has missed events"),
    }
}
