//! Tests channels: flow control, half-close, abort, and opening from both ends.

use super::pair::{Pair, calls, small};
use devts_proto::Config;
use devts_proto::call::{Call, CallError, ChannelEnd};
use devts_proto::id::ChannelId;
use devts_proto::session::{Incoming, Lane};

pub(super) fn open(pair: &mut Pair, at: usize) -> (ChannelId, ChannelId) {
    let mine = pair.session(at).open(1, b"hello").expect("the session has capacity");
    pair.settle();
    let got = pair.got(1 - at);
    let Some(Call::Open { channel, .. }) = calls(&got).pop() else { panic!("a channel was opened: {got:?}") };
    (mine, channel)
}

fn data(got: &[Incoming]) -> Vec<Vec<u8>> {
    let data = |incoming: &Incoming| match incoming {
        Incoming::ChannelData { body, .. } => Some(body.to_vec()),
        _ => None,
    };
    got.iter().filter_map(data).collect()
}

#[test]
fn both_ends_can_open_channels_and_send_on_them() {
    let mut pair = Pair::linked(&small());
    let (first, first_there) = open(&mut pair, 0);
    let (second, second_there) = open(&mut pair, 1);
    assert_eq!((first, second), (ChannelId(0), ChannelId(0)), "each end numbers its channels independently");
    assert_eq!((first_there, second_there), (ChannelId(1), ChannelId(1)));
    pair.session(0).channel_send(first, b"a").unwrap();
    pair.session(0).channel_send(second_there, b"b").unwrap();
    pair.session(1).channel_send(first_there, b"c").unwrap();
    pair.settle();
    let channel_data = |channel, body: &'static [u8]| Incoming::ChannelData { channel, body: body.into() };
    assert_eq!(pair.got(1), [channel_data(first_there, b"a"), channel_data(second, b"b")]);
    assert_eq!(pair.got(0), [channel_data(first, b"c")]);
}

#[test]
fn a_full_channel_window_opens_again_once_half_is_consumed() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    let mut sent = 0;
    while pair.session(0).channel_send(here, &[1; 1000]).is_ok() {
        sent += 1;
        pair.settle();
    }
    assert_eq!(sent, (32 << 10) / 1032);
    assert_eq!(data(&pair.got(1)).len(), sent);
    for _ in 0..sent / 2 + 1 {
        assert_eq!(pair.got(0), [], "less than half a window is not reported");
        pair.session(1).channel_consumed(there, 1000);
        pair.settle();
    }
    assert_eq!(pair.got(0), [Incoming::ChannelRoom { channel: here }]);
    assert_eq!(pair.session(0).channel_send(here, &[1; 1000]), Ok(()));
}

#[test]
fn messages_larger_than_window_are_sent_one_at_a_time() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    for _ in 0..3 {
        pair.session(0).channel_send(here, &[1; 100_000]).unwrap();
        assert_eq!(pair.session(0).channel_send(here, &[1; 100_000]), Err(CallError::Full));
        pair.settle();
        assert_eq!(data(&pair.got(1)).len(), 1);
        pair.session(1).channel_consumed(there, 100_000);
        pair.settle();
        assert_eq!(pair.got(0), [Incoming::ChannelRoom { channel: here }]);
    }
}

/// Each empty message counts against the window until that message itself is consumed.
#[test]
fn consuming_a_message_does_not_release_following_empty_messages() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    pair.session(0).channel_send(here, b"x").unwrap();
    while pair.session(0).channel_send(here, b"").is_ok() {
        pair.settle();
    }
    pair.got(1);
    pair.session(1).channel_consumed(there, 1);
    pair.settle();
    assert_eq!(pair.got(0), []);
}

#[test]
fn empty_messages_count_against_channel_window() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    let mut sent = 0;
    while pair.session(0).channel_send(here, b"").is_ok() {
        sent += 1;
        pair.settle();
    }
    assert_eq!(sent, (32 << 10) / 32);
    for _ in 0..sent {
        pair.session(1).channel_consumed(there, 0);
    }
    pair.settle();
    assert!(pair.got(0).contains(&Incoming::ChannelRoom { channel: here }));
}

#[test]
fn full_session_does_not_refuse_channel_messages() {
    let mut pair = Pair::linked(&small());
    let (here, _) = open(&mut pair, 0);
    pair.cut();
    while pair.session(0).send(1, &[0; 1000], None).is_ok() {}
    pair.session(0).channel_send(here, &[1; 1000]).unwrap();
    pair.link();
    pair.settle();
    assert_eq!(data(&pair.got(1)), [[1; 1000]]);
    assert!(pair.session(0).take_room());
}

#[test]
fn a_half_close_follows_the_data_and_keeps_the_other_direction_open() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    pair.session(0).channel_send(here, b"last").unwrap();
    pair.session(0).channel_close(here, ChannelEnd::Closed);
    pair.session(0).channel_close(here, ChannelEnd::Closed);
    assert_eq!(pair.session(0).channel_send(here, b"more"), Err(CallError::Closed));
    pair.settle();
    let got = pair.got(1);
    assert_eq!(data(&got), [b"last"]);
    assert_eq!(got[1..], [Incoming::ChannelClosed { channel: there, why: ChannelEnd::Closed }]);
    pair.session(1).channel_send(there, b"back").unwrap();
    pair.session(1).channel_close(there, ChannelEnd::Closed);
    pair.settle();
    let got = pair.got(0);
    assert_eq!(data(&got), [b"back"]);
    assert_eq!(got[1..], [Incoming::ChannelClosed { channel: here, why: ChannelEnd::Closed }]);
    assert_eq!(pair.session(1).channel_send(there, b"more"), Err(CallError::Closed));
}

#[test]
fn an_abort_closes_both_directions_and_drops_messages_in_flight() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    pair.session(0).channel_send(here, b"in flight").unwrap();
    pair.session(1).channel_close(there, ChannelEnd::NoHandler);
    pair.settle();
    assert_eq!(pair.got(0), [Incoming::ChannelClosed { channel: here, why: ChannelEnd::NoHandler }]);
    assert_eq!(pair.got(1), []);
    assert_eq!(pair.session(1).counters().channel_messages_ignored, 1);
    for at in 0..2 {
        let channel = [here, there][at];
        assert_eq!(pair.session(at).channel_send(channel, b""), Err(CallError::Closed));
    }
}

#[test]
fn channel_messages_are_delivered_before_peer_gone_close() {
    let mut pair = Pair::linked(&small());
    let (here, _) = open(&mut pair, 0);
    for _ in 0..3 {
        pair.session(0).channel_send(here, b"said").unwrap();
    }
    pair.session(0).channel_close(here, ChannelEnd::PeerGone);
    pair.settle();
    let got = pair.got(1);
    assert_eq!(data(&got), [b"said"; 3]);
    assert!(matches!(got.last(), Some(Incoming::ChannelClosed { why: ChannelEnd::PeerGone, .. })));
}

#[test]
fn busy_channel_does_not_starve_large_call() {
    let mut pair = Pair::linked(&small());
    let (here, there) = open(&mut pair, 0);
    let long = [0; 200_000];
    pair.session(0).send(1, &[0; 70_000], None).unwrap();
    assert_eq!(pair.session(0).send(1, &long, None), Err(CallError::Full));
    pair.pump(0, 1 << 17, 8);
    for _ in 0..100 {
        pair.session(0).channel_send(here, b"x").unwrap(); // before the acknowledgement
        while pair.deliver(0) {}
        pair.session(1).channel_consumed(there, 1);
        pair.pump(1, 1 << 17, 8);
        while pair.deliver(1) {}
        if pair.session(0).take_room() {
            return assert_eq!(pair.session(0).send(1, &long, None), Ok(()));
        }
        pair.pump(0, 1 << 17, 8);
    }
    panic!("the long call is never sent");
}

#[test]
fn thousands_of_channels_can_be_opened_and_aborted_at_once() {
    let mut pair = Pair::linked(&small());
    // The peer's handlers never finish, so its window fills up and new channels have to queue.
    while !pair.session(0).has_data(Lane::Calls) {
        pair.session(0).send(1, &[0; 1000], None).unwrap();
        for at in 0..2 {
            pair.pump(at, 1 << 16, 64);
            while pair.deliver(at) {}
        }
    }
    for _ in 0..2000 {
        let channel = pair.session(0).open(1, b"").unwrap();
        pair.session(0).channel_close(channel, ChannelEnd::PeerGone);
    }
    pair.settle();
    assert_eq!(calls(&pair.got(1)).iter().filter(|call| matches!(call, Call::Open { .. })).count(), 2000);
    open(&mut pair, 0);
}

#[test]
fn the_number_of_channels_of_a_peer_is_bounded() {
    let mut pair = Pair::linked(&small());
    let ids: Vec<ChannelId> = (0..1025)
        .map(|_| {
            pair.settle();
            pair.session(0).open(1, b"").unwrap()
        })
        .collect();
    pair.settle();
    assert_eq!(calls(&pair.got(1)).len(), 1024);
    assert_eq!(pair.got(0), [Incoming::ChannelClosed { channel: ids[1024], why: ChannelEnd::Busy }]);
    assert_eq!(pair.session(1).counters().channels_refused, 1);
    pair.session(0).channel_close(ids[0], ChannelEnd::PeerGone);
    pair.settle();
    open(&mut pair, 0);
}

#[test]
fn openings_do_not_overtake_so_many_ends_that_the_peer_refuses_them() {
    let mut pair = Pair::linked(&Config::default()).with_overdraft(true);
    for _ in 0..1500 {
        let channel = pair.session(0).open(1, b"").unwrap_or_else(|_| {
            pair.settle();
            assert!(pair.session(0).take_room());
            pair.session(0).open(1, b"").unwrap()
        });
        pair.session(0).channel_send(channel, &[1; 2000]).unwrap();
        pair.session(0).channel_close(channel, ChannelEnd::PeerGone);
    }
    pair.settle();
    assert_eq!(data(&pair.got(1)).len(), 1500);
}
