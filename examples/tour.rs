//! `tour`: a real cluster in one command. It starts nodes on smol and tokio, connects them over TCP, and
//! demonstrates a join, a broadcast, a direct message, a request, a late joiner, a crash and a graceful
//! leave. Each step prints the expected and the actual result. The example exits with 0 if they all match.
//!
//! ```sh
//! cargo run --example tour
//! ```

use devts::membership::PeerEvent;
use devts::rt::Runtime;
use devts::{Context, Event, Node, NodeHandle, NodeId, Process, Result};
use devts_examples::say;
use serde::{Deserialize, Serialize};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// An event that is broadcast to all nodes.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("tour.note")]
struct Note {
    text: String,
}

/// A message that is sent to one node.
#[derive(Serialize, Deserialize, Event)]
#[event("tour.whisper")]
struct Whisper {
    text: String,
}

/// A request to one node, which responds with the product.
#[derive(Serialize, Deserialize, Event)]
#[event("tour.multiply", reply = u64)]
struct Multiply {
    a: u64,
    b: u64,
}

/// A node that collects notes and membership changes.
#[derive(Default)]
struct Notebook {
    notes: Vec<String>,
    seen: Vec<(&'static str, NodeId)>,
}

#[devts::node("notebook")]
impl Node for Notebook {
    #[on]
    fn note(&mut self, event: Note) {
        self.notes.push(event.text);
    }

    #[on]
    fn whisper(&mut self, event: Whisper) {
        self.notes.push(event.text);
    }

    #[on]
    fn multiply(&mut self, event: Multiply) -> u64 {
        event.a * event.b
    }

    /// Returns the state that is transferred to a joining node.
    #[snapshot]
    fn snapshot(&self) -> Vec<String> {
        self.notes.clone()
    }

    #[restore]
    fn restore(&mut self, notes: Vec<String>) {
        self.notes = notes;
    }

    async fn peer(&mut self, event: PeerEvent, _cx: &mut Context<Self>) {
        let what = match event {
            PeerEvent::Joined(_) => "joined",
            PeerEvent::Left(_) => "left",
            PeerEvent::Failed(_) => "failed",
            _ => return,
        };
        self.seen.push((what, event.id()));
    }
}

/// Prints the steps of the tour and tracks whether all of them passed.
struct Guide {
    runtime: Arc<dyn Runtime>,
    all_passed: bool,
}

impl Guide {
    /// Polls `actual` for up to five seconds until it returns `expected`, and prints both.
    async fn show<F: Future<Output = Result<String>>>(
        &mut self,
        what: &str,
        expected: &str,
        actual: impl Fn() -> F,
    ) -> Result {
        let end = self.runtime.now() + Duration::from_secs(5);
        let mut found = actual().await?;
        while found != expected && self.runtime.now() < end {
            self.runtime.sleep(Duration::from_millis(5)).await;
            found = actual().await?;
        }
        let verdict = if found == expected { "as expected" } else { "NOT AS EXPECTED" };
        self.all_passed &= found == expected;
        say(format_args!("{what}\n    expected  {expected}\n    actual    {found}    {verdict}"));
        Ok(())
    }
}

async fn notes(node: &NodeHandle<Notebook>) -> Result<String> {
    Ok(node.with(|notebook, _| notebook.notes.join(", ")).await?)
}

/// Returns the last membership change that `node` observed for `peer_id`.
async fn last_seen(node: &NodeHandle<Notebook>, peer_id: NodeId) -> Result<String> {
    let seen = move |notebook: &mut Notebook, _: &mut Context<Notebook>| {
        notebook
            .seen
            .iter()
            .rev()
            .find(|(_, id)| *id == peer_id)
            .map_or("nothing", |(what, _)| what)
            .to_string()
    };
    Ok(node.with(seen).await?)
}

async fn tour() -> Result<bool> {
    let (first_runtime, second_runtime) = runtimes()?;
    let mut guide = Guide { runtime: second_runtime.clone(), all_passed: true };
    let first = first_runtime.name();
    let second = second_runtime.name();
    match first == second {
        false => say(format_args!("Two nodes on {first} and one on {second}, in one cluster over TCP.\n")),
        true => say(format_args!("Three nodes in one cluster over TCP, all on {first}.\n")),
    }

    // Without an address, Ann would refuse the child process that joins later.
    let ann = Process::new(()).with_runtime(first_runtime.clone()).join(Notebook::default()).bind(0).await?;
    let ben =
        Process::new(ann.address()).with_runtime(second_runtime.clone()).join(Notebook::default()).await?;
    let cat = Process::new(ben.address()).with_runtime(first_runtime).join(Notebook::default()).await?;
    guide
        .show("1. Ann is the first, Ben joins through her, Cat through Ben. Each sees", "3 3 3", async || {
            Ok(format!("{} {} {}", ann.view().len(), ben.view().len(), cat.view().len()))
        })
        .await?;

    ann.emit(Note { text: "tea at four".into() }).await?;
    guide
        .show("2. Ann emits an event to all. Ben and Cat have", "tea at four | tea at four", async || {
            Ok(format!("{} | {}", notes(&ben).await?, notes(&cat).await?))
        })
        .await?;

    cat.send(ben.id(), Whisper { text: "bring cake".into() }).await?;
    guide
        .show(
            "3. Cat sends an event to Ben alone. Ben and Cat have",
            "tea at four, bring cake | tea at four",
            async || Ok(format!("{} | {}", notes(&ben).await?, notes(&cat).await?)),
        )
        .await?;

    let answer = ben.request(ann.id(), Multiply { a: 6, b: 7 }).await?;
    guide.show("4. Ben asks Ann for 6 times 7. She answers", "42", async || Ok(answer.to_string())).await?;

    let late = Process::new(cat.address()).with_runtime(second_runtime).join(Notebook::default()).await?;
    let restored = notes(&late).await?;
    guide
        .show("5. Dan joins late, through Cat, and starts with her state", "tea at four", async || {
            Ok(restored.clone())
        })
        .await?;

    show_crash(&mut guide, &ann, &ben).await?;

    let dan = late.id();
    late.stop().await?;
    guide
        .show("7. Dan leaves. Ann and Cat see that he", "left left", async || {
            Ok(format!("{} {}", last_seen(&ann, dan).await?, last_seen(&cat, dan).await?))
        })
        .await?;
    guide
        .show("   and each remaining node sees", "3 3 3", async || {
            Ok(format!("{} {} {}", ann.view().len(), ben.view().len(), cat.view().len()))
        })
        .await?;
    for node in [cat, ben, ann] {
        node.stop().await?;
    }
    Ok(guide.all_passed)
}

/// Demonstrates failure detection: a killed process cannot announce that it is leaving.
async fn show_crash(guide: &mut Guide, ann: &NodeHandle<Notebook>, ben: &NodeHandle<Notebook>) -> Result {
    let mut eve = ChildProcess::start(ann.address().port())?;
    let before = ann.view();
    guide
        .show("6. Eve, a separate process, joins through Ann, who now sees", "5", async || {
            Ok(ann.view().len().to_string())
        })
        .await?;
    let id = ann.find_node(|member| before.member(member.id).is_none()).map_or(ann.id(), |member| member.id);
    eve.0.kill()?;
    guide
        .show("   and is killed. Ann and Ben see that she", "failed failed", async || {
            Ok(format!("{} {}", last_seen(ann, id).await?, last_seen(ben, id).await?))
        })
        .await
}

/// A child process that runs one node until it is killed. Dropping this value kills it.
struct ChildProcess(Child);

impl ChildProcess {
    fn start(port: u16) -> Result<ChildProcess> {
        let program = std::env::current_exe()?;
        let child =
            Command::new(program).args(["--stay", &port.to_string()]).stderr(Stdio::null()).spawn()?;
        Ok(ChildProcess(child))
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn run_child(port: String) -> Result<bool> {
    let stop = devts::ctrl_c();
    let process = Process::new(port).with_runtime(devts_example_runtime::chosen()?);
    process.join(Notebook::default()).must_join().await?;
    process.run_until(stop).await?;
    Ok(true)
}

/// Returns smol and tokio, unless the features or `DEVTS_RUNTIME` allow only one of them.
fn runtimes() -> Result<(Arc<dyn Runtime>, Arc<dyn Runtime>)> {
    let chosen = devts_example_runtime::chosen()?;
    #[cfg(feature = "smol")]
    if devts_example_runtime::requested().is_none() {
        return Ok((Arc::new(devts::Smol::global()?), chosen));
    }
    Ok((chosen.clone(), chosen))
}

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let child = arguments.next().is_some_and(|word| word == "--stay").then(|| arguments.next()).flatten();
    let result = devts::block_on(async move {
        match child {
            Some(port) => run_child(port).await,
            None => tour().await,
        }
    });
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("the tour failed: {error:?}");
            ExitCode::FAILURE
        }
    }
}
