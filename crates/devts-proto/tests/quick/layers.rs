//! Enforces the layering of the engine. A layer receives the layers below it as arguments, and must not use
//! `Engine` or a higher layer.

use std::fs;
use std::path::{Path, PathBuf};

/// The directories in `src/engine`, from the lowest layer to the highest.
const LAYERS: [&str; 6] = ["env", "detector", "events", "rpc", "join", "relay"];

fn sources(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()) {
        if path.is_dir() {
            files.extend(sources(&path));
        } else if path.extension().is_some_and(|end| end == "rs") {
            files.push(path);
        }
    }
    files
}

/// Returns the source of a file without its comments and tests.
fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]").next().unwrap();
    code.lines().map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n")
}

/// Returns the items that a file imports from `crate::engine`, one path per item.
fn imports(path: &Path, layer: &str) -> Vec<String> {
    let is_root_of_layer = path.ends_with(Path::new(layer).join("mod.rs"));
    let above = if is_root_of_layer { "crate::engine".into() } else { format!("crate::engine::{layer}") };
    let code = code(path);
    let uses = code.split("\nuse ").skip(1).map(|rest| rest.split(';').next().unwrap());
    let mut names = Vec::new();
    for import in uses {
        let import = import.split_whitespace().collect::<String>().replace("super", &above);
        let Some(path) = import.strip_prefix("crate::engine::") else { continue };
        match path.split_once('{') {
            Some((parent, list)) => {
                names.extend(list.trim_end_matches('}').split(',').map(|name| format!("{parent}{name}")));
            }
            None => names.push(path.into()),
        }
    }
    names
}

#[test]
fn engine_layers_do_not_import_higher_layers() {
    let engine = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/engine");
    let mut seen = 0;
    for (height, layer) in LAYERS.iter().enumerate() {
        for path in sources(&engine.join(layer)) {
            let is_engine = |word: &str| word == "Engine";
            let words = code(&path);
            assert!(
                !words.split(|c: char| !c.is_alphanumeric() && c != '_').any(is_engine),
                "{} uses the engine itself",
                path.display()
            );
            for import in imports(&path, layer) {
                seen += 1;
                let part = import.split("::").next().unwrap();
                let Some(other) = LAYERS.iter().position(|name| *name == part) else { continue };
                assert!(other <= height, "{} imports {import}, which is above it", path.display());
            }
        }
    }
    assert!(seen > 50, "the imports were not found");
}

#[test]
fn only_topology_module_checks_for_full_mesh() {
    let events = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/engine/events");
    let mut files = sources(&events);
    files.retain(|path| code(path).contains("is_mesh"));
    assert_eq!(files, [events.join("topology.rs")]);
}
