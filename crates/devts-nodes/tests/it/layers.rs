//! The modules of `src` form layers: each imports only from itself and from the layers below it.

use std::fs;
use std::path::{Path, PathBuf};

/// The modules of the crate, lowest first. Each includes the submodules that are not listed before it.
///
/// A file of `compat` is directly above the types that it converts, and below the code that works on them.
const LAYERS: &[&str] = &[
    "hash",
    "panic",
    "attempt",
    "clock",
    "limits",
    "feed",
    "network",
    "hub::error",
    "hub::rate_limit",
    "hub",
    "rate_limit",
    "topics",
    "presence",
    "hub_handle",
    "kv::version",
    "kv::order",
    "compat::kv::clock",
    "compat::kv::ttl",
    "compat::kv::version",
    "kv::context",
    "kv::entry",
    "kv::map",
    "kv::snapshot",
    "compat::kv::snapshot",
    "compat::kv::redact",
    "kv",
    "session_policy",
    "sessions",
    "store::storage",
    "compat::store::head",
    "compat::store::ledger",
    "compat::store::machine_entries",
    "compat::store::proposal",
    "compat::store::record",
    "store::id",
    "store::raft",
    "store::waiters",
    "store::error",
    "compat::store::error_code",
    "store::machine",
    "store::cron",
    "store::lease_state",
    "compat::store::unrecorded_run",
    "store::status",
    "store::server",
    "store::client",
    "store::lease",
    "store::schedule",
    "store::remote",
    "store::api",
    // The public API of the store.
    "store",
    "queue::limits",
    "queue::logging",
    "queue::error",
    "queue::report",
    "queue::idempotency",
    "queue::header",
    "queue::trace",
    "queue::capacity",
    "queue::announce",
    "queue::parent",
    "queue::machine",
    "queue::settings",
    "queue::push",
    "queue::upkeep",
    "queue::worker",
    "queue::typed",
    "queue::typed_workers",
    "queue::handle",
    "queue::remote",
    "queue::connect",
    // The public API of the queues.
    "queue",
    "streams::cursor",
    "streams::retention",
    "streams::error",
    "streams::log",
    "streams::wake_queue",
    "streams::mirror",
    "streams::machine",
    "streams::bootstrap",
    "streams",
    "backup",
    "services",
    "compat::names",
];

/// Files that belong to no layer: the lists of exports, and test code.
const EXEMPT: &[&str] = &[
    "lib.rs",
    "compat/mod.rs",
    "compat/kv/mod.rs",
    "compat/store/mod.rs",
    "queue/mod.rs",
    "streams/mod.rs",
    "store/mod.rs",
    "tests.rs",
    "raft/random.rs",
    "from_seeds.rs",
];

struct Source {
    path: PathBuf,
    /// The path of the file's module, relative to the crate.
    module: Vec<String>,
    /// The text without comments and unit tests.
    code: String,
}

pub(crate) fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// Returns all files that belong to a layer. `page` is excluded, because it is above all layers and uses the
/// public API.
fn sources() -> Vec<Source> {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let read = |path: PathBuf| {
        let relative = path.strip_prefix(&src).unwrap().with_extension("");
        let names = relative.iter().map(|name| name.to_str().unwrap().to_owned());
        let text = fs::read_to_string(&path).unwrap();
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let code = lines.map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n");
        Source { module: names.filter(|name| name != "mod").collect(), path, code }
    };
    let files = rust_files(&src).into_iter().filter(|path| !EXEMPT.iter().any(|end| path.ends_with(end)));
    files.map(read).filter(|source| source.module[0] != "page").collect()
}

fn layer_of(path: &[String]) -> Option<usize> {
    let path = format!("{}::", path.join("::"));
    LAYERS.iter().position(|layer| path.starts_with(&format!("{layer}::")))
}

/// Returns the paths in a file that start with `crate::` or `super::`, resolved relative to the crate root.
fn imports(source: &Source) -> Vec<Vec<String>> {
    let words = source.code.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter));
    let resolve = |word: &str| {
        let mut path = source.module.clone();
        for segment in word.split("::") {
            match segment {
                "crate" => path.clear(),
                "super" => _ = path.pop(),
                name => path.push(name.to_owned()),
            }
        }
        path
    };
    words.filter(|word| word.starts_with("crate::") || word.starts_with("super::")).map(resolve).collect()
}

#[test]
fn no_file_imports_from_a_higher_layer() {
    let mut checked = 0;
    for source in sources() {
        let file = source.path.display();
        let layer = layer_of(&source.module).unwrap_or_else(|| panic!("{file} is not in `LAYERS`"));
        for import in imports(&source) {
            let name = import.join("::");
            let imported = layer_of(&import)
                .unwrap_or_else(|| panic!("{file} must import `{name}` from the module that defines it"));
            assert!(imported <= layer, "{file} imports `{name}` from a higher layer");
            checked += 1;
        }
    }
    assert!(checked > 200, "only {checked} imports were found");
}

/// Code that is generic over the state machine is compiled again in every crate that uses a store.
#[test]
fn only_the_api_and_the_type_erasure_are_generic_over_the_machine() {
    for source in sources().iter().filter(|source| source.code.contains(": Machine>")) {
        let module = source.module.join("::");
        let is_allowed = module.starts_with("store::api::")
            || ["store::machine::erased", "store::machine::check", "compat::names"]
                .contains(&module.as_str());
        assert!(is_allowed, "`{module}` is generic over `Machine`: use `MachineType` or `AnyMachine`");
    }
}
