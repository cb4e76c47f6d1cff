//! The code of `docs/recipes.md`. Each module has one recipe, followed by its tests.

mod bounded_age;
mod bytes;
mod cache;
mod clock;
mod cluster;
mod connections;
mod duty;
mod expiry;
mod migration;
mod outbox;
mod retry;
mod script;
mod waiters;

#[test]
fn the_manual_shows_this_code() {
    let sources = [include_str!("bytes.rs"), include_str!("retry.rs")];
    let page = include_str!("../../../../docs/recipes.md");
    let blocks: Vec<_> = page.split("```").filter_map(|block| block.strip_prefix("rust,ignore\n")).collect();
    assert_eq!(blocks.len(), sources.len());
    for block in blocks {
        assert!(sources.iter().any(|source| source.contains(block)), "{block}");
    }
}
