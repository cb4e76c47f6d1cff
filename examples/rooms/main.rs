//! `rooms`: one instance of an auction house, in which each room sells one item.
//!
//! ```sh
//! cargo run --example rooms   # then open http://127.0.0.1:8081
//! ```
//!
//! * `house.rs` is the state machine that decides on bids, and closes each room on a timer.
//! * `relay.rs` copies its updates to one stream per room.
//! * `routes.rs` and `page.html` let a browser bid, and follow a room across reconnects.
//!
//! `README.md` runs three instances behind nginx, with `nginx.conf`. `HTTP_ADDRESS` sets the address to
//! serve on, and the `DEVTS_*` variables of [`Process::from_env`] form the cluster. An instance prints the
//! address of its live page, unless you set the token in `PAGE_TOKEN`.
//!
//! A real service would take the bidder's name from a session. Here, a visitor can bid under any name.

mod house;
mod relay;
mod routes;

use devts::process::variable;
use devts::{Process, Result, Tokio};
use devts_example_server::web::Server;
use devts_nodes::Services;
use devts_nodes::page::generate_token;
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::streams::Streams;
use house::House;

/// The state that all HTTP handlers share.
#[derive(Clone)]
struct App {
    process: Process,
    services: Services,
    streams: Streams,
    house: StoreHandle<House>,
}

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("warn,rooms=info"));
    devts::block_on(async {
        let process = Process::from_env()?.with_runtime(devts_example_runtime::announced()?);
        let address = std::env::var("HTTP_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8081".into());
        let server = Server::bind(Tokio::current()?, &address).await?.max_body(1 << 10);
        let address = server.address();

        let services = Services::start(&process).await?;
        let streams = Streams::start(&process).await?;
        let house = process.join(Store::on(process.disk("house")?).machine::<House>()).await?.into();
        relay::start(&house, &streams);

        log::info!("serving on http://{address}");
        let page_token = variable("PAGE_TOKEN")?.unwrap_or_else(|| {
            let token = generate_token();
            eprintln!("live page: http://{address}/cluster?token={token}");
            token
        });
        let routes = routes::router(App { process: process.clone(), services, streams, house }, &page_token);
        process.run_until(server.serve(routes, process.shutdown_signal())).await
    })
}
