//! Serves a subscription to a browser's `EventSource`, with axum.

use super::cursor::Cursor;
use super::subscription::{Entry, StreamItem, Subscription};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// How long a browser waits before it reconnects. Its own default is several seconds.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// An extractor for the cursor from which a client resumes. Pass it to
/// [`Streams::subscribe`](super::Streams::subscribe).
///
/// It reads the header `Last-Event-ID`, which a browser sends when it reconnects. Without one, it reads the
/// query parameter `cursor`, with which a page can choose where its first connection starts.
///
/// The cursor records the progress of one subscription. If several start at it, they all yield
/// [`Lagged`](StreamItem::Lagged). To resume several streams, use
/// [`Streams::subscribe_all`](super::Streams::subscribe_all).
///
/// ```
/// use axum::extract::State;
/// use devts_nodes::streams::{LastEventId, Streams, Subscription};
///
/// async fn events(State(streams): State<Streams>, last_event_id: LastEventId) -> Subscription<String> {
///     streams.subscribe("room/7", last_event_id)
/// }
/// # let _: axum::Router<Streams> = axum::Router::new().route("/events", axum::routing::get(events));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastEventId(pub Option<Cursor>);

impl From<LastEventId> for Option<Cursor> {
    fn from(LastEventId(cursor): LastEventId) -> Option<Cursor> {
        cursor
    }
}

impl<S: Send + Sync> FromRequestParts<S> for LastEventId {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<LastEventId, Infallible> {
        static NEXT_REQUEST: AtomicU64 = AtomicU64::new(1);
        let header = parts.headers.get("last-event-id").map(|id| String::from_utf8_lossy(id.as_bytes()));
        let mut parameters = parts.uri.query().unwrap_or_default().split('&');
        let parameter = parameters.find_map(|parameter| parameter.strip_prefix("cursor="));
        let text = [header.as_deref(), parameter].into_iter().flatten().find(|text| !text.is_empty());
        let cursor = |text| Cursor { request: NEXT_REQUEST.fetch_add(1, Relaxed), ..Cursor::from(text) };
        Ok(LastEventId(text.map(cursor)))
    }
}

/// A response that sends entries as server-sent events. A plain [`Subscription`] is such a response too.
///
/// The id of each event is its cursor. A message is sent as JSON, in an event of the default type `message`.
/// The other items are events of the types `lagged` and `heartbeat`. A message that JSON cannot represent
/// becomes a `lagged` event whose data is the error.
///
/// Use this wrapper to filter or change the entries, or to end them:
///
/// ```
/// use axum::response::IntoResponse;
/// use devts_nodes::streams::{EventStream, Subscription};
/// use futures_util::StreamExt;
///
/// fn until_logout(
///     lines: Subscription<String>,
///     logout: impl Future + Send + 'static,
/// ) -> impl IntoResponse {
///     EventStream(lines.take_until(async { _ = logout.await }))
/// }
/// ```
///
/// # A client for production
///
/// A plain `EventSource` gives up after an error response, and does not notice a dead connection. This client
/// resumes in both cases:
///
/// ```js
/// function follow(cursor = "", delay = 1000) {
///   const url = () => `/feed/ada?cursor=${cursor}`;
///   const events = new EventSource(url());
///   const close = () => { events.close(); clearTimeout(watchdog); };
///   const reconnect = () => {
///     close();
///     // Backoff and jitter keep all browsers from returning at once.
///     setTimeout(follow, delay * (0.5 + Math.random() / 2), cursor, Math.min(2 * delay, 30_000));
///   };
///   // A connection can die without an error, for example when a phone changes networks.
///   let watchdog = setTimeout(reconnect, 45_000);
///   const advance = (event) => {
///     cursor = event.lastEventId;
///     delay = 1000;
///     clearTimeout(watchdog);
///     watchdog = setTimeout(reconnect, 45_000);
///   };
///   events.onmessage = (event) => { advance(event); console.log(JSON.parse(event.data)); };
///   events.addEventListener("heartbeat", advance); // every 15 s
///   events.addEventListener("lagged", (event) => { advance(event); console.warn("messages are missing"); });
///   events.onerror = async () => {
///     // The browser reconnects by itself, except after an error response.
///     if (events.readyState !== EventSource.CLOSED) return;
///     close();
///     // `EventSource` hides the status, so repeat the request to tell a refusal from a proxy's 502.
///     const response = await fetch(url(), { signal: AbortSignal.timeout(10_000) }).catch(() => null);
///     response?.body?.cancel();
///     if ([400, 401, 403, 404].includes(response?.status)) {
///       // After a 401, show your login page.
///       console.error(`cannot follow the feed: status ${response.status}`);
///     } else {
///       reconnect();
///     }
///   };
/// }
/// follow();
/// ```
///
/// # Proxies and connections
///
/// Behind one nginx, the response needs no setting, because its header `X-Accel-Buffering` switches off
/// buffering. nginx does not pass that header on. Behind two nginx hops, set `proxy_http_version 1.1` on the
/// outer one, which otherwise holds the events back until its buffer is full.
///
/// Over HTTP/1.1, a browser opens at most six connections to a host, for all tabs together. Serve HTTP/2 from
/// your proxy if users keep many tabs open. Each subscriber is also an open file of your process, so raise
/// `ulimit -n`.
#[derive(Debug)]
pub struct EventStream<S>(pub S);

impl<S, T> IntoResponse for EventStream<S>
where
    S: Stream<Item = Entry<T>> + Send + 'static,
    T: Serialize + 'static,
{
    fn into_response(self) -> Response {
        let events = self.0.map(|entry| Ok::<Event, Infallible>(event(entry)));
        // Without the header, nginx holds events back until it has a full buffer.
        ([("x-accel-buffering", "no")], Sse::new(events)).into_response()
    }
}

impl<T: Serialize + DeserializeOwned + 'static> IntoResponse for Subscription<T> {
    fn into_response(self) -> Response {
        if self.is_invalid() {
            // An empty response would make the browser reconnect for ever.
            return (
                StatusCode::BAD_REQUEST,
                "the name of the stream is too long, or there are too many streams",
            )
                .into_response();
        }
        EventStream(self).into_response()
    }
}

fn event<T: Serialize>(Entry { cursor, item }: Entry<T>) -> Event {
    let event = || Event::default().id(cursor.to_string());
    // A browser does not dispatch an event without data.
    match item {
        StreamItem::Message(message) => {
            event().json_data(message).unwrap_or_else(|error| event().event("lagged").data(error.to_string()))
        }
        StreamItem::Lagged => event().event("lagged").data("messages may have been missed"),
        StreamItem::Heartbeat => event().event("heartbeat").data("alive").retry(RECONNECT_DELAY),
    }
}
