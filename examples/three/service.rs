//! One instance of a small web service. Users on different instances chat with each other, sessions are
//! replicated to all instances, and exactly one instance runs a scheduled job. Use this file as a template
//! for your own service: `main.rs` only starts it three times.

use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::{Router, routing::get, routing::post};
use devts::{Event, FeedItem, Node, NodeHandle};
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::{Kv, KvHandle};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The TTL of a session. Each request renews it.
const SESSION_TTL: Duration = Duration::from_secs(600);
const INSTANCES: u16 = 3;
/// The user name under which the scheduled job posts.
const JOB: &str = "the job";

/// A chat message. `copy` is the index of the instance that received it from the browser.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct Said {
    id: String,
    name: String,
    text: String,
    copy: u16,
}

/// The most recent messages. Every instance has them, and a starting instance gets them by state transfer.
#[derive(Default)]
struct Chat(VecDeque<Said>);

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn said(&mut self, new: Said) {
        // Deduplicate, because browsers resend unconfirmed messages, and keep only the job's latest report.
        self.0.retain(|old| old.id != new.id && (old.name != JOB || new.name != JOB));
        self.0.push_back(new);
        self.0.drain(..self.0.len().saturating_sub(100));
    }

    #[snapshot]
    fn snapshot(&self) -> VecDeque<Said> {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, lines: VecDeque<Said>) {
        self.0 = lines;
    }
}

type Nodes = (NodeHandle<Store>, NodeHandle<Kv>, NodeHandle<Chat>);

/// The state shared by all HTTP handlers.
#[derive(Clone)]
struct App {
    instance: u16,
    port: u16,
    chat: NodeHandle<Chat>,
    sessions: KvHandle,
    stop: Arc<Notify>,
}

/// Runs instance 0, 1 or 2 until `stop` completes. Its HTTP port is `port + instance`, and its cluster port
/// is 1000 higher.
pub(crate) async fn run(instance: u16, port: u16, directory: PathBuf, stop: impl Future) -> devts::Result {
    let mut stop = pin!(stop);
    // Bind before joining, so that a port conflict does not disturb the cluster.
    let listener = TcpListener::bind(("127.0.0.1", port + instance)).await?;
    let (store, kv, chat) = tokio::select! {
        joined = join(instance, port + 1000, directory) => joined?,
        _ = &mut stop => return Ok(()),
    };

    let reports = chat.clone();
    let lease = StoreHandle::from(store.clone()).lease("report");
    lease.schedule("*/5 * * * * *", "UTC")?.spawn(async move |_lease, due| {
        let text = format!("report of {}", &due.to_string()[11..19]);
        reports
            .emit(Said { id: due.to_string(), name: JOB.into(), text, copy: instance })
            .include_self()
            .await?;
        Ok(())
    });

    let button = Arc::new(Notify::new());
    let closing = Arc::new(Notify::new());
    let app = App { instance, port, chat: chat.clone(), sessions: kv.clone().into(), stop: button.clone() };
    let routes = Router::new()
        .route("/", get(async || Html(include_str!("page.html"))))
        .route("/login/{name}", post(login))
        .route("/chat", get(open))
        .with_state(app);
    let is_closing = closing.clone();
    let server =
        axum::serve(listener, routes).with_graceful_shutdown(async move { is_closing.notified().await });
    let drain_deadline = async {
        tokio::select! { _ = stop => {}, () = button.notified() => {} }
        closing.notify_one();
        sleep(Duration::from_secs(5)).await;
    };
    let served = async {
        tokio::select! { result = server.into_future() => result, () = drain_deadline => Ok(()) }
    };
    devts::try_run_until(served, [&store, &chat, &kv]).await // then stops the nodes in this order
}

/// Starts this instance's three nodes. The `Store` node bootstraps the cluster together with its peers in the
/// other instances, and the other two nodes join through it.
async fn join(instance: u16, port: u16, directory: PathBuf) -> devts::Result<Nodes> {
    let seeds: Vec<String> =
        (0..INSTANCES).map(|instance| format!("127.0.0.1:{}", port + instance)).collect();
    let store = devts::join(seeds, Store::open(directory)?).expect(INSTANCES.into()).bind(port + instance);
    let store = store.timeout(Duration::MAX).await?;
    let kv = devts::join(store.address(), Kv::default()).must_join().await?;
    let chat = devts::join(store.address(), Chat::default()).must_join().info(&instance).await?;
    Ok((store, kv, chat))
}

/// Creates a session. The next request may reach any instance, so the response waits until all of them have
/// the session.
async fn login(State(app): State<App>, Path(name): Path<String>) -> Result<Response, StatusCode> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    let id = format!("{:032x}", u128::from_ne_bytes(id));
    let written = app.sessions.put(format!("session/{id}"), name).ttl(SESSION_TTL).everywhere().await;
    written.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    let cookie = format!("session={id}; Path=/; HttpOnly; SameSite=Strict");
    Ok(([(SET_COOKIE, cookie)], "welcome").into_response())
}

async fn open(State(app): State<App>, headers: HeaderMap, upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(async move |socket| {
        if let Err(error) = app.relay(headers, socket).await {
            log::debug!("a WebSocket connection failed: {error}"); // the page reconnects
        }
    })
}

impl App {
    /// Returns the user's name and renews the session's TTL, or returns `None` if there is no valid session.
    async fn visitor(&self, headers: &HeaderMap) -> devts::Result<Option<String>> {
        let cookies = headers.get(COOKIE).and_then(|cookies| cookies.to_str().ok()).unwrap_or_default();
        let Some(id) = cookies.split("; ").find_map(|cookie| cookie.strip_prefix("session=")) else {
            return Ok(None);
        };
        let key = format!("session/{id}");
        self.sessions.touch(&key, SESSION_TTL).await?;
        Ok(self.sessions.get(&key).await?.map(|name| String::from_utf8_lossy(&name).into()))
    }

    /// Relays messages between one browser and the cluster.
    async fn relay(self, headers: HeaderMap, mut socket: WebSocket) -> devts::Result {
        // Read the state and subscribe in the same turn, so that no message can fall between the two.
        let (lines, mut said) = self.chat.with(|chat, cx| (chat.0.clone(), cx.follow::<Said>())).await?;
        let mut members = self.chat.membership();
        for line in lines {
            send(&mut socket, &json!(line)).await?;
        }
        loop {
            tokio::select! {
                _ = members.next() => {
                    let view = self.chat.view();
                    let instances = view.iter().filter(|member| member.kind == Chat::kind());
                    let instances: Vec<u16> = instances.filter_map(|member| member.info().ok()).collect();
                    let name = self.visitor(&headers).await?;
                    let status = json!({ "copies": instances, "copy": self.instance, "port": self.port, "visitor": name });
                    send(&mut socket, &status).await?;
                }
                next = said.next() => match next {
                    Some(FeedItem::Item(line)) => send(&mut socket, &json!(line)).await?,
                    Some(FeedItem::Lagged(_)) | None => return Ok(()), // the page reconnects and reloads
                },
                text = socket.recv() => {
                    let Some(Message::Text(text)) = text.transpose()? else { return Ok(()) };
                    let (Some((id, text)), Some(name)) = (text.split_once(' '), self.visitor(&headers).await?) else {
                        return Ok(()); // the session has expired
                    };
                    match text {
                        "/stop" => self.stop.notify_one(),
                        _ => {
                            let said = Said { id: id.into(), name, text: text.into(), copy: self.instance };
                            self.chat.emit(said).include_self().await?;
                        }
                    }
                }
            }
        }
    }
}

async fn send(socket: &mut WebSocket, value: &serde_json::Value) -> devts::Result {
    Ok(socket.send(Message::text(value.to_string())).await?)
}
