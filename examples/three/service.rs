//! One instance of a small web service with logins, a chat, a mail queue and a scheduled job. All instances
//! run this same code, and any of them can serve any request.
//!
//! Before you expose a service that is based on this one:
//!
//! * Check credentials in `routes::log_in`. Here, any visitor can log in under any name.
//! * Decide what visitors may see without a login. Here, `live::open` shows them the chat and who is online.
//! * Run it behind a reverse proxy that provides TLS, appends to `X-Forwarded-For`, and limits the
//!   connections of each address. See [`Settings::from_env`].

mod chat;
mod http;
mod jobs;
mod live;
mod routes;
mod settings;
mod startup;
mod status;

pub(crate) use settings::Settings;

use devts::{Process, Result, Tokio};
use devts_example_server::web::Server;
use devts_nodes::Services;
use devts_nodes::streams::Streams;
use status::Status;
use std::sync::Arc;
use tokio::sync::watch;

/// The state that all HTTP handlers share.
#[derive(Clone)]
struct App {
    settings: Arc<Settings>,
    services: Services,
    streams: Streams,
    status: watch::Receiver<Status>,
}

/// Runs the instance until the process is asked to stop, or until the server or a node fails.
pub(crate) async fn run(process: &Process, settings: Settings) -> Result {
    // Bind before joining, so that a port conflict does not disturb the cluster.
    let server = Server::bind(Tokio::current()?, settings.address).await?.max_body(4 << 10);

    // Serve at once, so that visitors and probes learn that the instance is waiting for its peers.
    let (sender, started) = watch::channel(None);
    let routes = startup::router(process, &settings, started)?;
    let server = tokio::spawn(server.serve(routes, process.shutdown_signal()));

    let services = Services::start(process).await?;
    let streams = chat::start(process).await?;
    jobs::start(&services, &settings.instance)?;

    let status = status::watch(&services);
    let app = App { settings: Arc::new(settings), services, streams, status };
    sender.send_replace(Some(routes::router(app)));
    process.run_until(server).await
}
