//! One instance. It executes commands until stdin closes, and prints `wrote NOTE` for each note that the disk
//! machine has acknowledged.

use super::nodes::{Add, Alarms, Batches, HOUR, Order};
use super::notes::Notes;
use crate::child;
use crate::parent::require;
use devts::{Error, NodeHandle, Process, Result};
use devts_examples::say;
use devts_nodes::queue::Retry;
use devts_nodes::store::{OnDisk, Store, StoreHandle};
use devts_nodes::streams::{Cursor, StreamItem, Streams};
use devts_nodes::{KvHandle, Services};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tower_sessions::Session;

pub(crate) fn run() -> Result {
    child::run(async |process| {
        let services = Services::start(&process).await?;
        let engine = Notes::open(process.disk("engine")?)?;
        let program = Program {
            carts: services.join_map(&process, "carts").await?,
            streams: Streams::start(&process).await?,
            alarms: process.join(Store::on(process.disk("alarms")?).machine::<Alarms>()).await?.into(),
            batches: process.join(Batches::default()).data(process.path("batches")?).await?,
            notes: process.join(Store::on(process.disk("notes")?).disk_machine(engine.clone())).await?.into(),
            engine,
            process: process.clone(),
            services,
        };
        process.run_until(child::serve(async |command| program.execute(command).await)).await
    })
}

struct Program {
    process: Process,
    services: Services,
    carts: KvHandle,
    streams: Streams,
    alarms: StoreHandle<Alarms>,
    batches: NodeHandle<Batches>,
    notes: StoreHandle<OnDisk<Notes>>,
    engine: Notes,
}

impl Program {
    async fn execute(&self, command: &[&str]) -> Result<String> {
        match *command {
            ["ready"] => self.process.ready()?,
            ["pad"] => self.pad().await?,
            ["write", batch] => {
                self.run_schedules().await?;
                self.write_jobs(batch).await?;
                self.write_stores(batch).await?;
                self.write_maps(batch).await?;
                self.batches.emit(Add(batch.into())).include_self().everywhere().await?;
            }
            ["check", batch] => {
                self.check_jobs(batch).await?;
                self.check_stores(batch).await?;
                self.check_maps(batch).await?;
                let batches = self.batches.with(|batches, _| batches.0.clone()).await?;
                expect("the node's entries", batches.iter().filter(|entry| *entry == batch).count(), 1)?;
            }
            ["lead"] => self.notes.take_leadership().await?,
            ["add", text] => {
                self.notes.put("last", text).await?;
                self.notes.apply(text.into()).await?;
            }
            ["find", text] => self.find(text).await?,
            ["keep-writing"] => self.keep_writing_notes(),
            ["check-snapshot"] => expect("a snapshot was installed", self.engine.has_installed(), true)?,
            ["notes"] => return Ok(self.read_notes().await?.join(" ")),
            _ => return Err(Error::msg("unknown command")),
        }
        Ok(String::new())
    }

    /// Writes enough that each store compacts its state and takes a checkpoint, and that one state is large.
    async fn pad(&self) -> Result {
        let padding = ".".repeat(60_000);
        for _ in 0..90 {
            self.alarms.apply(Order::Ring(padding.clone())).await?;
            self.notes.put("padding", padding.clone()).await?;
            self.streams.append("padding", padding.clone()).await?;
            self.services.queue::<String>("padding").push(padding.clone()).replace_key("key").await?;
        }
        Ok(())
    }

    /// Waits for a run of two overlapping schedules, which continue the ledger of the earlier batches.
    async fn run_schedules(&self) -> Result {
        let kv = self.services.kv().clone();
        kv.delete("scheduled").everywhere().await?;
        for cron in ["* * * * * *", "*/2 * * * * *"] {
            let kv = kv.clone();
            self.services
                .lease("schedules")
                .schedule(cron, "UTC")?
                .spawn(async move |_, _| Ok(kv.put("scheduled", "").await?));
        }
        while kv.get("scheduled").await?.is_none() {
            self.batches.sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn write_jobs(&self, batch: &str) -> Result {
        let queue = self.services.queue::<String>(batch).max_attempts(1);
        queue.push_all(["dead", "postponed"].map(String::from)).concurrency_key(|_| "tenant".into()).await?;
        queue.push("parent".into()).dedup_key("running").await?;
        queue.push("replaced".into()).delay(HOUR).replace_key("waiting").await?;
        queue.push("replacement".into()).delay(HOUR).replace_key("waiting").await?;
        let children = queue.clone();
        queue.workers(1, move |job: String| {
            let queue = children;
            async move {
                match job.as_str() {
                    "dead" => return Err(Error::msg("no such address")),
                    "postponed" => return Err(Retry::after(HOUR).into()),
                    "parent" => {
                        queue.push("successor".into()).delay(HOUR).dedup_key("running").await?;
                        queue.push_all(["child".into()]).await?;
                    }
                    _ => {}
                }
                Ok(())
            }
        });
        while self.check_jobs(batch).await.is_err() {
            self.batches.sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn check_jobs(&self, batch: &str) -> Result {
        let queue = self.services.queue::<String>(batch);
        queue.push("duplicate".into()).dedup_key("waiting").await?;
        let stats = queue.stats().await?;
        expect("the jobs", [stats.ready, stats.delayed, stats.dead, stats.completed], [0, 3, 1, 2])
    }

    async fn write_stores(&self, batch: &str) -> Result {
        self.alarms.apply(Order::Set(batch.into())).await?;
        self.alarms.put(batch, "").await?;
        self.notes.apply(batch.into()).await?;
        self.streams.append(batch, String::from("cleared")).await?;
        self.streams.clear(batch).await?;
        self.streams.append_once(batch, "key", String::from("kept")).await?;
        Ok(())
    }

    async fn check_stores(&self, batch: &str) -> Result {
        expect("the timers", self.alarms.apply(Order::Check(batch.into())).await?, true)?;
        expect("the store's key", self.alarms.get(batch).await?.is_some(), true)?;
        let notes = self.read_notes().await?;
        expect("the notes", notes.iter().filter(|note| note.starts_with(&format!("{batch}@"))).count(), 1)?;
        let mut entries = self.streams.subscribe::<String>(batch, Cursor::OLDEST);
        while let Some(entry) = self.batches.with_timeout(Duration::from_secs(5), entries.next()).await? {
            if let StreamItem::Message(message) = entry.item {
                return expect("the stream", message.as_str(), "kept");
            }
        }
        Err(Error::msg("the subscription has ended"))
    }

    /// Writes notes until the process stops. A write can fail while another instance is replaced.
    fn keep_writing_notes(&self) {
        let notes = self.notes.clone();
        self.batches.spawn(async move {
            for number in 0..u64::MAX {
                match notes.apply(format!("{}/{number}", std::process::id())).await {
                    Ok(note) => say(format_args!("wrote {note}")),
                    Err(error) => log::warn!("cannot write a note: {error}"),
                }
                notes.node().sleep(Duration::from_millis(20)).await;
            }
        });
    }

    /// Checks that a barrier and a read of the map both see the last `add`.
    async fn find(&self, text: &str) -> Result {
        let notes = self.read_notes().await?;
        expect("the note is there", notes.iter().any(|note| note.split('@').next() == Some(text)), true)?;
        expect("the key", self.notes.get("last").await?.map(|last| last.value), Some(text.to_owned().into()))
    }

    async fn read_notes(&self) -> Result<Vec<String>> {
        self.notes.barrier().await?;
        Ok(self.engine.list())
    }

    async fn write_maps(&self, batch: &str) -> Result {
        for user in ["present", "ended"] {
            let session = Session::new(None, Arc::new(self.services.sessions()), None);
            session.insert("user", user).await?;
            session.save().await?;
            let id = session.id().expect("the session is saved").to_string();
            self.carts.put(format!("{batch}/{user}"), id).ttl(HOUR).everywhere().await?;
        }
        self.services.sessions().end_all("user", "ended").await?;
        Ok(())
    }

    async fn check_maps(&self, batch: &str) -> Result {
        for (user, expected) in [("present", Some("present")), ("ended", None)] {
            let id = self.carts.get(&format!("{batch}/{user}")).await?;
            let id =
                str::from_utf8(&id.ok_or_else(|| Error::msg("the named map has lost a key"))?)?.parse()?;
            let session = Session::new(Some(id), Arc::new(self.services.sessions()), None);
            expect("the session", session.get::<String>("user").await?.as_deref(), expected)?;
        }
        Ok(())
    }
}

fn expect<T: Debug + PartialEq>(subject: &str, found: T, expected: T) -> Result {
    require(found == expected, format!("{subject}: {found:?} instead of {expected:?}"))
}
