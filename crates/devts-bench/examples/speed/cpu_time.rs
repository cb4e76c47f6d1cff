//! Measures the processor time of this thread.

/// The processor time of this thread where the kernel reports it, else real time.
#[allow(clippy::disallowed_types, reason = "real time is what is measured")]
pub(crate) struct Used(std::time::Instant, Option<f64>);

#[allow(clippy::disallowed_types, reason = "real time is what is measured")]
impl Used {
    pub(crate) fn now() -> Used {
        Used(std::time::Instant::now(), Used::on_core())
    }

    fn on_core() -> Option<f64> {
        let told = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        Some(told.split(' ').next()?.parse::<f64>().ok()? / 1e9)
    }

    pub(crate) fn seconds(&self) -> f64 {
        match (self.1, Used::on_core()) {
            (Some(then), Some(now)) => now - then,
            _ => self.0.elapsed().as_secs_f64(),
        }
    }
}
