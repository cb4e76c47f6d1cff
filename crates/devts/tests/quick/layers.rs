//! Enforces the module layering of `devts/src`: a file may only import from its own layer and lower ones,
//! and must name the module that defines an item instead of a re-export of the crate root.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules of `src`, lowest layer first.
const LAYERS: [&str; 25] = [
    "text",
    "sync",
    "health",
    "event_set",
    "data",
    "error",
    "runtimes",
    "config",
    "traces",
    "message",
    "unread",
    "members",
    "diagnostics",
    "queues",
    "node_core",
    "secure",
    "api",
    "driver",
    "dispatch",
    "start",
    "process",
    "toolkit",
    "parts",
    "testing",
    "sim",
];

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        match path.extension() {
            _ if path.is_dir() => sources(&path, found),
            Some(end) if end == "rs" && !path.ends_with("tests.rs") => found.push(path),
            _ => {}
        }
    }
}

/// Returns the source of a file without comments and unit tests.
fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap().replace("\r\n", "\n");
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    code.lines().map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n")
}

fn first_word(text: &str) -> &str {
    text.trim_start().split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap()
}

/// Returns the identifier after each occurrence of `path`, expanding lists in braces.
fn names_after<'a>(code: &'a str, path: &str) -> Vec<&'a str> {
    let after = code.split(path).skip(1);
    let names = after.flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split('}').next().unwrap().split(',').map(first_word).collect(),
        None => vec![first_word(rest)],
    });
    names.filter(|name| !name.is_empty()).collect()
}

#[test]
fn no_file_uses_a_layer_above_it() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    let layers: BTreeMap<&str, usize> = LAYERS.iter().enumerate().map(|(at, name)| (*name, at)).collect();
    sources(&src, &mut files);
    let mut seen = 0;
    for path in files.iter().filter(|path| !path.ends_with("src/lib.rs")) {
        let file = path.strip_prefix(&src).unwrap().with_extension("");
        let own_layer = file.iter().next().unwrap().to_str().unwrap();
        let own_layer =
            *layers.get(own_layer).unwrap_or_else(|| panic!("`{own_layer}` has no place in `LAYERS`"));
        for name in names_after(&code(path), "crate::") {
            let layer = layers
                .get(name)
                .unwrap_or_else(|| panic!("{} imports `{name}` through the crate root", file.display()));
            seen += 1;
            assert!(*layer <= own_layer, "{} uses `{name}`, which is above it", file.display());
        }
    }
    assert!(seen > 300, "the imports were not found");
}

/// A component owns its state and receives everything else as arguments.
#[test]
fn no_part_of_a_task_uses_that_task() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = vec![src.join("dispatch/stop/progress.rs")];
    for part in ["links", "intake"] {
        sources(&src.join("driver").join(part), &mut files);
    }
    for part in ["scheduler", "applied"] {
        sources(&src.join("dispatch").join(part), &mut files);
    }
    for path in files {
        let code = code(&path);
        let mut words = code.split(|letter: char| !letter.is_alphanumeric());
        assert!(
            !words.any(|word| word == "Driver" || word == "Dispatch"),
            "{} uses its task",
            path.display()
        );
    }
}
