//! A member process: a node that emits continuously, and records what it emits and handles.

use crate::diary::{Diary, Line};
use devts::handlers::{Gap, Rejected};
use devts::membership::{GUEST, Life};
use devts::rt::Runtime;
use devts::settings::Profile;
use devts::{Bytes, Context, Error, Event, Node, NodeHandle, NodeId, Process, Result};
use devts_examples::argument;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a node emits one to three events, for about 400 events per second. A high rate makes
/// it likely that a kill interrupts a broadcast halfway.
const TICK: Duration = Duration::from_millis(5);
/// The number of ticks between two flushes of the diary.
const FLUSH_TICKS: u64 = 40;

/// The only event type that these nodes emit, so `number` equals the sequence number that devts assigns.
#[derive(Serialize, Deserialize, Event)]
#[event("killed.load")]
struct Load {
    number: u64,
    filling: Bytes,
}

impl Load {
    /// Creates an event of random size. Most are small, and a few span many frames.
    fn new(number: u64, random: u64) -> Load {
        let length = match random % 500 {
            0 => 64 << 10..256 << 10,
            1..20 => 1 << 10..16 << 10,
            _ => 0..512,
        };
        let length = length.start + (random >> 32) % (length.end - length.start);
        Load { number, filling: vec![number as u8; length as usize].into() }
    }

    fn is_intact(&self) -> bool {
        self.filling.iter().all(|byte| *byte == self.number as u8)
    }
}

struct Member {
    diary: Diary,
    ticks: u64,
    /// The last sequence number announced in the diary.
    written: u64,
    /// The last sequence number actually emitted.
    emitted: u64,
    sees: BTreeSet<Life>,
    /// The process was asked to stop emitting.
    done: bool,
    rests: bool,
}

#[devts::node("killed")]
impl Node for Member {
    #[on]
    fn load(&mut self, load: Load, cx: &mut Context<Self>) -> Result {
        if !load.is_intact() {
            return Err(Error::msg(format!("event {} is damaged", load.number)));
        }
        self.diary.heard(cx.origin(), load.number);
        Ok(())
    }

    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        self.diary.write(&Line::Life(cx.origin(), cx.address().to_string()));
        Ok(())
    }

    async fn gap(&mut self, gap: Gap, _cx: &mut Context<Self>) {
        self.diary.gap(gap.origin, gap.first, gap.last);
    }

    async fn rejected(&mut self, rejected: Rejected, _cx: &mut Context<Self>) {
        self.diary.write(&Line::Rejected(rejected.to_string()));
    }
}

impl Member {
    fn new(diary: Diary) -> Member {
        let sees = BTreeSet::new();
        Member { diary, ticks: 0, written: 0, emitted: 0, sees, done: false, rests: false }
    }

    fn tick(&mut self, cx: &mut Context<Self>) {
        self.record_view(cx);
        self.emit_events(cx);
        self.ticks += 1;
        if self.ticks.is_multiple_of(FLUSH_TICKS) {
            self.diary.flush();
        }
    }

    /// Records changes of the view in the diary.
    ///
    /// Guests keep no diary and are ignored. So are members that are not ready, because they may still be
    /// joining: each seed announces a joiner separately, and the joiner only receives the events after the
    /// baseline of the first seed that responds.
    fn record_view(&mut self, cx: &Context<Self>) {
        let counts = |member: &&devts::Member| member.ready && member.kind != GUEST;
        let sees = cx.view().iter().filter(counts).map(|member| member.life()).collect();
        self.sees.difference(&sees).for_each(|life| self.diary.write(&Line::Misses(*life)));
        sees.difference(&self.sees).for_each(|life| self.diary.write(&Line::Sees(*life)));
        self.sees = sees;
    }

    fn emit_events(&mut self, cx: &mut Context<Self>) {
        if self.emitted == self.written && !self.done {
            self.written += 1 + cx.random() % 3;
            self.diary.write(&Line::Says(self.emitted + 1, self.written));
        }
        while self.emitted < self.written {
            let load = Load::new(self.emitted + 1, cx.random());
            if cx.emit(load).is_err() {
                return; // backpressure: retry on the next tick
            }
            self.emitted += 1;
        }
        if self.done && !std::mem::replace(&mut self.rests, true) {
            self.diary.write(&Line::Rests);
        }
    }
}

/// Runs a process that was started with `member ID DIARY SEED_ADDRESS...`.
pub(crate) async fn live(runtime: Arc<dyn Runtime>) -> Result {
    let (id, diary): (u64, PathBuf) = (argument(2, "ID")?, argument(3, "DIARY")?);
    let seeds: Vec<String> = std::env::args().skip(4).collect();
    let id = NodeId::new(id).ok_or_else(|| Error::msg("a node id must not be 0"))?;
    let is_founder = seeds.is_empty();
    let process = Process::new(seeds).with_runtime(runtime);
    let member =
        process.join(Member::new(Diary::create(&diary)?)).node_id(id).bind(0).profile(Profile::Local);
    let node = if is_founder { member.await? } else { member.must_join().await? };
    node.with(|_, cx| cx.every(TICK, Member::tick)).await?;
    process.run_until(read_commands(&node)).await
}

/// Reads commands from stdin: any line stops the emitting. Returns at end of file, so that the process exits
/// when its parent is killed.
async fn read_commands(node: &NodeHandle<Member>) {
    let (sender, lines) = async_channel::bounded(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(std::io::Result::ok) {
            let _ = sender.send_blocking(line);
        }
    });
    while lines.recv().await.is_ok() {
        let _ = node.with(|member, _| member.done = true).await;
    }
}
