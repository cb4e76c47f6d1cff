//! Tests that the former public names still work.

use devts_proto::claim::Claim;
use devts_proto::history::History;
use devts_proto::member::{Learnt, Members, State};
use devts_proto::{Instant, Life, NodeId};

fn claim(node: u64, boot: u64) -> Claim {
    Claim {
        life: Life { node: NodeId::new(node).unwrap(), boot },
        incarnation: 0,
        revision: 0,
        left: false,
        ready: true,
        address: ([127, 0, 0, 1], node as u16).into(),
        kind: "test".into(),
        info: Default::default(),
    }
}

#[test]
fn learn_reports_each_effect_under_its_former_name() {
    let now = Instant::ZERO;
    let mut members = Members::new(claim(1, 1), 2);
    assert_eq!(members.learn(&claim(1, 2), now), Learnt::OfMe(true));
    assert_eq!(members.learn(&Claim { incarnation: 1, ..claim(1, 1) }, now), Learnt::OfMe(false));
    assert_eq!(members.learn(&claim(2, 1), now), Learnt::Joined);
    assert_eq!(members.learn(&claim(2, 1), now), Learnt::Old);
    assert_eq!(members.learn(&claim(3, 1), now), Learnt::Full);
    assert_eq!(members.learn(&claim(2, 2), now), Learnt::Replaced(claim(2, 1), State::Alive));
    let updated = Claim { revision: 1, ..claim(2, 2) };
    assert_eq!(members.learn(&updated, now), Learnt::Updated { seen: true, answered: false });
    members.fail(updated.life.node, now);
    assert_eq!(members.learn(&Claim { incarnation: 1, ..claim(2, 2) }, now), Learnt::Refuted);
    assert_eq!(members.learn(&Claim { left: true, ..claim(2, 2) }, now), Learnt::HadLeft);
    assert_eq!(members.learn(&claim(3, 1), now), Learnt::Joined);
    assert_eq!(members.learn(&Claim { left: true, ..claim(3, 1) }, now), Learnt::Left);
}

#[test]
fn former_method_names_forward_to_the_current_ones() {
    let before = claim(1, 1).life;
    let after = claim(1, 2).life;
    let mut members = Members::new(claim(1, 1), 2);
    members.keep_data([before.node]);
    assert!(members.keepers().eq([before.node]));
    assert_eq!(members.remembered(), members.max_former_members());
    members.reboot(after.boot);
    assert_eq!(members.me().life, after);

    let mut history = History::new(before, 1 << 20, 1024);
    history.reboot(after);
    assert!(history.knows(after) && !history.knows(before));
}
