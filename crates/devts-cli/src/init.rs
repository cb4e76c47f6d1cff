//! `devts init`: creates a cluster, or a kind in it.

use crate::access::{Access, Guest};
use crate::failure::Failure;
use crate::kinds;
use crate::output::{json, line, note, one_line};
use devts::settings::ToSeeds;
use devts_nodes::__private::creation::{self, Initialized};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::pin::pin;
use std::time::Duration;

/// A first start usually takes less than this.
const NOTE_AFTER: Duration = Duration::from_secs(5);

/// Create a cluster, once in its life
///
/// Start all instances first. Their stores, maps and persistent nodes wait for this command, because empty
/// directories look the same after a loss of all volumes. The command changes nothing on a cluster that
/// exists, so it can be repeated. Never let a supervisor or a deployment run it: it would then also create an
/// empty cluster when the volumes are missing.
///
/// The exit code is 7 if a kind is still waiting afterwards.
#[derive(clap::Args, Debug)]
#[command(mut_arg("timeout", |timeout| {
    timeout.default_value("30").help("Timeout for reaching the cluster, and for the first start of its kinds")
}))]
pub(crate) struct Init {
    #[command(flatten)]
    access: Access,
    /// Let this kind start empty, even if it has had data, or use it again after `devts retire`. This has no
    /// effect while a running instance has its data. Can be repeated
    #[arg(long = "kind", value_name = "KIND")]
    kinds: Vec<String>,
    /// Found each disk machine from the files of the instance at ADDR, and replace those of the others
    #[arg(long)]
    import: bool,
}

impl Init {
    pub(crate) async fn run(self) -> Result<(), Failure> {
        self.access.refuse_via("`init` concerns the whole cluster. To create one kind, pass `--kind`")?;
        self.access.await_port();
        self.access.run_on_cluster(async |guest| self.init(guest).await).await
    }

    /// Returns the instance at ADDR. A name such as that of a headless service leads to several.
    fn only_instance(&self, guest: &Guest) -> Result<SocketAddr, Failure> {
        let seeds = self.access.address.to_seeds();
        let resolved = seeds.iter().flat_map(|seed| seed.to_socket_addrs().into_iter().flatten());
        let view = guest.view();
        let instances = resolved.filter(|address| view.iter().any(|member| member.address == *address));
        if seeds.len() > 1 || BTreeSet::from_iter(instances).len() > 1 {
            return Err(Failure::usage(
                "with `--import`, ADDR must lead only to the instance to import from",
            ));
        }
        let instance = guest.hosts[0].address;
        note(format!("choosing the files of the instance at {instance}"));
        Ok(instance)
    }

    async fn init(&self, guest: &Guest) -> Result<(), Failure> {
        let init = creation::Init {
            kinds: self.kinds.clone(),
            import_from: self.import.then(|| self.only_instance(guest)).transpose()?,
            timeout: self.access.timeout(),
        };
        let mut running = pin!(init.run(guest));
        let done = match guest.with_timeout(NOTE_AFTER, &mut running).await {
            Ok(done) => done,
            Err(_) => {
                note("waiting for the kinds to start. A store needs all expected instances for that");
                running.await
            }
        };
        let done = done.map_err(|error| Failure::from(error).context("cannot initialize"))?;
        let printed = if self.access.json { print_json(&done) } else { print(&done) };
        for (kind, reason) in &done.waiting {
            note(format!("`{kind}` is waiting: {reason}"));
        }
        match done.waiting.len() {
            0 => printed,
            1 => Err(Failure::degraded("1 kind has no data yet")),
            count => Err(Failure::degraded(format!("{count} kinds have no data yet"))),
        }
    }
}

fn print(done: &Initialized) -> Result<(), Failure> {
    let list = |kinds: &[String]| one_line(&kinds::abridge(kinds.iter().map(String::as_str)));
    let cluster = done.id.map_or("the cluster".into(), |id| format!("the cluster {id}"));
    match done.is_new {
        true => line(format!("created {cluster}"))?,
        false if done.created.is_empty() && done.resumed.is_empty() => {
            line(format!("{cluster} already exists"))?
        }
        false => {}
    }
    let groups = [("created", &done.created), ("resumed", &done.resumed), ("unchanged:", &done.existing)];
    let mut groups = groups.into_iter().filter(|(_, kinds)| !kinds.is_empty());
    groups.try_for_each(|(label, kinds)| line(format!("{label} {}", list(kinds))))
}

fn print_json(
    Initialized { id, is_new, created, resumed, existing, waiting }: &Initialized,
) -> Result<(), Failure> {
    json(&json!({
        "id": id.map(|id| id.to_string()),
        "is_new": is_new,
        "created": created,
        "resumed": resumed,
        "existing": existing,
        "waiting": waiting,
    }))
}
