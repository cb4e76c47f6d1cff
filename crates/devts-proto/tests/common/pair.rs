//! A harness of two sessions joined by a link that loses all frames in flight when it breaks. Frames are
//! passed as values, without encoding.

use bytes::Bytes;
use devts_proto::call::Call;
use devts_proto::config::Config;
use devts_proto::session::{Ended, Incoming, Lane, Resume, Session};
use devts_proto::time::Instant;
use std::collections::VecDeque;

#[derive(Clone, Debug)]
pub(crate) enum Frame {
    Resume(Resume),
    Data(Lane, u64, Bytes),
    Ack([u64; 3]),
    Credit(u64, u64),
}

/// One end of the pair: its session, the messages that it has received, and its sessions that have ended.
pub(crate) struct End {
    pub(crate) session: Session,
    pub(crate) got: Vec<Incoming>,
    pub(crate) ended: Vec<Ended>,
    acked: [u64; 3],
    /// Frames in flight to the other end.
    wire: VecDeque<Frame>,
    /// The credit cost of each call whose handler has not finished.
    mailbox: VecDeque<usize>,
}

pub(crate) struct Pair {
    pub(crate) ends: [End; 2],
    pub(crate) up: bool,
    pub(crate) now: Instant,
}

pub(crate) fn small() -> Config {
    let mut config = Config::default();
    config.receive_window = 128 << 10;
    config.session = 128 << 10;
    config.max_message = 300 << 10;
    config.channel_window = 32 << 10;
    config
}

impl End {
    /// Drops the acknowledgements that are in flight from this end.
    pub(crate) fn drop_acks(&mut self) {
        self.wire.retain(|frame| !matches!(frame, Frame::Ack(_)));
    }

    /// Removes and returns the frames that are in flight from this end.
    pub(crate) fn frames(&mut self) -> VecDeque<Frame> {
        std::mem::take(&mut self.wire)
    }

    /// Drops all frames in flight from this end, except for data on the lane `only`.
    pub(crate) fn deliver_only(&mut self, only: Lane) {
        self.wire.retain(|frame| matches!(frame, Frame::Data(lane, ..) if *lane == only));
    }
}

impl Pair {
    pub(crate) fn new(config: &Config) -> Pair {
        let end = |generation| End {
            session: Session::new(generation, config),
            got: Vec::new(),
            ended: Vec::new(),
            acked: [0; 3],
            wire: VecDeque::new(),
            mailbox: VecDeque::new(),
        };
        Pair { ends: [end(100), end(200)], up: false, now: Instant::ZERO }
    }

    /// Returns a pair with an established session and nothing in flight.
    pub(crate) fn linked(config: &Config) -> Pair {
        let mut pair = Pair::new(config);
        pair.link();
        pair.settle();
        pair
    }

    /// Sets whether channels may overdraw their credit, as they do if neither node has configured the window.
    pub(crate) fn with_overdraft(mut self, has_overdraft: bool) -> Pair {
        for end in &mut self.ends {
            end.session.set_overdraft(has_overdraft);
        }
        self
    }

    pub(crate) fn link(&mut self) {
        self.cut();
        self.up = true;
        for end in &mut self.ends {
            end.wire.push_back(Frame::Resume(end.session.resume()));
        }
    }

    pub(crate) fn cut(&mut self) {
        self.up = false;
        for end in &mut self.ends {
            end.session.unlinked();
            end.wire.clear();
        }
    }

    pub(crate) fn end(&mut self, at: usize) {
        let end = &mut self.ends[at];
        let ended = end.session.end();
        end.ended.push(ended);
        if self.up {
            end.wire.push_back(Frame::Resume(end.session.resume()));
        }
    }

    /// Sends any pending credit and acknowledgements, and up to `frames` data frames of at most `capacity`
    /// bytes per lane.
    pub(crate) fn pump(&mut self, at: usize, capacity: usize, frames: usize) {
        if !self.up {
            return;
        }
        let end = &mut self.ends[at];
        if end.session.credit_due() {
            let (calls, bulk) = end.session.take_credit();
            end.wire.push_back(Frame::Credit(calls, bulk));
        }
        let received = end.session.received();
        if end.session.is_established() && end.acked != received {
            end.acked = received;
            end.wire.push_back(Frame::Ack(received));
        }
        for lane in Lane::ALL {
            for _ in 0..frames {
                let has_data = end.session.has_data(lane);
                let piece = end.session.transmit(lane, capacity);
                assert_eq!(has_data, piece.is_some());
                let Some((offset, bytes)) = piece else { break };
                assert!(!bytes.is_empty() && bytes.len() <= capacity);
                end.wire.push_back(Frame::Data(lane, offset, Bytes::copy_from_slice(bytes)));
            }
        }
    }

    /// Delivers the next frame that the end `from` has sent. Returns `false` if there is none.
    pub(crate) fn deliver(&mut self, from: usize) -> bool {
        let Some(frame) = self.ends[from].wire.pop_front() else { return false };
        let now = self.now;
        let end = &mut self.ends[1 - from];
        let start = end.got.len();
        match frame {
            Frame::Resume(resume) => {
                let resumed = end.session.peer_resumed(resume, &mut end.got).expect("the peer is valid");
                end.ended.extend(resumed.ended);
                if resumed.say_again {
                    end.wire.push_back(Frame::Resume(end.session.resume()));
                }
                end.acked = [0; 3];
            }
            Frame::Data(lane, offset, bytes) => {
                end.session.receive(now, lane, offset, bytes, &mut end.got).expect("the peer is valid");
            }
            Frame::Ack(received) => {
                end.session.acked(now, received, &mut end.got).expect("the peer is valid")
            }
            Frame::Credit(calls, bulk) => end.session.granted(calls, bulk),
        }
        for incoming in &end.got[start..] {
            if let Incoming::Call { cost, .. } = incoming {
                end.mailbox.push_back(*cost);
            }
        }
        true
    }

    /// Finishes handling the oldest call in the mailbox. Returns `false` if the mailbox is empty.
    pub(crate) fn turn(&mut self, at: usize) -> bool {
        let end = &mut self.ends[at];
        let Some(cost) = end.mailbox.pop_front() else { return false };
        end.session.consumed(cost);
        true
    }

    /// Sends, delivers and handles messages until there is no more progress.
    pub(crate) fn settle(&mut self) {
        loop {
            let mut moved = false;
            for at in 0..2 {
                self.pump(at, 64 << 10, 64);
                moved |= self.deliver(at);
                moved |= self.turn(at);
            }
            if !moved {
                return;
            }
        }
    }

    /// Removes and returns the messages that the end `at` has received.
    pub(crate) fn got(&mut self, at: usize) -> Vec<Incoming> {
        std::mem::take(&mut self.ends[at].got)
    }

    pub(crate) fn session(&mut self, at: usize) -> &mut Session {
        &mut self.ends[at].session
    }
}

/// Returns the calls among the received messages.
pub(crate) fn calls(got: &[Incoming]) -> Vec<Call> {
    let call = |incoming: &Incoming| match incoming {
        Incoming::Call { call, .. } => Some(call.clone()),
        _ => None,
    };
    got.iter().filter_map(call).collect()
}
