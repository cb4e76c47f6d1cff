//! The digest that a `Kv` publishes is readable by all members, and is not a membership change.

use devts::membership::{MembershipEvent, PeerEvent};
use devts_fixtures::nodes::Observer;
use devts_fixtures::{SECOND, try_with_world};
use devts_nodes::{Kv, KvHandle, KvInfo};
use futures_util::FutureExt;

#[test]
fn writes_update_the_digest_without_a_membership_event() {
    try_with_world(1, async |world| {
        let writer = devts::join((), Kv::default()).runtime(world.machine("a")).await?;
        let replica = devts::join(writer.address(), Kv::default()).runtime(world.machine("b")).await?;
        let observer = devts::join(writer.address(), Observer::default()).runtime(world.machine("c")).await?;
        world.sleep(2 * SECOND).await;
        let mut streams = [writer.membership(), replica.membership(), observer.membership()];
        for stream in &mut streams {
            assert!(matches!(stream.next().await, Some(MembershipEvent::Snapshot(_))));
        }
        let version = observer.view().version();
        observer.with(|observer, _| observer.0 = 0).await?;

        for key in 0..5 {
            KvHandle::from(writer.clone()).put(key.to_string(), "value").await?;
            world.sleep(SECOND).await;
        }
        let expected = KvInfo { entries: 5, digest: writer.with(|kv, _| kv.store().digest()).await? };
        for view in [writer.view(), observer.view()] {
            for id in [writer.id(), replica.id()] {
                assert_eq!(view.member(id).unwrap().info(), Ok(expected));
            }
        }
        for stream in &mut streams {
            let event = stream.next().now_or_never();
            assert!(event.is_none(), "{event:?}");
        }
        assert_eq!(observer.with(|observer, _| observer.0).await?, 0);
        assert_eq!(observer.view().version(), version);

        replica.set_info(&(1_u64, 2_u64))?;
        let change = streams[2].next().await;
        assert!(
            matches!(change, Some(MembershipEvent::Changed { event: PeerEvent::Updated(_), version: next }) if next == version + 1),
            "any other info is reported, with the next version: {change:?}"
        );
        Ok(())
    });
}
