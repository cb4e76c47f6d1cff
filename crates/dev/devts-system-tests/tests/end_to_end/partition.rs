//! Runs processes on both runtimes in two network namespaces. The link between the namespaces is either cut
//! for ten seconds or throttled. The tests need root and are skipped without it.

use crate::member::{Member, form, timed, wait_nothing_lost};
use devts_harness::run;
use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};

/// Runs the `ip` command, and returns its stderr on failure.
pub(crate) fn ip(arguments: &str) -> Result<(), String> {
    let output = run(Command::new("ip").args(arguments.split(' '))).map_err(|error| error.to_string())?;
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    if output.status.success() { Ok(()) } else { Err(format!("ip {arguments}: {stderr}")) }
}

pub(crate) fn skipped(what: &str, error: &str) {
    let _ = writeln!(std::io::stderr(), "SKIPPED: {what}: {error}");
}

/// Two namespaces, removed at the end of the test.
struct Namespaces([String; 2]);

impl Namespaces {
    /// Creates the namespaces. Their names include `test`, so that tests can run in parallel.
    fn new(test: &str) -> Result<Namespaces, String> {
        let process = std::process::id();
        let namespaces = Namespaces(["a", "b"].map(|side| format!("devts-{test}-{side}-{process}")));
        let [a, b] = &namespaces.0;
        ip(&format!("netns add {a}"))?;
        ip(&format!("netns add {b}"))?;
        ip(&format!("link add cable netns {a} type veth peer name cable netns {b}"))?;
        for (side, name) in namespaces.0.iter().enumerate() {
            ip(&format!("-n {name} addr add 10.77.0.{}/24 dev cable", side + 1))?;
            ip(&format!("-n {name} link set lo up"))?;
            ip(&format!("-n {name} link set cable up"))?;
        }
        Ok(namespaces)
    }

    fn cable(&self, state: &str) {
        ip(&format!("-n {} link set cable {state}", self.0[0])).unwrap();
    }

    /// Throttles the link to 1 Mbit/s, with at most 50 ms of queueing.
    fn throttle(&self) -> Result<(), String> {
        let shape = "tc qdisc add dev cable root tbf rate 1mbit burst 5kb latency 50ms";
        self.0.iter().try_for_each(|name| ip(&format!("netns exec {name} {shape}")))
    }

    /// Starts `count` members: two in the first namespace, and the rest in the second.
    fn members(&self, count: u64) -> Vec<Member> {
        let member = |id: u64| {
            let side = usize::from(id > 2);
            let wrapper = ["ip", "netns", "exec", &self.0[side]];
            let address = format!("10.77.0.{}:700{id}", side + 1);
            Member::start(id, &wrapper, &address, "10.77.0.1:7001")
        };
        let mut members: Vec<Member> = (1..=count).map(member).collect();
        form(&mut members);
        members
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for name in &self.0 {
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

fn across(members: &[Member], check: impl Fn(&Member, &Member)) {
    let (here, there) = members.split_at(2);
    for one in here {
        for other in there {
            check(one, other);
            check(other, one);
        }
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn a_partition_of_ten_seconds_loses_no_event() {
    let namespaces = match Namespaces::new("cut") {
        Ok(namespaces) => namespaces,
        Err(error) => {
            return skipped("partition of two network namespaces", &error);
        }
    };
    let members = namespaces.members(4);
    let start = Instant::now();
    timed("partition detected on both sides", "no limit", || {
        namespaces.cable("down");
        across(&members, |one, other| one.wait_failed(other));
    });
    std::thread::sleep(Duration::from_secs(10).saturating_sub(start.elapsed()));
    assert!(members.iter().all(|member| member.rejoined() == 0), "a member returned during the partition");
    timed("healed, one view", "75 s", || {
        namespaces.cable("up");
        across(&members, |one, other| one.wait_seen("rejoined", other));
    });
    wait_nothing_lost(&members.iter().collect::<Vec<_>>());
    for member in &members {
        assert_eq!(
            member.failures().len(),
            2,
            "only the two members of the other side fail: {:?}",
            member.failures()
        );
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn requests_overtake_bulk_data_on_a_slow_link() {
    let namespaces =
        Namespaces::new("narrow").and_then(|namespaces| namespaces.throttle().map(|()| namespaces));
    let namespaces = match namespaces {
        Ok(namespaces) => namespaces,
        Err(error) => return skipped("a throttled link", &error),
    };
    let mut members = namespaces.members(3);
    let (here, there) = members.split_at_mut(2);
    here[0].process.type_line("bulk 2"); // takes 17 s at this rate
    std::thread::sleep(Duration::from_secs(2));
    let mut took: Vec<Duration> = (0..7)
        .map(|_| {
            std::thread::sleep(Duration::from_millis(300));
            here[0].ask(&there[0])
        })
        .collect();
    took.sort_unstable();
    let _ = writeln!(std::io::stderr(), "throttled link: requests took {took:?} (promised: half a second)");
    // With the default socket buffer sizes, a request would take two seconds.
    assert!(took[took.len() / 2] < Duration::from_millis(1200), "{took:?}");
    assert!(members.iter().all(|member| member.failures().is_empty()));
}
