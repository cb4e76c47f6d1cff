//! Retrying a command whose outcome is unknown.

use devts_store::{At, Machine, StoreError, StoreHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const REMEMBERED_FOR: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct RequestId {
    issued: Duration, // first, so that the oldest id is the smallest
    random: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
    replies: BTreeMap<RequestId, u64>,
}

impl Machine for Account {
    const NAME: &'static str = "account";
    type Command = (RequestId, u64);
    type Reply = Option<u64>; // the new balance, or `None` if the id is outside the remembered time

    fn apply(&mut self, (id, amount): Self::Command, at: &mut At) -> Option<u64> {
        let oldest = RequestId { issued: at.time().saturating_sub(REMEMBERED_FOR), random: 0 };
        self.replies = self.replies.split_off(&oldest);
        if id.issued.abs_diff(at.time()) > REMEMBERED_FOR {
            return None;
        }
        let reply = self.replies.entry(id).or_insert_with(|| {
            self.balance = self.balance.saturating_add(amount);
            self.balance
        });
        Some(*reply)
    }
}

async fn deposit(account: &StoreHandle<Account>, amount: u64) -> Result<u64, StoreError> {
    let random = account.node().with(|_, cx| cx.random()).await?; // the simulator can replay this generator
    let id = RequestId { issued: account.time().await?, random };
    let mut may_be_applied = false;
    let mut error = StoreError::Unknown;
    for attempt in 0..5 {
        match account.apply((id, amount)).await {
            Ok(Some(balance)) => return Ok(balance),
            Ok(None) => error = StoreError::Invalid { text: "the request has expired" },
            Err(StoreError::Unknown | StoreError::Stopped) => may_be_applied = true,
            Err(refusal) => error = refusal,
        }
        // Growing pauses relieve an overloaded store, and random ones spread out its callers.
        account.node().sleep(Duration::from_millis((250 + random % 250) << attempt)).await;
    }
    Err(if may_be_applied { StoreError::Unknown } else { error })
}

mod tests {
    use super::*;
    use crate::cluster::{SECOND, find, simulate, start};
    use devts::sim::Fault;
    use futures_util::future::join;

    /// Deposits 5 at a follower that receives nothing for some time. Checks that the first attempt is
    /// applied, and no other.
    fn deposit_during(outage: Duration, expected: Result<u64, StoreError>) -> devts::Result {
        simulate(async |world, hosts| {
            let stores = start(hosts, |store, _| store.machine::<Account>()).await?;
            let caller = find(&stores, false);
            let leader = find(&stores, true);
            deposit(&stores[caller], 0).await?;
            for other in hosts.iter().filter(|host| host.id() != hosts[caller].id()) {
                world.apply(&Fault::one_way(other.id(), hosts[caller].id()))?;
            }
            let outage = async {
                world.sleep(outage).await;
                assert_eq!(stores[leader].read(|account| account.balance).await, Ok(5));
                world.apply(&Fault::Heal)
            };
            let (outcome, healed) = join(deposit(&stores[caller], 5), outage).await;
            healed?;
            assert_eq!(outcome, expected);
            assert_eq!(stores[leader].read(|account| account.balance).await?, 5);
            Ok(())
        })
    }

    #[test]
    fn retry_returns_the_reply_of_the_first_attempt() -> devts::Result {
        deposit_during(12 * SECOND, Ok(5))
    }

    #[test]
    fn refusals_after_an_unknown_outcome_leave_it_unknown() -> devts::Result {
        deposit_during(55 * SECOND, Err(StoreError::Unknown))
    }

    #[test]
    fn simulation_replays_the_same_ids() -> devts::Result {
        let mut ids = Vec::new();
        for _run in 0..2 {
            simulate(async |_, hosts| {
                let stores = start(hosts, |store, _| store.machine::<Account>()).await?;
                deposit(&stores[0], 5).await?;
                ids.push(stores[0].read(|account| account.replies.keys().next().map(|id| id.random)).await?);
                Ok(())
            })?;
        }
        assert!(ids[0].is_some() && ids[0] == ids[1], "{ids:?}");
        Ok(())
    }

    #[test]
    fn forgotten_request_is_refused_instead_of_repeated() {
        let mut account = Account::default();
        let command = (RequestId { issued: SECOND, random: 7 }, 5);
        assert_eq!(account.apply(command, &mut At::new(1, SECOND)), Some(5));
        assert_eq!(account.apply(command, &mut At::new(2, SECOND + REMEMBERED_FOR)), Some(5));
        assert_eq!(account.apply(command, &mut At::new(3, 2 * SECOND + REMEMBERED_FOR)), None);
        assert_eq!((account.balance, account.replies.len()), (5, 0));
    }

    #[test]
    fn id_from_the_future_is_not_remembered() {
        let mut account = Account::default();
        let command = (RequestId { issued: 1000 * SECOND, random: 7 }, 5);
        assert_eq!(account.apply(command, &mut At::new(1, SECOND)), None);
        assert!(account.replies.is_empty());
    }
}
