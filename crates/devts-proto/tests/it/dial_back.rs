//! Tests dial-back, by which a node learns whether peers can reach its advertised address. A node that cannot
//! be dialled remains a member.

use crate::world::{World, address, id};
use devts_proto::engine::DialBack;
use std::net::SocketAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn nowhere() -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 9], 9))
}

#[test]
fn the_sponsor_dials_a_joiner_back_and_reports_the_result() {
    let mut world = World::new(1);
    world.start(1, &[]);
    for (node, at, result) in [
        (2, address(1), DialBack::Reached),
        (3, nowhere(), DialBack::Refused),
        (4, address(0), DialBack::OtherNode),
        (5, address(1), DialBack::OtherNode),
    ] {
        let host = world.start_at(node, &[0], at);
        world.run(SECOND);
        assert_eq!(world.hosts[host].seen.dialled_back, [(id(1), at, result)], "n{node}");
        assert_eq!(world.view(host).len() as u64, node);
    }
    assert_eq!(
        world.hosts[0].seen.dialled_back,
        [(id(2), address(0), DialBack::Reached)],
        "the founder is dialled back only once"
    );
    assert!(world.hosts.iter().all(|host| host.engine.counters().misbehaved == 0));
}

#[test]
fn dial_back_tries_unresponsive_address_three_times() {
    let mut world = World::new(1);
    world.start(1, &[]);
    world.start(2, &[]);
    world.power_off(1);
    let host = world.start_at(3, &[0], address(1));
    world.run(SECOND);
    assert_eq!(world.hosts[host].seen.dialled_back, [(id(1), address(1), DialBack::NoAnswer)]);
    assert_eq!(world.dialled[&(0, address(1))], 3);
}

/// Two members that cannot be dialled communicate through a tunnel. The tunnel must fail over to another
/// relay whether the first relay leaves, crashes or loses power.
#[test]
fn undialable_members_stay_linked_when_their_relay_is_gone() {
    for advertised in [nowhere(), address(3)] {
        for end in [World::leave, World::kill, World::power_off] {
            let mut world = World::new(1);
            world.start(1, &[]);
            let hidden = [2, 3].map(|node| world.start_at(node, &[0], advertised));
            world.run(SECOND);
            world.start(4, &[0]);
            world.run(10 * SECOND);
            assert!(hidden.iter().all(|host| world.view(*host).len() == 4));
            end(&mut world, 0);
            world.run(120 * SECOND);
            for host in 1..4 {
                assert_eq!(world.view(host), [2, 3, 4].map(id), "n{}", host + 1);
                assert!(world.failed(host).iter().all(|node| *node == id(1)), "n{}", host + 1);
            }
            world.emit(1);
            world.run(SECOND);
            assert_eq!(world.hosts[2].seen.events[&world.life(1)], [1]);
        }
    }
}

/// The advertised IP addresses are stale, as they would be after the machines were replaced. The relay has
/// seen the real addresses and passes them on.
#[test]
fn members_with_stale_advertised_addresses_connect_directly() {
    let mut world = World::new(1);
    world.start(1, &[]);
    let old = |host: usize| SocketAddr::from(([10, 0, 0, 9], address(host).port()));
    let hidden = [1, 2].map(|host| world.start_at(host as u64 + 1, &[0], old(host)));
    world.run(5 * SECOND);
    assert!(world.hosts[1].engine.is_linked(id(3)) && world.open_streams(1, 2) == 1);
    world.leave(0);
    world.run(20 * SECOND);
    for host in hidden {
        assert_eq!(world.view(host), [2, 3].map(id));
        assert_eq!(world.failed(host), []);
    }
}
