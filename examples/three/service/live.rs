//! The WebSocket that pushes updates to a browser, and keeps its user online. It accepts no commands.
//!
//! A WebSocket outlives the request that opened it, so it needs these precautions:
//!
//! - **Check the `Origin` header of the handshake.** Browsers do not apply the same-origin policy to
//!   WebSockets, and a `SameSite` cookie is also sent from other ports and sibling subdomains.
//! - **Look the session up in its store,** periodically or before each action, to notice a logout.
//! - **Keep reading from the socket,** also after a Ping, and disconnect clients that do not respond.
//! - **Reconnect in the browser.** Any instance can serve the new connection.

use super::chat::{self, Line};
use super::http::HttpError;
use super::status::{self, Status};
use super::{App, jobs};
use axum::extract::State;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::response::Response;
use devts::{Error, FeedItem, Result};
use devts_nodes::streams::{Cursor, Entry, LastEventId, StreamItem};
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, interval, interval_at, timeout};
use tower_sessions::{Session, SessionStore};

/// Browsers answer a Ping by themselves. Pings also keep a proxy from closing an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// A client that does not read or respond for this long is disconnected, so that it does not stay online.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(45);
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const MAX_MESSAGE_BYTES: usize = 1 << 10;

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Update {
    Hello {
        instance: String,
        user: Option<String>,
    },
    Line {
        cursor: Cursor,
        #[serde(flatten)]
        line: Line,
    },
    /// The position in a quiet chat.
    Cursor(Cursor),
    /// The page has missed lines, which are no longer retained.
    Lagged(Cursor),
    Status(Status),
    /// The instance that has sent a mail.
    Sent(String),
}

/// Users who are logged out can watch, but are not listed as online.
pub(super) async fn open(
    State(app): State<App>,
    session: Session,
    LastEventId(cursor): LastEventId,
    upgrade: WebSocketUpgrade,
) -> std::result::Result<Response, HttpError> {
    let user: Option<String> = session.get("user").await?;
    // Before the upgrade, so that a failure is logged and gets an error response.
    let online = match &user {
        Some(user) => Some(status::online(&app.services).track(user, &app.settings.instance).await?),
        None => None,
    };
    let upgrade = upgrade.max_message_size(MAX_MESSAGE_BYTES).max_frame_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(async move |socket| {
        if let Err(error) = push_updates(app, session, user, cursor.unwrap_or(Cursor::OLDEST), socket).await {
            log::debug!("a WebSocket connection failed: {error}");
        }
        drop(online); // moves the guard here, so that the user is online for as long as the socket is open
    }))
}

/// Whenever this returns, the page reconnects with the last cursor that it has received.
async fn push_updates(
    mut app: App,
    session: Session,
    user: Option<String>,
    cursor: Cursor,
    mut socket: WebSocket,
) -> Result {
    let instance = app.settings.instance.clone();
    let mut lines = app.streams.subscribe(chat::STREAM, cursor);
    let mut sent_mails = jobs::sent_mails(&app.services);
    send(&mut socket, Update::Hello { instance, user: user.clone() }.encode()?).await?;
    // The page takes a status for a sign of life, so it gets only those that are collected from now on.
    app.status.mark_unchanged();

    let mut last_heard = Instant::now();
    let mut pings = interval_at(last_heard + PING_INTERVAL, PING_INTERVAL);
    let mut session_checks = interval(SESSION_CHECK_INTERVAL);
    loop {
        let message = tokio::select! {
            entry = lines.next() => match entry {
                Some(entry) => Update::from(entry).encode()?,
                None => return Ok(()),
            },
            sent = sent_mails.next() => match sent {
                Some(FeedItem::Item(instance)) => Update::Sent(instance).encode()?,
                Some(FeedItem::Lagged(_)) => continue, // the status has the exact totals
                None => return Ok(()),
            },
            changed = app.status.changed() => {
                changed?;
                Update::Status(app.status.borrow_and_update().clone()).encode()?
            }
            // Reading also answers the client's Ping and Close frames.
            received = socket.recv() => {
                let Some(_) = received.transpose()? else { return Ok(()) };
                last_heard = Instant::now();
                continue;
            }
            _ = pings.tick() => match last_heard.elapsed() < CLIENT_TIMEOUT {
                true => Message::Ping(Default::default()),
                false => return Err(Error::msg("the client does not respond")),
            },
            _ = session_checks.tick(), if user.is_some() => match has_ended(&app, &session).await? {
                true => return Ok(()),
                false => continue,
            },
        };
        send(&mut socket, message).await?;
    }
}

/// A socket outlives its request, so it has to look its session up to notice a logout. That read is local.
/// Reading through `session` would log each logout as suspicious.
async fn has_ended(app: &App, session: &Session) -> Result<bool> {
    let Some(id) = session.id() else { return Ok(true) };
    Ok(app.services.sessions().load(&id).await?.is_none_or(|record| !record.data.contains_key("user")))
}

async fn send(socket: &mut WebSocket, message: Message) -> Result {
    Ok(timeout(CLIENT_TIMEOUT, socket.send(message)).await??)
}

impl From<Entry<Line>> for Update {
    fn from(Entry { cursor, item }: Entry<Line>) -> Update {
        match item {
            StreamItem::Message(line) => Update::Line { cursor, line },
            StreamItem::Heartbeat => Update::Cursor(cursor),
            StreamItem::Lagged => Update::Lagged(cursor),
        }
    }
}

impl Update {
    fn encode(self) -> Result<Message> {
        Ok(Message::text(serde_json::to_string(&self)?))
    }
}
