//! `three [PORT]`: runs three instances of a web service as local processes, and a page that shows them side
//! by side and lets you kill them.
//!
//! ```sh
//! cargo run --example three
//! ```
//!
//! The instances serve HTTP on three consecutive ports, starting at `PORT` (8080 by default), and the page is
//! on the fourth. Their cluster ports are 1000 higher. Ctrl-c stops everything.
//!
//! `three serve` runs a single instance as you would deploy it, configured by the `DEVTS_*` variables of
//! [`Process::from_env`] and by those of [`Settings::from_env`].
//!
//! To start a service of your own, copy `service.rs`, the folder `service` and the `serve` branch below. The
//! folder `demo` only supervises the three processes.

mod demo;
mod service;

use devts::{Error, Process, Result};
use service::Settings;

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("warn"));
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    devts::block_on(async {
        match arguments[..] {
            ["serve"] => {
                service::run(
                    &Process::from_env()?.with_runtime(devts_example_runtime::announced()?),
                    Settings::from_env()?,
                )
                .await
            }
            [] => demo::run("8080".parse()?).await,
            [port] => demo::run(port.parse()?).await,
            [port, index, directory] => demo::run_instance(port.parse()?, index.parse()?, directory).await,
            _ => Err(Error::msg("usage: `three [PORT]` or `three serve`")),
        }
    })
}
