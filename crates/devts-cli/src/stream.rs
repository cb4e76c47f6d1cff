//! `devts stream`: lists the streams, and prints the messages of one from a cursor on.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::json_value::JsonValue;
use crate::nodes::Nodes;
use crate::output::{bytes, format_duration, json, line, note, one_line};
use crate::table::{Cell, table};
use crate::terminal;
use clap::Subcommand;
use devts::Node;
use devts_nodes::store::{RemoteStore, Store};
use devts_nodes::streams::{Cursor, Entry, History, RemoteStreams, StreamItem, StreamStats};
use serde_json::json;
use std::time::Duration;

/// How often `follow` asks for new messages.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// List the streams, or follow one
#[derive(clap::Args, Debug)]
pub(crate) struct Stream {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Print the number, size and age of the retained messages of each stream
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Print the messages of a stream as JSON, each with its cursor, until Ctrl-C
    Follow(Follow),
}

#[derive(clap::Args, Debug)]
struct Follow {
    #[command(flatten)]
    access: Access,
    stream: String,
    /// Start after this cursor, such as a browser's `Last-Event-ID`, or at the `oldest` retained message. By
    /// default, only new messages are printed
    #[arg(long, value_name = "CURSOR", value_parser = cursor)]
    from: Option<Cursor>,
    /// Exit after the last message, instead of waiting for new ones
    #[arg(long, requires = "from")]
    no_wait: bool,
}

fn cursor(text: &str) -> Result<Cursor, &'static str> {
    match Cursor::from(text) {
        _ if text == "oldest" => Ok(Cursor::OLDEST),
        cursor if cursor.to_string().eq_ignore_ascii_case(text.trim()) => Ok(cursor),
        _ => Err("expected `oldest`, or a cursor of 32 hexadecimal digits"),
    }
}

/// Returns the node kind of the store that holds the streams.
pub(crate) fn store_kind() -> &'static str {
    <Store<History> as Node>::kind()
}

impl Stream {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        match &self.verb {
            Verb::List { access } => access.run_as_guest(async |guest| list(guest, access).await).await,
            Verb::Follow(follow) => {
                follow
                    .access
                    .run_as_guest(async |guest| guest.until_stopped(None, follow.run(guest)).await)
                    .await
            }
        }
    }
}

async fn connect(guest: &Guest, access: &Access) -> Result<RemoteStreams, Failure> {
    let kind = store_kind();
    if !Nodes::of(guest).await?.list.iter().any(|node| node.kind == kind) {
        let text = format!("the cluster has no streams: none of its members has the kind `{kind}`");
        return Err(Failure::not_found(text));
    }
    Ok(RemoteStore::of_kind(guest, kind).within(access.timeout()).into())
}

async fn list(guest: &Guest, access: &Access) -> Result<(), Failure> {
    let remote = connect(guest, access).await?;
    let mut streams: Vec<StreamStats> = Vec::new();
    loop {
        let page = remote.list(streams.last().map(|last| last.name.as_str())).await?;
        if page.is_empty() {
            break;
        }
        streams.extend(page);
    }
    if access.json {
        let object = |StreamStats { name, messages, bytes, oldest, newest, .. }: &StreamStats| {
            json!({ "name": name, "messages": messages, "bytes": bytes,
                "oldest_seconds": oldest.as_secs_f64(), "newest_seconds": newest.as_secs_f64() })
        };
        return json(&streams.iter().map(object).collect::<Vec<_>>());
    }
    let row = |stream: &StreamStats| -> [Cell; 5] {
        let [oldest, newest] =
            [stream.oldest, stream.newest].map(|age| format_duration(age.as_secs_f64()).into());
        [(&stream.name).into(), stream.messages.into(), bytes(stream.bytes as f64).into(), oldest, newest]
    };
    line(table(["stream", "messages", "size", "oldest", "newest"], streams.iter().map(row)))
}

impl Follow {
    /// The next page is requested only once the last is printed, so a slow reader misses nothing in silence.
    async fn run(&self, guest: &Guest) -> Result<(), Failure> {
        let remote = connect(guest, &self.access).await?;
        let mut position = self.from;
        // A busy stream may never be found empty, so `--no-wait` also stops at the present position.
        let present = remote.read::<JsonValue>(&self.stream, None).await?[0].cursor;
        loop {
            for Entry { cursor, item } in remote.read::<JsonValue>(&self.stream, position).await? {
                if self.no_wait && present.precedes(cursor) && matches!(item, StreamItem::Message(_)) {
                    return Ok(());
                }
                position = Some(cursor);
                match item {
                    StreamItem::Message(JsonValue(message)) if self.access.json => {
                        json(&json!({ "cursor": cursor, "message": message }))?;
                    }
                    StreamItem::Message(JsonValue(message)) => {
                        line(format_args!("{cursor} {}", one_line(&message.to_string())))?;
                    }
                    StreamItem::Lagged if self.access.json => {
                        json(&json!({ "cursor": cursor, "lagged": true }))?
                    }
                    StreamItem::Lagged => {
                        note(format!("messages up to {cursor} may be missing from the output"))
                    }
                    StreamItem::Heartbeat if self.no_wait => return Ok(()),
                    StreamItem::Heartbeat if terminal::is_stdout_closed() => return Err(Failure::closed()),
                    StreamItem::Heartbeat => guest.sleep(POLL_INTERVAL).await,
                }
            }
        }
    }
}
