//! Tests for `devts queue`.

use crate::cluster::{Member, failure, json, text};
use devts_nodes::queue::{Queues, QueuesHandle};
use devts_nodes::store::Store;
use std::time::{Duration, Instant};

#[test]
fn dead_letters_can_be_listed_retried_and_deleted() {
    let directory = std::env::temp_dir().join(format!("devts-cli-queue-{}", std::process::id()));
    let member = Member::of(
        devts::join((), Store::on(devts::rt::directory(&directory).unwrap()).machine::<Queues>()).expect(1),
    );
    let port = &member.port();
    let mails = QueuesHandle::from(member.node.clone()).queue::<String>("mail").max_attempts(1);
    let workers = mails.workers(3, async |to| Err::<(), _>(format!("cannot reach {to}")));
    let ids =
        ["ada", "bob", "eve"].map(|to| member.block_on(mails.push(to.into()).into_future()).unwrap().id);
    let end = Instant::now() + Duration::from_secs(30);
    while member.block_on(mails.stats()).unwrap().dead < 3 {
        assert!(Instant::now() < end, "the jobs did not become dead letters");
    }
    member.block_on(workers.stop());

    assert!(text(&["queue", "list", port]).contains("mail"));
    assert!(text(&["queue", "dead", port, "mail"]).contains("cannot reach bob"));
    let dead = json(&["queue", "dead", port, "mail", "--limit", "2"]);
    assert_eq!(dead.as_array().unwrap().len(), 2);
    assert_eq!((&dead[0]["id"], &dead[0]["job"]), (&ids[0].to_string().into(), &"ada".into()));
    assert_eq!(text(&["queue", "retry", port, "mail", &ids[0].to_string()]).trim(), "retried 1 dead letter");
    assert_eq!(failure(&["queue", "delete", port, "mail", &ids[0].to_string()]).0, 4, "the job is not dead");
    assert_eq!(failure(&["queue", "delete", port, "mail"]).0, 2, "deleting all jobs needs --all");
    assert_eq!(failure(&["queue", "delete", port, "male", "--all"]).0, 4);
    assert_eq!(json(&["queue", "delete", port, "mail", "--all"])["count"], 2);
    let queue = &json(&["queue", "list", port])[0];
    assert_eq!([&queue["ready"], &queue["dead"], &queue["failures"], &queue["dead_removed"]], [1, 0, 3, 0]);
    assert_eq!(json(&["queue", "retry", port, "mail", "--waiting", "--all"])["count"], 1);
    assert_eq!(
        text(&["queue", "delete", port, "mail", "--waiting", "--all"]).trim(),
        "deleted 1 waiting job"
    );
    member.block_on(member.node.stop()).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[test]
fn list_shows_how_long_the_oldest_job_has_been_running() {
    let directory = std::env::temp_dir().join(format!("devts-cli-queue-age-{}", std::process::id()));
    let member = Member::of(
        devts::join((), Store::on(devts::rt::directory(&directory).unwrap()).machine::<Queues>()).expect(1),
    );
    let mails = QueuesHandle::from(member.node.clone()).queue::<u8>("mail").grace_period(Duration::ZERO);
    mails.workers(1, async |_| std::future::pending::<()>().await);
    member.block_on(mails.push(0).into_future()).unwrap();
    let end = Instant::now() + Duration::from_secs(30);
    while member.block_on(mails.stats()).unwrap().running == 0 {
        assert!(Instant::now() < end, "the job did not start");
    }

    // No job is ready, so the only duration in the row is that of the running job.
    let table = text(&["queue", "list", &member.port()]);
    let (head, row) = table.split_once('\n').unwrap();
    assert!(head.to_lowercase().contains("running age") && row.contains("s "), "{table}");
    member.block_on(member.node.stop()).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[test]
fn cluster_without_queues_is_reported() {
    let member = Member::start(1, None);
    let (code, error) = failure(&["queue", "list", &member.port()]);
    assert_eq!((code, error.contains("no job queues")), (4, true), "{error}");
}

#[test]
fn named_store_is_selected_with_via() {
    let directory = std::env::temp_dir().join(format!("devts-cli-named-queue-{}", std::process::id()));
    let store = Store::on(devts::rt::directory(&directory).unwrap()).machine::<Queues>();
    let member = Member::of(devts::join((), store).name("shop").expect(1));
    let port = &member.port();
    let mails = QueuesHandle::from(member.node.clone()).queue::<String>("mail");
    member.block_on(mails.push("ada".into()).into_future()).unwrap();

    let (code, error) = failure(&["queue", "list", port]);
    assert!(code == 4 && error.contains("`--via 'raft-store/queues#shop'`"), "{error}");
    assert_eq!(json(&["queue", "list", port, "--via", "raft-store/queues#shop"])[0]["ready"], 1);
    member.block_on(member.node.stop()).unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}
