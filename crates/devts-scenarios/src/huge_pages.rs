//! Uses large memory pages for simulations of many nodes, which access gigabytes in random order.

/// Restarts this program with large pages, unless the environment configures glibc's allocator already.
///
/// A thousand idle nodes run 1.5 times as fast then, with a tenth more memory.
pub(crate) fn large() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::os::unix::process::CommandExt;
        const NAME: &str = "GLIBC_TUNABLES";
        if std::env::var_os(NAME).is_some() {
            return;
        }
        let Ok(program) = std::env::current_exe() else { return };
        let mut anew = std::process::Command::new(program);
        anew.args(std::env::args_os().skip(1)).env(NAME, "glibc.malloc.hugetlb=1");
        // Returns only if it fails. The program works without large pages too.
        let _ = anew.exec();
    }
}
