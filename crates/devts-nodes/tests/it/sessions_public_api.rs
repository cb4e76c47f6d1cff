//! The session store is also an example of what users can build on a `Kv`. Its source is compiled again here,
//! outside of its crate, where any use of a private item or method is a compile error.

use devts_fixtures::try_with_world;
use devts_nodes::Kv;
use tower_sessions_core::SessionStore as _;
use tower_sessions_core::session::{Id, Record};

/// The modules of `src/sessions/mod.rs`, without its unit tests.
#[allow(dead_code, unreachable_pub, reason = "the test uses only a part of the store")]
#[path = "../../src/sessions"]
mod copy {
    mod admission;
    mod cut_off;
    mod data;
    mod expiry;
    mod keys;
    mod lookup;
    mod operations;
    mod pauses;
    mod search;
    mod signing;
    mod staleness;
    mod store;
    mod upgrade;
    mod upkeep;
    mod usage;
    mod users;

    pub use store::SessionStore;
}

#[allow(dead_code, reason = "only `Services` installs a policy before its node joins")]
#[path = "../../src/session_policy/mod.rs"]
pub(crate) mod session_policy;

/// The paths below `crate::kv` that the store imports.
pub(crate) mod kv {
    pub(crate) mod error {
        pub(crate) use devts_nodes::KvError;
    }

    pub(crate) mod event {
        pub(crate) use devts_nodes::Written;
    }

    pub(crate) mod handle {
        pub(crate) use devts_nodes::KvHandle;
    }

    pub(crate) mod entry {
        pub(crate) use devts_nodes::Entry;
    }

    pub(crate) mod map {
        pub(crate) use devts_nodes::KvMap;

        pub(crate) mod quota {
            pub(crate) use devts_nodes::{EvictionClass, Quota};
        }
    }

    pub(crate) mod node {
        pub(crate) use devts_nodes::Kv;
    }
}

pub(crate) mod limits {
    pub(crate) use devts_nodes::Limits;
}

#[test]
fn session_store_works_with_only_the_public_api() {
    try_with_world(1, async |world| {
        let store =
            copy::SessionStore::new(devts::join((), Kv::default()).runtime(world.machine("a")).await?.into());
        let expiry_date = time::OffsetDateTime::now_utc() + time::Duration::HOUR;
        let mut record =
            Record { id: Id::default(), data: [("user".into(), "Ada".into())].into(), expiry_date };
        store.create(&mut record).await?;
        assert_eq!(store.load(&record.id).await?.unwrap().data["user"], "Ada");
        Ok(())
    });
}
