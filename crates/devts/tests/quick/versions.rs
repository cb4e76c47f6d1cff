//! Tests two versions of an application in one cluster.

use crate::common::{ArcRuntime, Uuid, stop, until};
use devts::errors::RequestError;
use devts::handlers::Rejected;
use devts::{Event, Node};
use serde::{Deserialize, Serialize};

on_every_runtime!(
    a_node_accepts_the_previous_version,
    an_unknown_newer_version_is_reported,
    newer_version_can_change_the_reply_type,
    schemas_that_differ_after_a_uuid_field_are_incompatible,
);

/// The event as the old binary defines it.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("test.greeting", reply = usize)]
struct Greeting1(String);

/// The event as the new binary defines it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.greeting", version = 2, from(1 = Greeting1), reply = usize)]
struct Greeting {
    to: Option<String>,
    text: String,
}

impl From<Greeting1> for Greeting {
    fn from(Greeting1(text): Greeting1) -> Greeting {
        Greeting { to: None, text }
    }
}

#[derive(Default)]
struct Before(Vec<String>, Vec<String>);

#[devts::node("greeter")]
impl Node for Before {
    #[on]
    fn greeting(&mut self, Greeting1(text): Greeting1) -> usize {
        self.0.push(text);
        self.0.len()
    }

    async fn rejected(&mut self, rejected: Rejected, _: &mut devts::Context<Self>) {
        self.1.push(rejected.to_string());
    }
}

#[derive(Default)]
struct Now(Vec<Greeting>);

#[devts::node("greeter")]
impl Node for Now {
    #[on]
    fn greeting(&mut self, greeting: Greeting) -> usize {
        self.0.push(greeting);
        self.0.len()
    }
}

fn greeting(text: &str) -> Greeting {
    Greeting { to: Some("all".into()), text: text.into() }
}

async fn a_node_accepts_the_previous_version(runtime: ArcRuntime) {
    let before = devts::join((), Before::default()).runtime(runtime.clone()).await.unwrap();
    let now =
        devts::join(before.address(), Now::default()).runtime(runtime.clone()).must_join().await.unwrap();
    before.emit(Greeting1("one".into())).await.unwrap();
    until(&runtime, async || now.with(|node, _| node.0.len()).await.unwrap() == 1).await;
    assert_eq!(before.request(now.id(), Greeting1("two".into())).await.unwrap(), 2);
    now.request(now.id(), greeting("three")).await.unwrap();
    let all = now.with(|node, _| node.0.clone()).await.unwrap();
    let old = |text: &str| Greeting { to: None, text: text.into() };
    assert_eq!(all, [old("one"), old("two"), greeting("three")]);
    // Both binaries accept the old version.
    now.emit(Greeting1("four".into())).await.unwrap();
    until(&runtime, async || before.with(|node, _| node.0 == ["four"]).await.unwrap()).await;
    stop([now]).await;
    stop([before]).await;
}

async fn an_unknown_newer_version_is_reported(runtime: ArcRuntime) {
    let before = devts::join((), Before::default()).runtime(runtime.clone()).await.unwrap();
    let now =
        devts::join(before.address(), Now::default()).runtime(runtime.clone()).must_join().await.unwrap();
    now.emit(greeting("new")).await.unwrap();
    let refused = now.request(before.id(), greeting("new")).await.unwrap_err();
    assert!(matches!(refused, RequestError::NoHandler { .. }), "{refused}");
    until(&runtime, async || before.with(|node, _| node.1.len()).await.unwrap() == 1).await;
    let rejected = before.with(|node, _| node.1.clone()).await.unwrap();
    assert!(rejected[0].contains("test.greeting") && rejected[0].contains('2'), "{rejected:?}");
    assert_eq!(before.with(|node, _| node.0.len()).await.unwrap(), 0);
    stop([now]).await;
    stop([before]).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.price", reply = u32)]
struct Price1(u32);

#[derive(Serialize, Deserialize, Event)]
#[event("test.price", version = 2, reply = String)]
struct Price(u32);

struct OldShop;

#[devts::node("shop")]
impl Node for OldShop {
    #[on]
    fn price(&mut self, Price1(count): Price1) -> u32 {
        10 * count
    }
}

struct NewShop;

#[devts::node("shop")]
impl Node for NewShop {
    #[on]
    fn price(&mut self, Price(count): Price) -> String {
        format!("{} EUR", 10 * count)
    }

    #[on]
    fn old_price(&mut self, Price1(count): Price1) -> u32 {
        10 * count
    }
}

/// `from` requires both versions to have the same reply type, so the old version needs its own handler.
async fn newer_version_can_change_the_reply_type(runtime: ArcRuntime) {
    let old = devts::join((), OldShop).runtime(runtime.clone()).await.unwrap();
    let new = devts::join(old.address(), NewShop).runtime(runtime.clone()).must_join().await.unwrap();
    assert_eq!(old.request(new.id(), Price1(2)).await.unwrap(), 20);
    assert_eq!(new.request(old.id(), Price1(2)).await.unwrap(), 20);
    assert_eq!(new.request(new.id(), Price(2)).await.unwrap(), "20 EUR");
    stop([new]).await;
    stop([old]).await;
}

macro_rules! paid {
    ($($event:ident $node:ident $amount:ty;)*) => {$(
        #[derive(Clone, Serialize, Deserialize, Event)]
        #[event("test.paid", reply = u64)]
        struct $event { id: Uuid, amount: $amount }

        #[derive(Default)]
        struct $node;

        #[devts::node("bank")]
        impl Node for $node {
            #[on]
            fn paid(&mut self, paid: $event) -> u64 {
                u64::from(paid.id.0[0]) + paid.amount as u64
            }
        }
    )*};
}

paid! {
    PaidUnsigned Unsigned u32;
    PaidSigned Signed i32;
}

async fn schemas_that_differ_after_a_uuid_field_are_incompatible(runtime: ArcRuntime) {
    let unsigned = devts::join((), Unsigned).runtime(runtime.clone()).await.unwrap();
    let same = devts::join(unsigned.address(), Unsigned).runtime(runtime.clone()).must_join().await.unwrap();
    let signed = devts::join(unsigned.address(), Signed).runtime(runtime.clone()).must_join().await.unwrap();
    let id = Uuid([1; 16]);
    let amount = 10;
    assert_eq!(unsigned.request(same.id(), PaidUnsigned { id, amount }).await.unwrap(), 11);
    let refused = unsigned.request(signed.id(), PaidUnsigned { id, amount }).await.unwrap_err();
    assert!(matches!(refused, RequestError::NoHandler { .. }), "{refused}");
    let refused = signed.request(same.id(), PaidSigned { id, amount: 10 }).await.unwrap_err();
    assert!(matches!(refused, RequestError::NoHandler { .. }), "{refused}");
    stop([signed]).await;
    stop([unsigned, same]).await;
}
