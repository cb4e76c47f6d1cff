//! Pins processes to CPU cores. The emitter gets its own core and the receivers share the rest. Without
//! pinning, the scheduler sometimes puts both on one core, which changes the result by a factor of two.

/// The emitter, or the receiver with the given index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Emitter,
    Receiver(usize),
}

/// Pins this process to one of its allowed cores. The emitter gets the first core, and receivers get the
/// other cores round-robin, starting from the last.
///
/// Call this before spawning threads. It has no effect on a single core or on systems other than Linux.
pub(crate) fn pin(end: End) -> crate::Result {
    #[cfg(target_os = "linux")]
    {
        use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
        let may = sched_getaffinity(None)?;
        let cores: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|core| may.is_set(*core)).collect();
        let (first, others) = cores.split_first().ok_or("the CPU affinity mask is empty")?;
        let core = match end {
            End::Emitter => None,
            End::Receiver(number) => others.iter().rev().cycle().nth(number),
        };
        let mut one = CpuSet::new();
        one.set(*core.unwrap_or(first));
        sched_setaffinity(None, &one)?;
    }
    #[cfg(not(target_os = "linux"))]
    let _ = end;
    Ok(())
}
