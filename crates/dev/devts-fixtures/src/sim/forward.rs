//! A macro for the wrappers that change a few methods of a runtime, a transport, a disk or a file.

/// Implements the listed methods by calling those of a field, as in `forward!(host: now, wall)`. Most types
/// in their signatures must be in scope.
#[macro_export]
macro_rules! forward {
    ($field:tt: $($method:ident),+) => { $($crate::forward!(@$method $field);)+ };
    (@fn $field:tt $method:ident($($name:ident: $type:ty),*) $(-> $output:ty)?) => {
        fn $method(&self, $($name: $type),*) $(-> $output)? {
            self.$field.$method($($name),*)
        }
    };

    // `Runtime`
    (@name $field:tt) => { $crate::forward!(@fn $field name() -> &'static str); };
    (@spawn $field:tt) => { $crate::forward!(@fn $field spawn(task: BoxFuture<()>)); };
    (@sleep $field:tt) => { $crate::forward!(@fn $field sleep(duration: Duration) -> BoxFuture<()>); };
    (@now $field:tt) => { $crate::forward!(@fn $field now() -> Duration); };
    (@wall $field:tt) => { $crate::forward!(@fn $field wall() -> Duration); };
    (@blocking $field:tt) => {
        $crate::forward!(@fn $field blocking(work: Box<dyn FnOnce() + Send>) -> BoxFuture<()>);
    };
    (@blocking_disk $field:tt) => {
        $crate::forward!(@fn $field blocking_disk(work: Box<dyn FnOnce() + Send>) -> BoxFuture<()>);
    };
    (@logging $field:tt) => { $crate::forward!(@fn $field logging(work: Box<dyn FnOnce() + Send>)); };
    (@fill_random $field:tt) => {
        $crate::forward!(@fn $field fill_random(buffer: &mut [u8]) -> std::io::Result<()>);
    };
    (@transport $field:tt) => { $crate::forward!(@fn $field transport() -> Arc<dyn Transport>); };
    (@disk $field:tt) => {
        $crate::forward!(@fn $field disk(directory: &Path) -> std::io::Result<Arc<dyn Disk>>);
    };
    (@has_directory $field:tt) => { $crate::forward!(@fn $field has_directory(path: &Path) -> bool); };

    // `Disk` and `File`
    (@open $field:tt) => {
        $crate::forward!(@fn $field open(name: &str) -> std::io::Result<Box<dyn devts::rt::File>>);
    };
    (@list $field:tt) => { $crate::forward!(@fn $field list() -> std::io::Result<Vec<String>>); };
    (@remove $field:tt) => { $crate::forward!(@fn $field remove(name: &str) -> std::io::Result<()>); };
    (@rename $field:tt) => {
        $crate::forward!(@fn $field rename(from: &str, to: &str) -> std::io::Result<()>);
    };
    (@sync $field:tt) => { $crate::forward!(@fn $field sync() -> std::io::Result<()>); };
    (@lock $field:tt) => {
        $crate::forward!(@fn $field lock(name: &str) -> std::io::Result<devts::rt::Lock>);
    };
    (@set_len $field:tt) => { $crate::forward!(@fn $field set_len(len: u64) -> std::io::Result<()>); };

    // `Transport` and `Listener`
    (@listen $field:tt) => {
        $crate::forward!(@fn $field listen(at: SocketAddr) -> BoxFuture<std::io::Result<Box<dyn Listener>>>);
    };
    (@resolve $field:tt) => {
        $crate::forward!(@fn $field resolve(name: String) -> BoxFuture<std::io::Result<Vec<SocketAddr>>>);
    };
    (@address $field:tt) => { $crate::forward!(@fn $field address() -> SocketAddr); };
}
