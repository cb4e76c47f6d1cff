//! Tests the `chat` example: broadcasts, private messages and the participant list.

use crate::page::Visitor;
use crate::process::{Process, Runtime};
use devts_harness::Directory;

fn chat(runtime: Runtime, port: &str, name: &str, directory: &Directory) -> Process {
    Process::start(runtime, "chat", &[port, name], directory.path())
}

#[test]
fn broadcasts_reach_everyone_and_private_messages_only_the_recipient() {
    let directory = Directory::new("chat");
    let mut ann = chat(Runtime::Tokio, "1", "ann", &directory);
    let mut ben = chat(Runtime::Smol, &ann.port(), "ben", &directory);
    let cat = chat(Runtime::Tokio, &ben.port(), "cat", &directory);
    ann.wait_out("* ben is here");
    ann.wait_out("* cat is here");
    let visit = async {
        let guest = devts::join(ann.port(), Visitor).guest().await?;
        let id = guest.id().to_string();
        guest.stop().await?;
        Ok(id)
    };
    let guest = devts::block_on(visit).unwrap();

    ann.type_line("good morning");
    for other in [&ben, &cat] {
        other.wait_out("ann: good morning");
    }
    ben.type_line("/to ann psst");
    ann.wait_out("ben (to you): psst");
    ben.type_line("/who");
    for name in ["* ann", "* ben", "* cat"] {
        ben.wait_out(name);
    }
    ben.type_line("/to zoe hello");
    ben.wait_out("unknown user zoe");

    ben.close_stdin();
    assert!(ben.wait_exit().success(), "closing stdin should exit cleanly");
    ann.wait_out("* ben left");
    cat.wait_out("* ben left");
    assert!(!ann.has_out(&guest), "guests must not be announced: {:?}", ann.printed());
    assert!(!cat.has_out("psst"), "a private message reached a third party");
    assert!(ann.terminate().success());
}
