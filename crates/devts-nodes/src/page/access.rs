//! Decides who can use a page: a client with its token or, if the program has set none, a local client.

use super::guard::{LOG_TARGET, refused};
use super::locality::{Locality, locality};
use super::token::Token;
use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use devts::Cluster;
use devts::toolkit::log_line;
use devts_store::internal::sync::lock;
use log::Level;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The shortest time between two log lines with the generated token. Any visitor can cause one.
const LOG_INTERVAL: Duration = Duration::from_mins(10);

pub(super) struct Access {
    token: Token,
    /// `None` if the program has set the token.
    generated: Option<GeneratedToken>,
}

impl Access {
    pub(super) fn new(cluster: &Cluster, configured: Option<Token>) -> Access {
        if let Some(token) = configured {
            return Access { token, generated: None };
        }
        let generated = GeneratedToken::new(cluster);
        Access { token: Token::new(&generated.text), generated: Some(generated) }
    }
}

/// A random token, which the operator learns from the log.
struct GeneratedToken {
    text: String,
    cluster: Cluster,
    next_log_at: Mutex<Duration>,
}

impl GeneratedToken {
    fn new(cluster: &Cluster) -> GeneratedToken {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("a system that runs a node has a random number generator");
        let text = format!("{:032x}", u128::from_le_bytes(bytes));
        GeneratedToken { text, cluster: cluster.clone(), next_log_at: Mutex::default() }
    }

    /// Logs how to open the page. `warn_throttled` would also show the token to everyone who runs `why`.
    fn log(&self, reason: &str) {
        let now = self.cluster.now();
        let mut next_log_at = lock(&self.next_log_at);
        if now < *next_log_at {
            return;
        }
        *next_log_at = now + LOG_INTERVAL;
        drop(next_log_at);
        let line = format!(
            "the live page has refused a visitor, because {reason}. To open the page of this process, add \
             `?token={}` to its address. Set `Page::token` to have one lasting token for all instances",
            self.text
        );
        if log::log_enabled!(target: LOG_TARGET, Level::Warn) {
            log_line(&self.cluster, Level::Warn, LOG_TARGET, line);
        } else {
            // A program that logs no warnings would otherwise have a page that cannot be opened.
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    }
}

pub(super) async fn authorize(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    if access.token.is_in_query(&request) {
        let cookie = access.token.cookie(&request);
        return ([(header::SET_COOKIE, cookie)], next.run(request).await).into_response();
    }
    if access.token.is_in_cookie(&request) {
        return next.run(request).await;
    }
    let Some(generated) = &access.generated else {
        return refused("this page needs its token: add ?token=... to the address");
    };
    let reason = match locality(&request) {
        Locality::Local => return next.run(request).await,
        Locality::UnknownPeer => "the server does not provide the peer's address",
        Locality::Foreign(reason) => reason,
    };
    generated.log(reason);
    refused(&format!(
        "this page needs its token, because {reason}: find ?token=... in the server's log, and add it to the address"
    ))
}
