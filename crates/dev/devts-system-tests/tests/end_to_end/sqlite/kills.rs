//! Random kills under load. `SQLITE_KILLS` sets their number.

use super::cluster::{Client, Cluster, report};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{env, fs, thread};

/// The `id` of each acknowledged row, and the random number that its `INSERT` returned.
type Acknowledged = Mutex<Vec<Value>>;

#[test]
#[ignore = "slow"]
fn random_kills_of_sqlite_lose_no_acknowledged_row() {
    let target: usize = env::var("SQLITE_KILLS").map_or(8, |kills| kills.parse().unwrap());
    let mut cluster = Cluster::running();
    let client = cluster.clients[0];
    // `id` is not unique, so that a command that is applied twice leaves two rows.
    client.execute("CREATE TABLE t (id, random DEFAULT (random()), time DEFAULT (unixepoch('subsec')))");
    // The ballast makes an install last long enough for a kill to hit it.
    client.execute("CREATE TABLE ballast AS SELECT zeroblob(4e6) FROM json_each('[1, 2, 3, 4]')");
    let acknowledged = Arc::new(Acknowledged::default());
    let writers = cluster.clients.map(|client| {
        let acknowledged = Arc::downgrade(&acknowledged);
        thread::spawn(move || write(client, &acknowledged))
    });

    let rows = || acknowledged.lock().unwrap().len();
    let mut kills = Kills::default();
    while kills.total < target || kills.during_installs == 0 {
        assert!(kills.total < target + 50, "no kill has hit an install");
        let enough = rows() + fastrand::usize(10..60);
        cluster.wait_for("more writes", || rows() >= enough);
        let victim = fastrand::usize(..3);
        match if kills.during_installs == 0 { 0 } else { fastrand::u8(..10) } {
            0..3 => kills.interrupt_install(&mut cluster, victim),
            3 => kills.restart(&mut cluster, &[0, 1, 2]),
            4 => kills.restart(&mut cluster, &[victim, (victim + 1) % 3]),
            // The later kills hit a start, an election or a follower that is catching up.
            5..8 => {
                for _ in 0..4 {
                    kills.restart(&mut cluster, &[fastrand::usize(..3)]);
                    thread::sleep(Duration::from_millis(fastrand::u64(..400)));
                }
            }
            _ => kills.restart(&mut cluster, &[victim]),
        }
        cluster.wait_until_ready();
        report(&format!(
            "{} kills, {} during installs, {} acknowledged rows",
            kills.total,
            kills.during_installs,
            rows()
        ));
    }

    let expected = acknowledged.lock().unwrap().clone();
    drop(acknowledged);
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    check(&cluster, &expected);
}

/// Inserts rows until the test drops `acknowledged`.
fn write(client: Client, acknowledged: &Weak<Acknowledged>) {
    loop {
        let insert = json!([["INSERT INTO t (id) VALUES (?) RETURNING id, random", fastrand::i64(..)]]);
        let response = client.post("/db/execute", insert);
        thread::sleep(Duration::from_millis(5));
        let Some(acknowledged) = acknowledged.upgrade() else { return };
        if let Ok(mut results) = response {
            acknowledged.lock().unwrap().push(results[0]["values"][0].take());
        }
    }
}

#[derive(Default)]
struct Kills {
    total: usize,
    during_installs: usize,
}

impl Kills {
    fn kill(&mut self, cluster: &mut Cluster, victim: usize) {
        cluster.kill(victim);
        self.total += 1;
        self.during_installs += usize::from(cluster.data(victim).join("sqlite/incoming.db").exists());
    }

    fn restart(&mut self, cluster: &mut Cluster, victims: &[usize]) {
        victims.iter().for_each(|victim| self.kill(cluster, *victim));
        victims.iter().for_each(|victim| cluster.start(*victim));
    }

    /// Removes the database or all data of an instance, and kills it during the install or just after it.
    fn interrupt_install(&mut self, cluster: &mut Cluster, victim: usize) {
        self.kill(cluster, victim);
        let files = cluster.data(victim).join("sqlite");
        fs::remove_dir_all(if fastrand::bool() { files.clone() } else { cluster.data(victim) }).unwrap();
        cluster.start(victim);
        cluster.wait_for("an install", || files.join("incoming.db").exists() || files.join("1.db").exists());
        thread::sleep(Duration::from_millis(fastrand::u64(..40)));
        self.restart(cluster, &[victim]);
        // No other disk may be lost until a new one has taken over the vote.
        let client = cluster.clients[victim];
        let all_vote = |page: String| page.matches(r#""votes":true,"voters":3"#).count() == 3;
        cluster.wait_for("three voters", || client.get_page("/page/live").is_ok_and(all_vote));
    }
}

fn check(cluster: &Cluster, acknowledged: &[Value]) {
    // A write whose response was lost could otherwise still change the table between two of the reads.
    cluster.clients[0].execute("ALTER TABLE t RENAME TO final");
    let tables = cluster.clients.map(|client| {
        assert_eq!(client.query("PRAGMA integrity_check"), json!([["ok"]]));
        assert_eq!(client.query("SELECT count(*) FROM ballast"), json!([[4]]));
        assert_eq!(client.query("SELECT id FROM final GROUP BY id HAVING count(*) > 1"), json!([]));
        let page =
            |page| client.query(&format!("SELECT *, rowid FROM final LIMIT 50000 OFFSET {page} * 50000"));
        let pages = (0..).map(|number: u32| page(number).as_array().unwrap().clone());
        pages.take_while(|rows| !rows.is_empty()).flatten().collect::<Vec<Value>>()
    });
    assert!(tables[0] == tables[1] && tables[1] == tables[2], "the databases differ");
    let key = |row: &Value| (row[0].as_i64(), row[1].as_i64());
    let stored: std::collections::BTreeSet<_> = tables[0].iter().map(key).collect();
    assert_eq!(acknowledged.iter().find(|row| !stored.contains(&key(row))), None, "a row was lost");
}
