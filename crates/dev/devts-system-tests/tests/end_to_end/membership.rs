//! Runs nine processes on both runtimes, then kills one, pauses one and stops one gracefully. The other
//! members must detect and distinguish the three cases, and no event may be lost.

use crate::member::{Member, form, timed, wait_counted, wait_nothing_lost};
use crate::process::free_address;
use std::time::{Duration, Instant};

/// Starts nine members that see each other and emit events.
fn nine() -> Vec<Member> {
    let first = Member::start(1, &[], &free_address(), "1"); // no node listens there
    let seed = first.address.clone();
    let mut members = vec![first];
    members.extend((2..=9).map(|id| Member::start(id, &[], &free_address(), &seed)));
    form(&mut members);
    // A node reports no member as lost during its first `silent_after`, so let all of them run for longer
    // than that.
    members.iter().for_each(|member| wait_counted(member, members.len(), 40));
    members
}

#[test]
#[ignore = "slow"]
fn nine_nodes_distinguish_a_kill_a_pause_and_a_leave() {
    let mut members = nine();
    let _killed = kill(&mut members);
    pause_and_resume(&mut members);
    leave(&mut members);
    wait_nothing_lost(&members.iter().collect::<Vec<_>>());
    for member in &members {
        let was_paused = member.id == 3;
        assert_eq!(member.rejoined(), usize::from(!was_paused), "rejoins reported by {}", member.id);
        assert_eq!(member.failures().len(), 2 - usize::from(was_paused), "{:?}", member.failures());
    }
}

fn take(members: &mut Vec<Member>, id: u64) -> Member {
    let at = members.iter().position(|member| member.id == id).unwrap();
    members.remove(at)
}

/// Kills a process, whose port then refuses connections immediately. `why` on another node must name the
/// observers that reported the loss.
fn kill(members: &mut Vec<Member>) -> Member {
    let mut killed = take(members, 5);
    timed("killed, known everywhere", "1.5 s", || {
        killed.process.kill();
        members.iter().for_each(|member| member.wait_failed(&killed));
    });
    let survivor_process = &mut members[0].process;
    survivor_process.type_line("why 5");
    let why = survivor_process.wait_out(" ago  removed, because ");
    let (_, observers) = why.split_once("lost by ").expect("observers");
    let (observers, _) = observers.split_once(" (").expect("the number of observers");
    let observers: Vec<&str> = observers.split([',', ' ']).filter(|word| word.starts_with('n')).collect();
    let survivors: Vec<String> = members.iter().map(|member| format!("n{}", member.id)).collect();
    assert!(!observers.is_empty(), "{why}");
    assert!(observers.iter().all(|observer| survivors.iter().any(|survivor| survivor == observer)), "{why}");
    killed
}

/// Pauses and resumes a process. It must not report its peers as failed, although it heard nothing from them
/// during the pause.
fn pause_and_resume(members: &mut Vec<Member>) {
    let paused = take(members, 3);
    let before = paused.failures();
    let start = Instant::now();
    timed("stopped, known everywhere", "no limit", || {
        paused.process.signal("STOP");
        members.iter().for_each(|member| member.wait_failed(&paused));
    });
    std::thread::sleep(Duration::from_secs(20).saturating_sub(start.elapsed()));
    let back = |member: &Member| member.rejoined() > 0;
    assert!(!members.iter().any(back), "a paused process has returned");
    timed("continued, back everywhere", "3 s", || {
        paused.process.signal("CONT");
        members.iter().for_each(|member| member.wait_seen("rejoined", &paused));
    });
    members.push(paused);
    wait_nothing_lost(&members.iter().collect::<Vec<_>>());
    assert_eq!(
        members.last().map(Member::failures),
        Some(before),
        "the paused node reported a member as failed"
    );
}

/// Stops a process gracefully. The other members must see it leave and receive its last events.
fn leave(members: &mut Vec<Member>) {
    let mut leaver = take(members, 6);
    timed("left, known everywhere", "1 s", || {
        leaver.process.signal("TERM");
        members.iter().for_each(|member| member.wait_seen("left", &leaver));
    });
    assert!(leaver.process.wait_exit().success());
    let mut all: Vec<&Member> = members.iter().collect();
    all.push(&leaver);
    let emitted = leaver.heard()[&leaver.id];
    wait_nothing_lost(&all[..members.len()]);
    assert!(
        members.iter().all(|member| member.heard()[&leaver.id] == emitted),
        "the last events of the leaving node are missing"
    );
}
