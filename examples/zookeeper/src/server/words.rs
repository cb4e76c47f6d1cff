//! The four-letter words, with which scripts query an instance.

use super::Store;
use super::hub::Hub;
use anyhow::Result;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Clients choose their requests by this version, which is the first with `create2`.
const VERSION: &str = "3.5.0-devts";

pub(super) async fn respond(word: &[u8; 4], mut socket: TcpStream, store: &Store, hub: &Hub) -> Result<()> {
    let text = match word {
        b"ruok" => "imok".into(),
        b"envi" => format!("Environment:\nzookeeper.version={VERSION}\n"),
        b"srvr" => status(store, hub).await?,
        _ => format!("{} is not implemented. Use ruok, srvr or envi.\n", word.escape_ascii()),
    };
    socket.write_all(text.as_bytes()).await?;
    socket.shutdown().await?;
    // Closing a socket with unread input, such as the newline of `echo`, could discard the response.
    _ = timeout(Duration::from_secs(1), copy(&mut socket.take(1024), &mut sink())).await;
    Ok(())
}

async fn status(store: &Store, hub: &Hub) -> Result<String> {
    let Some(leader) = store.leader().filter(|_| hub.is_subscribed()) else {
        return Ok("This ZooKeeper instance is not currently serving requests\n".into());
    };
    let mode = if leader.is_local { "leader" } else { "follower" };
    let (zxid, count) = store.read_local(|tree| (tree.zxid, tree.znodes.count())).await?;
    Ok(format!("Zookeeper version: {VERSION}\nZxid: {zxid:#x}\nMode: {mode}\nNode count: {count}\n"))
}
