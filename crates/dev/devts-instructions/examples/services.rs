//! The services of `devts-nodes`, without a web framework.

#![allow(clippy::print_stdout, reason = "programs print their results")]

use devts::{Process, Result};
use devts_nodes::Services;
use devts_nodes::streams::Streams;
use std::time::Duration;

fn main() -> Result {
    devts::block_on(async {
        let process = Process::from_env()?;
        let services = Services::start(&process).await?;
        let mails = services.queue::<String>("mail");
        mails.workers(4, async |to| println!("sending a mail to {to}"));
        mails.push("ada@example.com".into()).await?;
        println!("{:?}", services.rate_limiter("logins", 5, Duration::from_secs(60)).check("ada").await?);
        let _online = services.presence("lobby").track("ada", &true).await?;
        services.publish("news", "tea".to_owned()).await?;
        Streams::start(&process).await?.append("orders", "tea".to_owned()).await?;
        process.run_until(std::future::pending::<()>()).await
    })
}
