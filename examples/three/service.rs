//! One copy of a small web service. People on different copies write to each other, all copies know who is logged in, and one of them does the scheduled
//! job. Take this file as the start of your own service; `main.rs` only runs it three times.

use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, State};
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::{Router, routing::get, routing::post};
use devts::{Event, Fed, Node, NodeHandle};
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

/// A session ends after this time without a request.
const SESSION: Duration = Duration::from_secs(600);
const COPIES: u16 = 3;
/// The name under which the job writes.
const JOB: &str = "the job";

/// A line, and the copy on which it was written.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct Said {
    id: String,
    name: String,
    text: String,
    copy: u16,
}

/// The newest lines. Every copy has them, and one that starts gets them from the others.
#[derive(Default)]
struct Chat(VecDeque<Said>);

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn said(&mut self, new: Said) {
        self.0.retain(|old| old.id != new.id && (old.name != JOB || new.name != JOB)); // a page repeats what was not confirmed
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

/// What the handlers of all requests share.
#[derive(Clone)]
struct App {
    copy: u16,
    port: u16,
    chat: NodeHandle<Chat>,
    sessions: KvHandle,
    stop: Arc<Notify>,
}

/// Runs copy 0, 1 or 2 until `stop`. The copies have the HTTP ports from `port` on, and the cluster ports 1000 above.
pub(crate) async fn run(copy: u16, port: u16, directory: PathBuf, stop: impl Future) -> devts::Result {
    let mut stop = pin!(stop);
    let listener = TcpListener::bind(("127.0.0.1", port + copy)).await?; // a port in use is an error before the others hear of this copy
    let (store, kv, chat) = tokio::select! {
        joined = join(copy, port + 1000, directory) => joined?,
        _ = &mut stop => return Ok(()),
    };

    let reports = chat.clone();
    let lease = StoreHandle::from(store.clone()).lease("report");
    lease.schedule("*/5 * * * * *", "UTC")?.spawn(async move |_lease, due| {
        let text = format!("report of {}", &due.to_string()[11..19]);
        reports.emit(Said { id: due.to_string(), name: JOB.into(), text, copy }).include_self().await?;
        Ok(())
    });

    let (button, closing) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let app = App { copy, port, chat: chat.clone(), sessions: kv.clone().into(), stop: button.clone() };
    let routes = Router::new()
        .route("/", get(async || Html(include_str!("page.html"))))
        .route("/login/{name}", post(login))
        .route("/chat", get(open))
        .with_state(app);
    let is_closing = closing.clone();
    let server =
        axum::serve(listener, routes).with_graceful_shutdown(async move { is_closing.notified().await });
    let last_requests = async {
        tokio::select! { _ = stop => {}, () = button.notified() => {} }
        closing.notify_one();
        sleep(Duration::from_secs(5)).await;
    };
    let served = async {
        tokio::select! { result = server.into_future() => result, () = last_requests => Ok(()) }
    };
    devts::try_run_until(served, [&store, &chat, &kv]).await // and then stops them in this order
}

/// The first node founds the cluster with those of the other copies, and the next ones join through it.
async fn join(copy: u16, port: u16, directory: PathBuf) -> devts::Result<Nodes> {
    let seeds: Vec<String> = (0..COPIES).map(|copy| format!("127.0.0.1:{}", port + copy)).collect();
    let store = devts::join(seeds, Store::open(directory)?).expect(COPIES.into()).bind(port + copy);
    let store = store.timeout(Duration::MAX).await?;
    let kv = devts::join(store.address(), Kv::default()).must_join().await?;
    let chat = devts::join(store.address(), Chat::default()).must_join().info(&copy).await?;
    Ok((store, kv, chat))
}

/// Begins a session. The next request may reach any copy, so all of them know it before the answer.
async fn login(State(app): State<App>, Path(name): Path<String>) -> Result<Response, StatusCode> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    let id = format!("{:032x}", u128::from_ne_bytes(id));
    let written = app.sessions.put(format!("session/{id}"), name).ttl(SESSION).everywhere().await;
    written.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    let cookie = format!("session={id}; Path=/; HttpOnly; SameSite=Strict");
    Ok(([(SET_COOKIE, cookie)], "welcome").into_response())
}

async fn open(State(app): State<App>, headers: HeaderMap, upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(async move |socket| {
        if let Err(error) = app.talk(headers, socket).await {
            log::debug!("a page was closed: {error}"); // it connects to another copy
        }
    })
}

impl App {
    /// The name of the visitor, if the session is still there. It gets new time.
    async fn visitor(&self, headers: &HeaderMap) -> devts::Result<Option<String>> {
        let cookies = headers.get(COOKIE).and_then(|cookies| cookies.to_str().ok()).unwrap_or_default();
        let Some(id) = cookies.split("; ").find_map(|cookie| cookie.strip_prefix("session=")) else {
            return Ok(None);
        };
        let key = format!("session/{id}");
        self.sessions.touch(&key, SESSION).await?;
        Ok(self.sessions.get(&key).await?.map(|name| String::from_utf8_lossy(&name).into()))
    }

    /// Passes lines on between a page and all copies.
    async fn talk(self, headers: HeaderMap, mut socket: WebSocket) -> devts::Result {
        // In one turn, so that the page misses no line between the state and what follows it.
        let (lines, mut said) = self.chat.with(|chat, cx| (chat.0.clone(), cx.follow::<Said>())).await?;
        let mut members = self.chat.membership();
        for line in lines {
            send(&mut socket, &json!(line)).await?;
        }
        loop {
            tokio::select! {
                _ = members.next() => {
                    let view = self.chat.view();
                    let copies = view.iter().filter(|member| member.kind == Chat::kind());
                    let copies: Vec<u16> = copies.filter_map(|member| member.info().ok()).collect();
                    let name = self.visitor(&headers).await?;
                    let status = json!({ "copies": copies, "copy": self.copy, "port": self.port, "visitor": name });
                    send(&mut socket, &status).await?;
                }
                next = said.next() => match next {
                    Some(Fed::Item(line)) => send(&mut socket, &json!(line)).await?,
                    Some(Fed::Lagged(_)) | None => return Ok(()), // the page connects again, and gets the newest lines
                },
                text = socket.recv() => {
                    let Some(Message::Text(text)) = text.transpose()? else { return Ok(()) };
                    let (Some((id, text)), Some(name)) = (text.split_once(' '), self.visitor(&headers).await?) else {
                        return Ok(()); // the session has ended
                    };
                    match text {
                        "/stop" => self.stop.notify_one(),
                        _ => {
                            let said = Said { id: id.into(), name, text: text.into(), copy: self.copy };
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
