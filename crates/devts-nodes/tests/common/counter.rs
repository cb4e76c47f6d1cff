//! A node of the user's own that has a state.

pub(crate) struct Counter(pub(crate) u64);

#[devts::node("counter")]
impl devts::Node for Counter {
    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.0
    }

    #[restore]
    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}
