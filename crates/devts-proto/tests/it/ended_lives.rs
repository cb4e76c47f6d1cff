//! Lives that ended: how long they are remembered, for which of them events are kept, and what a member learns that was away meanwhile.

use crate::local_node::{LocalNode, address, event, greeting, hello, life};
use crate::world::{World, cluster, id};
use bytes::Bytes;
use devts_proto::checksum::crc32c;
use devts_proto::engine::{Me, Output};
use devts_proto::wire::{Frame, Hello, Hint};
use devts_proto::{Config, Engine, Instant, Life};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The events of the first ones are no longer kept when it returns.
#[test]
fn a_member_that_was_away_learns_of_every_life_that_emitted_meanwhile() {
    let (mut world, away) = (cluster(3), 2);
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

/// Each process of a node runs for 20 hours, and passes on what it knows.
#[test]
fn a_node_that_restarts_every_day_forgets_lives_that_ended() {
    let me = Me { life: life(1), address: address(1), kind: "local".into(), info: Bytes::new() };
    let (mut now, mut ages) = (Instant::from_origin(Duration::from_secs(1)), Vec::new());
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
        assert_eq!(engine.vector().contains_key(&life(2)), day < 2, "it is forgotten after 48 hours");
        ages.extend(engine.ended());
        now = now + Duration::from_secs(4 * 3600);
    }
}

/// A process of node 1 that has restored something.
fn restarted(restore: impl FnOnce(&mut Engine)) -> LocalNode {
    let life = Life { node: id(1), boot: 1000 };
    let mut local = LocalNode::prepared((life, "local"), Config::default(), 0, restore);
    (0..20).for_each(|_| local.advance(SECOND));
    local
}

/// The lives whose positions it announces on a new link.
fn announced(local: &mut LocalNode) -> Vec<Life> {
    let link = local.connect(2);
    let have = local.sent(link).into_iter();
    let have = have.filter_map(|frame| if let Frame::Have(have) = frame { Some(have) } else { None });
    have.flatten().map(|(origin, _)| origin).collect()
}

/// All of them count as ended when this process starts. The first one is its own, and nobody else may have those events.
#[test]
fn of_many_restored_lives_the_events_of_the_last_ones_and_its_own_are_kept() {
    let own = Life { node: id(1), boot: 1 };
    let others = (2..=100).map(|boot| Life { node: id(200 - boot), boot });
    let lives: Vec<Life> = core::iter::once(own).chain(others).collect();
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
    assert!(is_kept(own) && is_kept(lives[99]) && !is_kept(lives[1]));
}

/// A member that was down for ten hours counts those lives as younger, and still announces them.
#[test]
fn a_joiner_gets_the_positions_of_lives_whose_events_are_no_longer_kept() {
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

/// The joiner asks no donor for these events, which the donor may lack too.
#[test]
fn a_joiner_knows_which_lives_are_long_over() {
    let mut joiner = LocalNode::joining(Config::default(), 1);
    let dial = joiner.outputs.iter().find_map(|output| match output {
        Output::Dial { link, .. } => Some(*link),
        _ => None,
    });
    let link = dial.expect("it has a seed address");
    joiner.engine.handle_link_up(joiner.now, link);
    let sponsor = Hello { joining: false, ..hello(2) };
    joiner.receive_frame(link, &Frame::Hello(sponsor.into()));
    greeting(2)[1..].iter().for_each(|frame| joiner.receive_frame(link, frame));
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

/// All nodes are replaced one after the other, and the new ones learn of the failed one from the old ones.
#[test]
fn a_failed_member_is_forgotten_in_time_however_often_the_others_restart() {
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
    assert!(is_known(&world), "it may return");
    world.run(40 * SECOND);
    assert!(!is_known(&world));
}

/// One ended each second. Half of those that are remembered are announced, so that no node announces what another one has forgotten.
#[test]
fn of_very_many_lives_the_oldest_are_forgotten() {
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
