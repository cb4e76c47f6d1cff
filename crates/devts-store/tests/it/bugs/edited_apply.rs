//! A restart with a binary whose `apply` differs from that of the previous one.

use bytes::Bytes;
use devts::rt::Runtime;
use devts::sim::{self, Fault, World};
use devts::{Process, Result};
use devts_fixtures::disks::{directory, permit_another_cluster, power_cycle, set_sync_time, wipe};
use devts_fixtures::store::hosts::{start, start_all, start_among, stop_all, with_hosts};
use devts_fixtures::{SECOND, logs};
use devts_harness::Child;
use devts_nodes::backup::Backups;
use devts_store::{At, Machine, Store, StoreHandle};
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DIFFERS: &str = "gives another state than this node had";

#[derive(Default, Serialize, Deserialize)]
struct Bank<const FEE: u64> {
    balance: u64,
}

impl<const FEE: u64> Machine for Bank<FEE> {
    const NAME: &'static str = "bank";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _: &mut At) {
        self.balance += amount - FEE;
    }
}

/// A release that has added a field, and treats the stored commands as `Bank<1>` does.
#[derive(Default, Serialize, Deserialize)]
struct BankWithLoans {
    balance: u64,
    #[serde(default)]
    loans: Vec<u64>,
}

impl Machine for BankWithLoans {
    const NAME: &'static str = "bank";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _: &mut At) {
        self.balance += amount - 1;
    }
}

/// A bank that also keeps the receipt of each deposit.
#[derive(Default, Serialize, Deserialize)]
struct BankWithReceipts<const FEE: u64>(Bank<FEE>, Vec<Bytes>);

impl<const FEE: u64> Machine for BankWithReceipts<FEE> {
    const NAME: &'static str = "bank";
    type Command = (u64, Bytes);
    type Reply = ();

    fn apply(&mut self, (amount, receipt): (u64, Bytes), at: &mut At) {
        self.0.apply(amount, at);
        self.1.push(receipt);
    }
}

async fn start_alone<M: Machine>(host: &sim::Machine) -> Result<StoreHandle<M>> {
    start_among(host, "n1:4000", 1).await
}

/// Makes the balance 990.
async fn deposit(bank: &StoreHandle<Bank<1>>) -> Result {
    for _ in 0..10 {
        bank.apply(100).await?;
    }
    Ok(())
}

async fn balance<const FEE: u64>(bank: &StoreHandle<Bank<FEE>>) -> Result<u64> {
    Ok(bank.read(|bank| bank.balance).await?)
}

/// Leaves the directory of a single instance that has lost its power soon after its deposits.
async fn crash_after_deposits(world: &World, host: &sim::Machine) -> Result<sim::Machine> {
    deposit(&start_alone(host).await?).await?;
    world.sleep(2 * SECOND).await;
    Ok(power_cycle(world, host))
}

#[test]
fn graceful_stop_keeps_the_state_for_another_binary() {
    with_hosts(1, async |world, hosts| {
        let bank = start_alone(&hosts[0]).await?;
        deposit(&bank).await?;
        bank.node().stop().await?;
        let bank = start_alone::<Bank<5>>(&power_cycle(world, &hosts[0])).await?;
        assert_eq!(balance(&bank).await?, 990);
        bank.apply(100).await?;
        assert_eq!(balance(&bank).await?, 1085);
        Ok(())
    });
}

#[test]
fn three_replicas_keep_their_state_whether_they_restart_together_or_in_turn() {
    for is_rolling in [false, true] {
        with_hosts(2, async |world, hosts| {
            let old = start_all(&hosts[..3]).await?;
            deposit(&old[0]).await?;
            let mut new = Vec::new();
            if is_rolling {
                for (bank, host) in old.iter().zip(hosts) {
                    bank.node().stop().await?;
                    new.push(start::<Bank<5>>(host).await?);
                    world.sleep(10 * SECOND).await;
                }
            } else {
                stop_all(&old).await?;
                new = start_all(&hosts[..3]).await?;
            }
            world.sleep(130 * SECOND).await;
            for bank in &new {
                assert_eq!(balance(bank).await?, 990);
            }
            Ok(())
        });
    }
}

#[test]
fn replay_that_differs_after_a_crash_is_refused_until_the_previous_binary_has_stopped_gracefully() {
    with_hosts(3, async |world, hosts| {
        let host = crash_after_deposits(world, &hosts[0]).await?;
        for _ in 0..2 {
            let refusal = start_alone::<Bank<5>>(&host).await.err().expect("it is refused").to_string();
            assert!(refusal.contains(DIFFERS) && refusal.contains("start the previous binary"), "{refusal}");
        }
        start_alone::<Bank<1>>(&host).await?.node().stop().await?;
        assert_eq!(balance(&start_alone::<Bank<5>>(&host).await?).await?, 990);
        Ok(())
    });
}

#[test]
fn deleting_the_file_that_the_refusal_names_accepts_the_replay() {
    with_hosts(4, async |world, hosts| {
        let host = crash_after_deposits(world, &hosts[0]).await?;
        let refusal = start_alone::<Bank<5>>(&host).await.err().expect("it is refused").to_string();
        let (_, file) = refusal.rsplit_once([' ', '/', '\\']).unwrap();
        directory(&host, "store").remove(file)?;
        assert_eq!(balance(&start_alone::<Bank<5>>(&host).await?).await?, 950);
        Ok(())
    });
}

#[test]
fn refused_replica_gets_the_state_of_its_peers_with_an_empty_directory() {
    with_hosts(5, async |world, hosts| {
        let banks = start_all(&hosts[..3]).await?;
        deposit(&banks[0]).await?;
        world.sleep(70 * SECOND).await;
        let host = power_cycle(world, &hosts[2]);
        assert!(start::<Bank<5>>(&host).await.err().expect("it is refused").to_string().contains(DIFFERS));
        wipe(&host, "store");
        assert_eq!(balance(&start::<Bank<5>>(&host).await?).await?, 990);
        Ok(())
    });
}

#[test]
fn replay_of_a_store_that_was_never_idle_is_checked_too() {
    with_hosts(6, async |world, hosts| {
        let bank = start_alone::<Bank<1>>(&hosts[0]).await?;
        for _ in 0..20 {
            bank.apply(100).await?;
            world.sleep(SECOND / 4).await;
        }
        world.apply(&Fault::kill(hosts[0].id()))?;
        let refusal = start_alone::<Bank<5>>(&hosts[0].start()).await.err().expect("it is refused");
        assert!(refusal.to_string().contains(DIFFERS), "{refusal}");
        Ok(())
    });
}

#[test]
fn added_field_is_no_difference() {
    with_hosts(7, async |world, hosts| {
        let bank = start_alone::<BankWithLoans>(&crash_after_deposits(world, &hosts[0]).await?).await?;
        assert_eq!(bank.read(|bank| (bank.balance, bank.loans.len())).await?, (990, 0));
        assert_eq!(logs::count("cannot check that this gives the same state"), 1);
        Ok(())
    });
}

#[test]
fn backup_keeps_the_state_for_another_binary() {
    with_hosts(8, async |world, hosts| {
        let bank = start_alone(&hosts[0]).await?;
        deposit(&bank).await?;
        let backup = Backups::new(bank.node()).take().await?;
        let host = power_cycle(world, &hosts[0]);
        wipe(&host, "store");
        permit_another_cluster(&host);
        let bank = start_alone::<Bank<5>>(&host).await?;
        Backups::new(bank.node()).restore(&backup).await?;
        assert_eq!(balance(&bank).await?, 990);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn backup_of_a_state_that_no_turn_encodes_keeps_it_for_another_binary() {
    with_hosts(10, async |world, hosts| {
        let bank = start_alone::<BankWithReceipts<1>>(&hosts[0]).await?;
        for receipt_len in [[1_000_000; 50], [0; 50]].concat() {
            bank.apply((100, vec![0; receipt_len].into())).await?;
        }
        let backup = Backups::new(bank.node()).take().await?;
        let host = power_cycle(world, &hosts[0]);
        wipe(&host, "store");
        permit_another_cluster(&host);
        let bank = start_alone::<BankWithReceipts<5>>(&host).await?;
        Backups::new(bank.node()).restore(&backup).await?;
        assert_eq!(bank.read(|bank| bank.0.balance).await?, 9900);
        Ok(())
    });
}

#[test]
fn write_that_fails_during_a_stop_loses_no_acknowledged_command() {
    for delay in (0..300).step_by(20) {
        with_hosts(11, async |world, hosts| {
            let bank = start_alone(&hosts[0]).await?;
            deposit(&bank).await?;
            set_sync_time(&hosts[0], 100);
            let stop = async {
                world.sleep(Duration::from_millis(delay)).await;
                hosts[0].disk().fail_next_sync();
                bank.node().stop().await
            };
            let (last, _) = join(bank.apply(100).into_future(), stop).await;
            let bank = start_alone::<Bank<1>>(&power_cycle(world, &hosts[0])).await?;
            let balance = balance(&bank).await?;
            assert!(balance == 1089 || (balance == 990 && last.is_err()), "{delay} ms: {balance}, {last:?}");
            Ok(())
        });
    }
}

#[test]
fn stop_on_a_slow_disk_ends_in_time_and_keeps_the_journal() {
    with_hosts(9, async |world, hosts| {
        let bank = start_alone(&hosts[0]).await?;
        deposit(&bank).await?;
        world.sleep(2 * SECOND).await;
        set_sync_time(&hosts[0], 60_000);
        let started = hosts[0].now();
        bank.node().stop().await?;
        assert!(hosts[0].now() - started < 6 * SECOND);
        assert_eq!(logs::count("the next start replays its last commands"), 1);
        let host = power_cycle(world, &hosts[0]);
        set_sync_time(&host, 1);
        assert_eq!(balance(&start_alone::<Bank<1>>(&host).await?).await?, 990);
        Ok(())
    });
}

/// Makes the test binary act as a program with this fee.
const FEE: &str = "STORE_TEST_FEE";

/// Deposits 100, prints the balance, and runs until a signal.
#[expect(clippy::print_stdout, reason = "the test reads the output of the program")]
async fn run_program<const FEE: u64>() -> Result {
    let process = Process::from_env()?;
    let bank =
        StoreHandle::from(process.join(Store::on(process.disk("bank")?).machine::<Bank<FEE>>()).await?);
    bank.apply(100).await?;
    // The test sends SIGINT after this line, so `run_until` must have installed its handler by then.
    let serve = async {
        println!("balance {}", balance(&bank).await?);
        std::future::pending::<Result>().await
    };
    process.run_until(serve).await
}

#[test]
#[cfg_attr(not(unix), ignore = "needs signals")]
fn edited_program_keeps_its_state_after_a_signal_and_is_refused_after_a_kill() -> Result {
    match std::env::var_os(FEE) {
        Some(fee) if fee == "1" => return devts::block_on(run_program::<1>()),
        Some(_) => return devts::block_on(run_program::<5>()),
        None => {}
    }
    let data = devts_harness::Directory::new("edited-apply");
    let binary = std::env::current_exe()?;
    let start = |fee: &str| {
        let mut program = std::process::Command::new(&binary);
        program.args(["bugs::edited_apply::edited_program", "--nocapture"]);
        program.env(FEE, fee).env("DEVTS_DATA", data.path());
        program.env("DEVTS_BIND", format!("127.0.0.1:{}", devts_harness::free_port()?));
        Child::start(format!("fee {fee}"), &mut program)
    };
    let mut first = start("1")?;
    first.stdout().wait_for_line("balance 99")?;
    first.signal("INT")?;
    first.wait_for_success()?;

    let sample = data.path().join("bank/devts.sample");
    let earlier_sample = std::fs::read(&sample).ok();
    let mut second = start("5")?;
    second.stdout().wait_for_line("balance 194")?;
    // The file is written in one call, so a sample that is neither empty nor the earlier one is complete.
    let is_new = |sample: Vec<u8>| !sample.is_empty() && Some(sample) != earlier_sample;
    devts_harness::wait_until("a new sample", || std::fs::read(&sample).is_ok_and(is_new))?;
    second.kill();

    let mut third = start("1")?;
    third.stderr().wait_for_line(DIFFERS)?;
    assert!(!third.wait()?.success());
    Ok(())
}
