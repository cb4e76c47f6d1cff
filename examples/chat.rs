//! `chat PORT NAME`: a terminal chat. Each line on stdin is broadcast to all participants. `/to NAME text`
//! sends a private message, `/who` lists the participants, and ctrl-d leaves the chat.
//!
//! ```sh
//! cargo run --example chat 2233 ann
//! cargo run --example chat 2233 ben    # in a second terminal
//! ```

use async_channel::Receiver;
use devts::membership::PeerEvent;
use devts::{Cluster, Context, Event, Member, Node, Result, ctrl_c};
use devts_examples::{argument, run, say, start_process};
use futures_util::FutureExt;
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::io;
use std::pin::pin;
use std::process::ExitCode;
use std::thread;

/// A message that is broadcast to all participants.
#[derive(Serialize, Deserialize, Event)]
#[event("chat.say")]
struct Say {
    name: String,
    text: String,
}

/// A private message to one participant.
#[derive(Serialize, Deserialize, Event)]
#[event("chat.whisper")]
struct Whisper {
    name: String,
    text: String,
}

/// A stateless node that prints the messages that it receives. The user's name is stored in the member info,
/// which every member can read.
struct Chat;

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn say(&mut self, event: Say) {
        say(format_args!("{}: {}", event.name, event.text));
    }

    #[on]
    fn whisper(&mut self, event: Whisper) {
        say(format_args!("{} (to you): {}", event.name, event.text));
    }

    async fn peer(&mut self, event: PeerEvent, _cx: &mut Context<Self>) {
        let (member, what) = match event {
            PeerEvent::Joined(member) | PeerEvent::Rejoined(member) => (member, "is here"),
            PeerEvent::Left(member) => (member, "left"),
            PeerEvent::Failed(member) => (member, "is out of reach"),
            _ => return,
        };
        // Skip guests: every invocation of the `devts` command joins as one.
        if !member.is_guest() {
            say(format_args!("* {} {what}", name(&member)));
        }
    }
}

fn name(member: &Member) -> String {
    member.info().unwrap_or_else(|_| member.id.to_string())
}

/// Executes one line of input.
async fn execute(line: &str, my_name: &str, cluster: &Cluster) -> Result {
    let my_name = my_name.to_owned();
    if line == "/who" {
        let view = cluster.view();
        let chatters = view.iter().filter(|member| member.kind == "chat");
        chatters.for_each(|member| say(format_args!("* {}", name(member))));
    } else if let Some(rest) = line.strip_prefix("/to ") {
        let (to, text) = rest.split_once(' ').unwrap_or((rest, ""));
        match cluster.find_node(|member| member.kind == Chat::kind() && name(member) == to) {
            Some(member) => cluster.send(member.id, Whisper { name: my_name, text: text.to_owned() }).await?,
            None => say(format_args!("* unknown user {to}: `/who` lists the participants")),
        }
    } else if line.starts_with('/') {
        say("* commands are `/to NAME text` and `/who`; any other line is sent to everyone");
    } else if !line.is_empty() {
        cluster.emit(Say { name: my_name, text: line.to_owned() }).await?;
    }
    Ok(())
}

/// Returns a channel with the lines of stdin. Reading blocks, so it runs on a detached thread.
fn lines() -> Receiver<String> {
    let (sender, receiver) = async_channel::bounded(16);
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(io::Result::ok) {
            if sender.send_blocking(line).is_err() {
                break;
            }
        }
    });
    receiver
}

fn main() -> ExitCode {
    run(async |runtime| {
        let (port, name): (u16, String) = (argument(1, "PORT")?, argument(2, "NAME")?);
        let stop = ctrl_c();
        let (process, node) = start_process(port, runtime, |process| process.join(Chat).info(&name)).await?;
        let typed = async {
            let lines = lines();
            while let Ok(line) = lines.recv().await {
                if let Err(error) = execute(line.trim_end(), &name, &node).await {
                    say(format_args!("* {error}"));
                }
            }
        };
        process.run_until(select(pin!(stop), pin!(typed)).map(drop)).await
    })
}
