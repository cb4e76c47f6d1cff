//! Tests that a program which shares its map with the sessions can neither see nor forge them.

use crate::kv_nodes::{EXACT, Three};
use crate::session_requests::TTL;
use devts_nodes::sessions::SessionStore;
use devts_nodes::{FeedItem, KvHandle, RemoteKv};

impl Three {
    fn kv_of_program(&self) -> KvHandle {
        self.kv(EXACT).node().clone().into()
    }
}

#[test]
fn reads_and_watches_of_the_map_leave_the_sessions_out() {
    Three::run(async |three| {
        let kv = three.kv_of_program();
        let remote = RemoteKv::new(three.kv(0).node(), kv.node().id());
        let key = SessionStore::key(&three.log_in(EXACT).await?);
        three.store(EXACT).end_all("user", "Grace").await?;
        let (entries, mut changes) = kv.watch("").await?;
        assert_eq!(entries, []);
        three.log_in(EXACT).await?;
        kv.put("theme", "dark").await?;

        assert!(matches!(changes.next().await, Some(FeedItem::Item(change)) if change.key == "theme"));
        let expected = [("theme".to_owned(), "dark".into())];
        assert_eq!(kv.scan("").await?, expected);
        assert_eq!(remote.scan("").await?, expected);
        assert_eq!(kv.inspect(|map, _| map.scan("").count()).await?, 1);
        assert_eq!(kv.scan("session/").await?, []);
        assert_eq!(
            [kv.get(&key).await?, remote.get(&key).await?, kv.get_and_renew(&key, TTL).await?],
            [const { None }; 3]
        );
        Ok(())
    });
}

#[test]
fn writes_of_the_map_cannot_change_a_session_but_can_end_it() {
    Three::run(async |three| {
        let kv = three.kv_of_program();
        let remote = RemoteKv::new(three.kv(0).node(), kv.node().id());
        let id = three.log_in(EXACT).await?;
        let key = SessionStore::key(&id);
        let in_turn = key.clone();
        let renamed = key.clone();
        let errors = [
            kv.put_all([("theme", "dark"), (&key, "{}")]).await.unwrap_err().to_string(),
            kv.create("session/new", "{}").await.unwrap_err().to_string(),
            kv.update(&key, "{}").await.unwrap_err().to_string(),
            kv.touch(&key, 100 * TTL).await.unwrap_err().to_string(),
            kv.delete("sessions/field/user").await.unwrap_err().to_string(),
            kv.node().with(move |kv, cx| kv.put(in_turn, "{}", cx)).await?.unwrap_err().to_string(),
            kv.node().with(move |kv, cx| kv.rename(&renamed, "theme", cx)).await?.unwrap_err().to_string(),
            remote.put(&key, "{}").await.unwrap_err().to_string(),
        ];
        assert!(errors.iter().all(|error| error.contains("prefix is reserved")), "{errors:?}");
        assert_eq!(kv.get("theme").await?, None);
        three.assert_user(id, Some("Ada")).await?;

        assert!(kv.delete(&key).everywhere().await?);
        three.assert_user(id, None).await
    });
}
