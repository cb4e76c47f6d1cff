//! Tests `Cluster::set_status`, which publishes a value without a membership change.

use crate::common::{ArcRuntime, until};
use devts::errors::InfoError;
use devts::{Builder, Cluster, Config, NodeHandle};
use devts_fixtures::nodes::Observer;
use futures_util::FutureExt;
use std::time::Duration;

in_virtual_time!(
    status_reaches_members_without_a_membership_change,
    joiners_and_guests_receive_the_current_status,
    status_of_the_wrong_type_or_size_is_an_error,
    #[ignore = "slow"]
    status_reaches_members_that_have_no_link_to_its_node,
);

fn observer(runtime: &ArcRuntime, seed: Option<&NodeHandle<Observer>>) -> Builder<Observer> {
    let mut config = Config::local();
    config.engine.full_mesh = 8;
    devts::join(seed.map(|seed| seed.address()), Observer::default()).runtime(runtime.clone()).config(config)
}

fn status(reader: &Cluster, owner: &Cluster) -> Option<u32> {
    reader.view().member(owner.id())?.status().unwrap()
}

async fn status_reaches_members_without_a_membership_change(runtime: ArcRuntime) {
    let first = observer(&runtime, None).info(&"blue").await.unwrap();
    let second = observer(&runtime, Some(&first)).await.unwrap();
    runtime.sleep(Duration::from_secs(1)).await;
    second.with(|observer, _| observer.0 = 0).await.unwrap();
    let mut streams = [first.membership(), second.membership()];
    assert_eq!(status(&second, &first), None);
    for value in 0..1000_u32 {
        first.set_status(&value).unwrap();
        runtime.sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(status(&first, &first), Some(999));
    runtime.sleep(Duration::from_secs(1)).await;
    assert_eq!(status(&second, &first), Some(999));
    assert_eq!(second.view().member(first.id()).unwrap().info(), Ok("blue".to_owned()));
    assert_eq!(second.with(|observer, _| observer.0).await.unwrap(), 0);
    for stream in &mut streams {
        stream.next().await; // the initial view
        assert!(stream.next().now_or_never().is_none());
    }
}

async fn joiners_and_guests_receive_the_current_status(runtime: ArcRuntime) {
    let first = observer(&runtime, None).await.unwrap();
    let second = observer(&runtime, Some(&first)).await.unwrap();
    second.set_status(&7_u32).unwrap();
    runtime.sleep(Duration::from_secs(1)).await;
    let joiner = observer(&runtime, Some(&first)).await.unwrap();
    let guest = observer(&runtime, Some(&first)).guest().await.unwrap();
    until(&runtime, async || [&joiner, &guest].map(|reader| status(reader, &second)) == [Some(7); 2]).await;
    assert_eq!(guest.view().member(second.id()).unwrap().info(), Ok(7_u32));
}

async fn status_of_the_wrong_type_or_size_is_an_error(runtime: ArcRuntime) {
    let first = observer(&runtime, None).await.unwrap();
    let second = observer(&runtime, Some(&first)).await.unwrap();
    first.set_status(&7_u32).unwrap();
    assert!(matches!(first.set_status(&vec![0_u8; 256]), Err(InfoError::TooLarge { max: 256, .. })));
    until(&runtime, async || status(&second, &first) == Some(7)).await;
    assert!(second.view().member(first.id()).unwrap().status::<i32>().is_err());
    first.stop().await.unwrap();
    assert_eq!(first.set_status(&8_u32), Err(InfoError::Stopped));
}

/// The first status is set while the cluster is still a full mesh.
async fn status_reaches_members_that_have_no_link_to_its_node(runtime: ArcRuntime) {
    let mut nodes = vec![observer(&runtime, None).await.unwrap()];
    nodes.push(observer(&runtime, nodes.first()).await.unwrap());
    nodes[1].set_status(&1_u32).unwrap();
    while nodes.len() < 30 {
        nodes.push(observer(&runtime, nodes.first()).await.unwrap());
    }
    for value in [1_u32, 2] {
        nodes[1].set_status(&value).unwrap();
        until(&runtime, async || nodes.iter().all(|reader| status(reader, &nodes[1]) == Some(value))).await;
        runtime.sleep(Duration::from_secs(10)).await;
    }
}
