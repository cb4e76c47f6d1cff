//! `devts init`, and what nodes and their callers do while they wait for it.

use super::replica::{Add, BASE_KINDS, MAP, NOTES, Replica, STORE};
use super::site::with_site;
use devts::__private::founding::IdState;
use devts::errors::{EmitError, TurnError};
use devts::{Context, Error, Node, Result};
use devts_fixtures::{SECOND, error_chain, finish_within, timeout};
use devts_nodes::KvError;
use futures_util::future::{join, join_all, try_join_all};

#[test]
fn init_creates_and_reports_the_kinds_and_a_second_one_changes_nothing() {
    with_site(3, async |site| {
        site.restart().await;
        let first = site.guest().await.init(&[]).await.unwrap();
        assert!(first.is_new && first.existing.is_empty() && first.waiting.is_empty(), "{first:?}");
        assert_eq!(first.created, [MAP, NOTES, STORE]);
        assert_eq!(first.id, Some(site.id()));
        assert_eq!(site.id().state, IdState::Created);
        site.until_serving().await;
        site.write(1).await;

        let record = site.instances[0].replica(MAP).record();
        for kinds in [&[][..], &BASE_KINDS] {
            let second = site.guest().await.init(kinds).await.unwrap();
            assert!(!second.is_new && second.created.is_empty() && second.waiting.is_empty(), "{second:?}");
            assert_eq!((second.id, &second.existing), (first.id, &first.created));
            assert_eq!(site.instances[0].replica(MAP).record(), record);
        }
        for kind in BASE_KINDS {
            site.assert_keys(kind, [1]).await;
        }
    });
}

#[test]
fn probe_names_the_exact_command() {
    for kind in BASE_KINDS {
        with_site(3, async |site| {
            site.configure(|settings| settings.kinds = vec![kind.into()]);
            site.restart().await;
            site.assert_waiting("the cluster has not been created").await;
            for instance in &site.instances {
                let reason = instance.probe().unwrap_err();
                assert!(reason.contains(&format!("`devts init {}:4000`", instance.machine.ip())), "{reason}");
            }
        });
    }
}

#[test]
fn writes_to_waiting_nodes_fail_in_time_and_leave_no_data() {
    for restarts in [false, true] {
        with_site(3, async |site| {
            site.restart().await;
            let Replica::Map(map) = site.instances[0].replica(MAP) else { unreachable!() };
            let Replica::Notes(notes) = site.instances[0].replica(NOTES) else { unreachable!() };
            let writes =
                join(map.put("1", "").into_future(), notes.emit(Add(1)).include_self().into_future());
            // The limit is the join timeout, and the interval at which it is checked.
            let (put, emitted) = finish_within(&site.world, 31 * SECOND, writes).await;
            assert!(matches!(put, Err(KvError::Turn(TurnError::NoData))), "{put:?}");
            assert!(matches!(emitted, Err(EmitError::NoData(_))), "{emitted:?}");

            if restarts {
                let pending = join(map.put("2", "").into_future(), notes.emit(Add(2)).into_future());
                assert!(timeout(&site.world, 3 * SECOND, pending).await.is_none());
                site.restart().await;
                site.assert_waiting("the cluster has not been created").await;
            }
            let initialized = site.guest().await.init(&[]).await.unwrap();
            assert_eq!(initialized.created, [MAP, NOTES, STORE]);
            site.until_serving().await;
            site.assert_keys(MAP, []).await;
            site.assert_keys(NOTES, []).await;
        });
    }
}

/// The nodes check their callers periodically, so the calls start at each second of that period.
#[test]
fn calls_made_shortly_before_init_succeed_after_it() {
    for seconds in 0..18 {
        with_site(1, async |site| {
            site.restart().await;
            site.world.sleep(seconds * SECOND).await;
            let replicas = site.instances[0].running().unwrap().replicas;
            let init = async {
                site.world.sleep(2 * SECOND).await;
                site.guest().await.init(&[]).await.unwrap()
            };
            let (written, _) = join(join_all(replicas.iter().map(|replica| replica.write(1))), init).await;
            assert!(written.iter().all(Result::is_ok), "after {seconds} s: {written:?}");
            for kind in BASE_KINDS {
                site.assert_keys(kind, [1]).await;
            }
        });
    }
}

struct Unlicensed;

#[devts::node("unlicensed")]
impl Node for Unlicensed {
    async fn joined(&mut self, _: &mut Context<Self>) -> Result {
        Err(Error::msg("the license has expired"))
    }

    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }

    #[restore]
    fn restore(&mut self, _: u8) {}
}

#[test]
fn joined_hook_that_fails_after_the_wait_stops_the_node_with_its_error() {
    with_site(1, async |site| {
        let instance = &site.instances[0];
        let process = instance.settings.get().process(&instance.machine);
        let node = process.join(Unlicensed).data(process.path("unlicensed").unwrap()).await.unwrap();
        assert!(timeout(&site.world, 10 * SECOND, node.stopped()).await.is_none());

        let guest = site.guest().await;
        let (_, stopped) =
            join(guest.init(&[]), finish_within(&site.world, 10 * SECOND, node.stopped())).await;
        let error = error_chain(stopped.unwrap_err());
        assert!(error.contains("the license has expired"), "{error}");
        assert!(process.can_serve().is_err());
    });
}

#[test]
fn concurrent_commands_all_wait_for_the_first_start() {
    with_site(3, async |site| {
        site.restart().await;
        let guests = [site.guest().await, site.guest().await, site.guest().await];
        let reports = try_join_all(guests.iter().map(|guest| guest.init(&[]))).await.unwrap();
        assert!(reports.iter().all(|report| report.waiting.is_empty()), "{reports:?}");
        assert_eq!(reports.iter().filter(|report| report.is_new).count(), 1);
    });
}

#[test]
fn kind_that_starts_during_the_first_init_is_reported_as_created() {
    with_site(1, async |site| {
        site.configure(|settings| settings.kinds.truncate(1));
        site.restart().await;
        let process = site.instances[0].running().unwrap().process;
        let later_node = async {
            site.world.sleep(SECOND / 2).await;
            Replica::join(&process, STORE, None).await.unwrap()
        };
        let guest = site.guest().await;
        let (report, _) = join(guest.init(&[]), later_node).await;
        assert_eq!(report.unwrap().created, [MAP, STORE]);
    });
}
