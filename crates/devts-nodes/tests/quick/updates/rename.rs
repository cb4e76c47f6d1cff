//! Tests that `rename` either moves a value or leaves it in place, and reports which.

use crate::kv_nodes::{AHEAD, EXACT, Three};
use devts::Result;
use devts_fixtures::{MINUTE, SECOND};

impl Three {
    async fn rename(&self, from: &'static str, to: &'static str) -> Result<bool> {
        let is_moved = self.kv(EXACT).node().with(move |kv, cx| kv.rename(from, to, cx)).await??;
        self.world.sleep(SECOND).await;
        Ok(is_moved)
    }
}

#[test]
fn rename_keeps_the_value_if_the_target_was_written_or_deleted_later() {
    Three::run(async |three| {
        three.kv(EXACT).put("from", "Ada").ttl(MINUTE).await?;
        three.world.sleep(SECOND).await;
        three.kv(EXACT).put("written", "Grace").await?;
        three.kv(EXACT).delete("deleted").await?;
        for (to, value) in [("written", Some("Grace")), ("deleted", None)] {
            assert!(!three.rename("from", to).await?);
            three.assert_everywhere("from", Some("Ada")).await?;
            three.assert_everywhere(to, value).await?;
        }
        Ok(())
    });
}

#[test]
fn rename_moves_the_value_to_a_key_that_has_expired_or_was_renamed() {
    Three::run(async |three| {
        three.kv(EXACT).put("from", "Ada").ttl(MINUTE).await?;
        three.world.sleep(SECOND).await;
        three.kv(EXACT).put("expired", "").ttl(SECOND).await?;
        three.world.sleep(5 * SECOND).await;
        three.kv(EXACT).put("vacated", "").ttl(MINUTE).await?;
        assert!(three.rename("vacated", "elsewhere").await?);
        for (from, to) in [("from", "expired"), ("expired", "vacated"), ("vacated", "from")] {
            assert!(three.rename(from, to).await?);
            three.assert_everywhere(from, None).await?;
            three.assert_everywhere(to, Some("Ada")).await?;
        }
        three.world.sleep(MINUTE - 7 * SECOND).await;
        three.assert_everywhere("from", None).await
    });
}

#[test]
fn concurrent_rename_to_an_expired_key_loses_against_an_update() {
    Three::run(async |three| {
        three.kv(EXACT).put("from", "Ada").ttl(10 * MINUTE).await?;
        three.world.sleep(SECOND).await;
        three.kv(EXACT).put("to", "").ttl(SECOND).await?;
        three.world.sleep(10 * SECOND).await;
        three.isolate(AHEAD)?;
        assert!(three.rename("from", "to").await?);
        assert!(three.kv(EXACT).update("to", "Grace").await?);
        three.world.sleep(10 * SECOND).await;
        assert!(three.kv(AHEAD).node().with(|kv, cx| kv.rename("from", "to", cx)).await??);
        three.heal().await?;
        three.assert_everywhere("to", Some("Grace")).await
    });
}
