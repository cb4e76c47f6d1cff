//! Tests of a store that takes longer to load than its join timeout. They use real threads, because the
//! simulator runs blocking work in a single step.

use crate::directories::Directory;
use devts::{Builder, Result};
use devts_fixtures::logs;
use devts_store::{At, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
const PAGES: usize = 70;

/// For each test, how many times 100 ms it takes to decode a page.
static DELAYS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

#[derive(Serialize, Deserialize)]
#[serde(from = "String")]
struct Page<const TEST: usize>(String);

impl<const TEST: usize> From<String> for Page<TEST> {
    #[expect(clippy::disallowed_methods, reason = "the thread has to be busy in real time")]
    fn from(text: String) -> Self {
        for _ in (0..).take_while(|step| *step < DELAYS[TEST].load(Relaxed)) {
            std::thread::sleep(Duration::from_millis(100));
        }
        Page(text)
    }
}

#[derive(Serialize, Deserialize)]
struct Book<const TEST: usize>(Vec<Page<TEST>>);

impl<const TEST: usize> Default for Book<TEST> {
    fn default() -> Self {
        Book((0..PAGES).map(|_| Page("x".repeat(70_000))).collect())
    }
}

impl<const TEST: usize> Machine for Book<TEST> {
    const NAME: &'static str = "slow-book";
    type Command = ();
    type Reply = ();

    fn apply(&mut self, (): (), _at: &mut At) {}
}

fn start<const TEST: usize>(directory: &Directory) -> Builder<Store<Book<TEST>>> {
    devts::join((), Store::on(devts::rt::directory(&directory.0).unwrap()).machine()).expect(1)
}

async fn fill<const TEST: usize>(directory: &Directory) -> Result {
    let node = start::<TEST>(directory).await?;
    StoreHandle::from(node.clone()).apply(()).await?;
    Ok(node.stop().await?)
}

#[test]
#[ignore = "slow"]
fn slow_loading_logs_its_progress_and_outlasts_the_join_timeout() -> Result {
    let directory = Directory::new("slow-loading");
    devts::block_on(async {
        fill::<0>(&directory).await?;
        logs::capture();
        DELAYS[0].store(1, Relaxed);
        let node = start::<0>(&directory).timeout(TIMEOUT).await?;
        DELAYS[0].store(0, Relaxed);
        assert_eq!(StoreHandle::from(node.clone()).read(|book| book.0.len()).await?, PAGES);
        assert!(logs::contain("store `raft-store/slow-book`: still loading after"));
        Ok(node.stop().await?)
    })
}

#[test]
#[ignore = "slow"]
fn stalled_loading_times_out_and_names_the_store() -> Result {
    let directory = Directory::new("stalled-loading");
    devts::block_on(async {
        fill::<1>(&directory).await?;
        DELAYS[1].store(100, Relaxed);
        let error = start::<1>(&directory).timeout(TIMEOUT).await.unwrap_err();
        DELAYS[1].store(0, Relaxed);
        let text = error.to_string();
        assert!(
            text.contains("store `raft-store/slow-book`") && text.contains("no progress for 3s"),
            "{text}"
        );
        assert!(error.is_timeout() && !text.contains("hook"), "{text}");
        Ok(())
    })
}
