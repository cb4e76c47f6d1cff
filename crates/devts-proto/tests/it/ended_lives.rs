//! Tests processes that have terminated: how long they are remembered, whether their events are retained, and
//! what a member learns about them after a partition.

use crate::local_node::{LocalNode, address, event, handshake_frames, hello, life};
use crate::world::{World, cluster, id};
use bytes::Bytes;
use devts_proto::checksum::crc32c;
use devts_proto::engine::{Me, Output};
use devts_proto::wire::{Frame, Hello, Hint};
use devts_proto::{Config, Engine, Instant, Life};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// By the time the member returns, the events of the oldest short-lived processes have been dropped, so it
/// must report gaps for those events.
#[test]
fn returning_member_gets_events_or_gap_for_every_short_lived_origin() {
    let mut world = cluster(3);
    let away = 2;
    world.blocked = [(0, away), (1, away)].into();
    world.run(10 * SECOND);
    let short = (0..100).map(|number| {
        let host = world.start(10 + number, &[0]);
        world.blocked.extend([(host, away)]);
        assert!(world.run_until(SECOND, |world| world.view(1).len() == 3));
        world.emit(host);
        world.run(SECOND / 10);
        world.leave(host);
        world.run(SECOND / 10);
        host
    });
    let short: Vec<usize> = short.collect();
    world.run(20 * SECOND);
    world.blocked.clear();
    assert!(world.run_until(75 * SECOND, World::views_agree));
    world.run(SECOND);
    let seen = &world.hosts[away].seen;
    let gaps: Vec<Life> = seen.gaps.iter().map(|(origin, ..)| *origin).collect();
    for host in short {
        let got = world.events(away, host).len();
        assert_eq!(got + usize::from(gaps.contains(&world.life(host))), 1, "{host}: {gaps:?}");
    }
    assert!((30..40).contains(&gaps.len()), "{gaps:?}");
}

/// Each process of the node runs for 20 hours, and passes on to its successor how long ago each departed
/// process terminated.
#[test]
fn ended_origins_expire_across_daily_restarts() {
    let me = Me { life: life(1), address: address(1), kind: "local".into(), info: Bytes::new() };
    let mut now = Instant::from_origin(Duration::from_secs(1));
    let mut ages = Vec::new();
    for day in 0..=2 {
        let mut engine = Engine::new(now, Config::default(), me.clone(), 7);
        engine.restore(&[(life(2), 5)].into());
        ages.drain(..).for_each(|(origin, age)| engine.restore_age(origin, age));
        engine.join(now, 0, false);
        let until = now + Duration::from_secs(20 * 3600);
        while now < until {
            now = now + Duration::from_secs(60);
            engine.handle_timeout(now);
            while !matches!(engine.poll_output(now), Output::Wait(_)) {}
        }
        assert_eq!(engine.vector().contains_key(&life(2)), day < 2, "the origin is forgotten after 48 hours");
        ages.extend(engine.ended());
        now = now + Duration::from_secs(4 * 3600);
    }
}

/// Starts a new process of node 1 after calling `restore` on its engine, and runs it for 20 seconds.
fn restarted(restore: impl FnOnce(&mut Engine)) -> LocalNode {
    let life = Life { node: id(1), boot: 1000 };
    let mut local = LocalNode::prepared((life, "local"), Config::default(), 0, restore);
    (0..20).for_each(|_| local.advance(SECOND));
    local
}

/// Returns the origins whose positions the node announces on a new link.
fn announced(local: &mut LocalNode) -> Vec<Life> {
    let link = local.connect(2);
    let have = local.sent(link).into_iter();
    let have = have.filter_map(|frame| if let Frame::Have(have) = frame { Some(have) } else { None });
    have.flatten().map(|(origin, _)| origin).collect()
}

/// All processes whose events are restored from disk count as having departed at startup. The oldest is a
/// previous process of this node, whose events may exist nowhere else.
#[test]
fn restore_retains_events_of_recent_origins_and_own_node() {
    let previous_self = Life { node: id(1), boot: 1 };
    let others = (2..=100).map(|boot| Life { node: id(200 - boot), boot });
    let lives: Vec<Life> = core::iter::once(previous_self).chain(others).collect();
    let mut local = restarted(|engine| {
        for origin in &lives {
            engine.restore_events(*origin, 1, 1, &event(1));
        }
    });
    let link = local.connect(2);
    local.receive_frame(link, &Frame::Credit { events: 1 << 20, calls: 0, bulk: 0 });
    local.sent(link);
    let mut is_kept = |origin| {
        local.receive_frame(link, &Frame::Want { origin, from: 1 });
        let sent = local.sent(link);
        assert_eq!(sent.len(), 1, "{sent:?}");
        matches!(sent[0], Frame::Run { .. })
    };
    assert!(is_kept(previous_self) && is_kept(lives[99]) && !is_kept(lives[1]));
}

/// A joiner needs the positions of expired origins too. A member that was down for ten hours underestimates
/// how long ago those origins departed, and still announces them.
#[test]
fn joiner_baseline_includes_expired_origins() {
    let mut local = restarted(|engine| {
        engine.restore(&[(life(5), 7)].into());
        engine.restore_age(life(5), Duration::from_secs(30 * 3600));
    });
    let link = local.connect(2);
    let baseline = local.sent(link).into_iter().find_map(|frame| match frame {
        Frame::Welcome { baseline, .. } => Some(baseline),
        _ => None,
    });
    assert!(baseline.expect("node 2 is joining").contains(&(life(5), 7)));
}

/// The joiner must not request the events of expired origins from a donor, since the donor may not have them
/// either.
#[test]
fn joiner_learns_which_origins_have_expired() {
    let mut joiner = LocalNode::joining(Config::default(), 1);
    let dial = joiner.outputs.iter().find_map(|output| match output {
        Output::Dial { link, .. } => Some(*link),
        _ => None,
    });
    let link = dial.expect("the joiner dials its seed address");
    joiner.engine.handle_link_up(joiner.now, link);
    let sponsor = Hello { joining: false, ..hello(2) };
    joiner.receive_frame(link, &Frame::Hello(sponsor.into()));
    handshake_frames(2)[1..].iter().for_each(|frame| joiner.receive_frame(link, frame));
    let ages = [(life(5), 30 * 3600), (life(6), 20 * 3600)];
    let mut hint = Vec::new();
    Hint::Ended(ages.into()).encode(crc32c, &mut hint);
    joiner.receive(link, hint);
    let baseline = vec![(life(2), 1), (life(5), 7), (life(6), 7)];
    joiner.receive_frame(link, &Frame::Welcome { baseline, donors: Vec::new(), last: true });
    assert!(joiner.outputs.iter().any(|output| matches!(output, Output::Joined { .. })));
    let expired = [2, 5, 6].map(|node| joiner.engine.is_expired(life(node)));
    assert_eq!(expired, [false, true, false]);
}

/// The members are replaced one at a time, and each new member learns of the failed node from its
/// predecessor.
#[test]
fn failed_member_is_forgotten_on_time_despite_rolling_replacement() {
    let mut config = Config::default();
    config.forget_after = 100 * SECOND;
    let mut world = World::with(1, config);
    world.start(1, &[]);
    let failed = world.start(2, &[0]);
    assert!(world.run_until(SECOND, World::views_agree));
    world.kill(failed);
    let mut last = 0;
    for node in 3..5 {
        world.run(40 * SECOND);
        let next = world.start(node, &[last]);
        world.run(SECOND);
        world.leave(last);
        last = next;
    }
    let is_known = |world: &World| world.hosts[last].engine.known_of(id(2)).is_some();
    assert!(is_known(&world), "the failed member may still return");
    world.run(40 * SECOND);
    assert!(!is_known(&world));
}

/// The processes departed one second apart. A node announces only the newer half of the processes that it
/// remembers, so that it never announces one that another node has already garbage-collected.
#[test]
fn oldest_origins_are_forgotten_when_limit_is_exceeded() {
    let lives: Vec<Life> = (0..40_000).map(|age| Life { node: id(100_000 + age), boot: 1 }).collect();
    let mut local = restarted(|engine| {
        engine.restore(&lives.iter().map(|origin| (*origin, 5)).collect());
        for (age, origin) in (0..).zip(&lives) {
            engine.restore_age(*origin, Duration::from_secs(age));
        }
    });
    let known = local.engine.vector();
    assert_eq!(known.len(), 1 + (1 << 15));
    assert!(known.contains_key(&lives[32_767]) && !known.contains_key(&lives[32_768]));
    let announced = announced(&mut local);
    assert!(announced.contains(&lives[16_383]) && !announced.contains(&lives[16_384]));
}
