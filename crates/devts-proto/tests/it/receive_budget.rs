//! Tests the receive budget, which limits the unhandled data from all peers, including peers that have left.

use crate::local_node::{LocalNode, claim, encoded, event, handshake_frames, hello, life};
use bytes::Bytes;
use devts_proto::claim::Claim;
use devts_proto::wire::{Frame, Hello};
use devts_proto::{Config, Life, LinkId};

const MIB: usize = 1 << 20;

fn start() -> LocalNode {
    let mut config = Config::default();
    config.receive_window = MIB;
    config.receive_budget = 4 * MIB;
    LocalNode::with(config)
}

/// A peer that sends events for as long as it has credit.
struct Emitter {
    life: Life,
    link: LinkId,
    credit: u64,
    sent: usize,
    last: u64,
}

impl Emitter {
    fn new(local: &mut LocalNode, node: u64, boot: u64) -> Emitter {
        let life = Life { boot, ..life(node) };
        let link = local.accept();
        let [_, _, resume] = handshake_frames(node);
        let hello = Frame::Hello(Hello { life, ..hello(node) }.into());
        let frames = [hello, Frame::Members(vec![Claim { life, ..claim(node) }]), resume];
        local.receive(link, frames.iter().flat_map(encoded).collect());
        Emitter { life, link, credit: 0, sent: 0, last: 0 }
    }

    fn emit(&mut self, local: &mut LocalNode) {
        let events = Bytes::from(event(30_000));
        loop {
            for frame in local.sent(self.link) {
                if let Frame::Credit { events, .. } = frame {
                    self.credit = events;
                }
            }
            if (self.sent + events.len()) as u64 > self.credit {
                return;
            }
            self.sent += events.len();
            self.last += 1;
            let run = Frame::Run { origin: self.life, first: self.last, count: 1, events: events.clone() };
            local.receive_frame(self.link, &run);
        }
    }
}

#[test]
fn unhandled_events_of_departed_members_count_against_budget() {
    let mut local = start();
    let mut sent = Vec::new();
    for node in 2..32 {
        let mut emitter = Emitter::new(&mut local, node, 1);
        emitter.emit(&mut local);
        local.receive_frame(emitter.link, &Frame::Leave);
        sent.push(emitter.sent);
    }
    assert!(sent[0] > MIB * 9 / 10, "{sent:?}");
    assert!(
        sent.iter().sum::<usize>() < 4 * MIB + 30 * MIB / 8,
        "each extra peer gets only the minimum window: {sent:?}"
    );
    for (node, bytes) in (2..32).zip(sent) {
        local.engine.consumed(life(node).node, bytes, 0);
    }
    let mut emitter = Emitter::new(&mut local, 32, 1);
    emitter.emit(&mut local);
    assert!(emitter.sent > MIB * 9 / 10, "{}", emitter.sent);
}

#[test]
fn restarted_member_gets_no_credit_for_events_of_previous_process() {
    let mut local = start();
    let mut first = Emitter::new(&mut local, 2, 1);
    first.emit(&mut local);
    let mut second = Emitter::new(&mut local, 2, 2);
    second.emit(&mut local);
    local.engine.consumed(life(2).node, first.sent, 0);
    second.emit(&mut local);
    assert!((MIB * 9 / 10..=MIB).contains(&second.sent), "{} and {}", first.sent, second.sent);
}
