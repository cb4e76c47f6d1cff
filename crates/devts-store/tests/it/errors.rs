//! Tests that a program can tell why a call was refused, and why its node has stopped.

use crate::disk_machine::Instance;
use devts::Error;
use devts::errors::StopError;
use devts_fixtures::store::hosts::{start_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_store::{At, InvalidKind, Machine, StoreError};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Sink;

impl Machine for Sink {
    const NAME: &'static str = "sink";
    type Command = Vec<u8>;
    type Reply = ();

    fn apply(&mut self, _: Vec<u8>, _: &mut At) {}
}

#[test]
fn large_command_is_refused_with_the_remedies_and_its_size_is_logged() {
    with_hosts(1, async |world, hosts| {
        let store = start_all::<Sink>(&hosts[..3]).await?.remove(0);
        logs::capture();
        let error = store.apply(vec![200; 600_000]).await.unwrap_err();
        assert_eq!(error.invalid_kind(), Some(InvalidKind::TooLarge));
        for remedy in ["`devts::Bytes`", "split", "`MAX_COMMAND_BYTES`"] {
            assert!(error.to_string().contains(remedy), "{error}");
        }
        world.sleep(SECOND).await;
        assert_eq!(logs::count("has 1200005 bytes once it is encoded"), 1);
        Ok(())
    });
}

#[test]
fn causes_of_invalid_have_different_kinds() {
    with_hosts(2, async |_, hosts| {
        let stores = start_all::<Sink>(&hosts[..4]).await?;
        let kind = |error: StoreError| error.invalid_kind();
        assert_eq!(stores[0].put("k".repeat(2000), "").await.map_err(kind), Err(Some(InvalidKind::TooLarge)));
        assert_eq!(stores[0].put("\0", "").await.map_err(kind), Err(Some(InvalidKind::Malformed)));
        let mut refusals = Vec::new();
        for store in &stores {
            store.get("key").await?;
            refusals.extend(store.take_leadership().await.err().map(kind));
        }
        assert_eq!(refusals, [Some(InvalidKind::WrongNode)], "one of the four is a spare");
        assert_eq!([StoreError::Busy, StoreError::Invalid { text: "a user's text" }].map(kind), [None, None]);
        Ok(())
    });
}

#[test]
fn run_until_returns_the_error_of_apply_although_the_server_only_got_stopped() {
    with_hosts(3, async |_, hosts| {
        let node = Instance::start_expecting(&hosts[0], 1).await?;
        node.read().await?;
        node.before("apply", || Err(Error::msg("no such account")));
        let error = node.process.run_until(node.store.apply("tea".into())).await.unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(StopError::Failed { .. })), "{error}");
        for part in ["no such account", "refuse an invalid command in its reply"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        Ok(())
    });
}
