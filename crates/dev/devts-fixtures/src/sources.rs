//! Reads the source files of the crate under test, and checks their imports.

use std::fs;
use std::path::{Path, PathBuf};

pub struct Source {
    path: PathBuf,
    /// The path of the file's module, relative to the crate.
    pub module: Vec<String>,
    /// The text without comments and unit tests.
    pub code: String,
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.flat_map(|path| if path.is_dir() { rust_files(&path) } else { vec![path] });
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// Returns the files in `src` whose paths end with none of `exempt`.
pub fn sources(exempt: &[&str]) -> Vec<Source> {
    // At compile time, the variable would name this crate.
    let src = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the test")).join("src");
    let read = |path: PathBuf| {
        let relative = path.strip_prefix(&src).unwrap().with_extension("");
        let names = relative.iter().map(|name| name.to_str().unwrap().to_owned());
        let text = fs::read_to_string(&path).unwrap();
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        let code = lines.map(|line| line.split("//").next().unwrap()).collect::<Vec<_>>().join("\n");
        Source { module: names.filter(|name| name != "mod").collect(), path, code }
    };
    let files = rust_files(&src).into_iter().filter(|path| !exempt.iter().any(|end| path.ends_with(end)));
    files.map(read).collect()
}

fn layer_of(layers: &[&str], path: &[String]) -> Option<usize> {
    let path = format!("{}::", path.join("::"));
    layers.iter().position(|layer| path.starts_with(&format!("{layer}::")))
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

/// Asserts that each file imports only from its own layer and from those that are listed before it.
pub fn assert_layered(sources: &[Source], layers: &[&str]) {
    let mut checked = 0;
    for source in sources {
        let file = source.path.display();
        let layer = layer_of(layers, &source.module).unwrap_or_else(|| panic!("{file} is not in `LAYERS`"));
        for import in imports(source) {
            let name = import.join("::");
            let imported = layer_of(layers, &import)
                .unwrap_or_else(|| panic!("{file} must import `{name}` from the module that defines it"));
            assert!(imported <= layer, "{file} imports `{name}` from a higher layer");
            checked += 1;
        }
    }
    assert!(checked > 200, "only {checked} imports were found");
}
