//! Enables huge pages for simulations of many nodes, which access gigabytes of memory in random order.

/// Re-executes this program with huge pages, unless the environment already configures glibc's allocator.
///
/// With huge pages, a thousand idle nodes run 1.5 times as fast and use 10 % more memory.
pub fn enable() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::os::unix::process::CommandExt;
        const NAME: &str = "GLIBC_TUNABLES";
        if std::env::var_os(NAME).is_some() {
            return;
        }
        let Ok(program) = std::env::current_exe() else { return };
        let mut command = std::process::Command::new(program);
        command.args(std::env::args_os().skip(1)).env(NAME, "glibc.malloc.hugetlb=1");
        // `exec` returns only on failure, in which case the program continues without huge pages.
        let _ = command.exec();
    }
}
