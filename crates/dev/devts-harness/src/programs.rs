//! Finds the programs of other packages in the target directory.
//!
//! Cargo cannot make a test depend on another package's programs, so they may be missing or outdated.

use crate::{Error, Result};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;
use std::{env, fs};

const ADVICE: &str = "run `cargo test --workspace --no-run` and `cargo build --workspace --examples` first, \
                      with the profile of this test";

/// Returns the path of an example that was built with the same profile as the running program.
///
/// # Errors
///
/// Fails if the example is not built. If cargo has started the running program, it also fails if a source
/// file of the example has changed since its build.
pub fn example(name: &str) -> Result<PathBuf> {
    find(&Path::new("examples").join(name))
}

/// Like [`example`], for the binary of a package.
pub fn binary(name: &str) -> Result<PathBuf> {
    find(Path::new(name))
}

fn find(relative: &Path) -> Result<PathBuf> {
    // Edits during a test run must not fail the remaining tests.
    static FIRST_CALL: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

    let running =
        env::current_exe().map_err(|error| Error(format!("cannot locate this program: {error}")))?;
    let profile = profile_directory(&running).expect("the path is absolute");
    let program = profile.join(relative).with_extension(env::consts::EXE_EXTENSION);
    if !program.exists() {
        return Err(Error(format!("{} is not built: {ADVICE}", program.display())));
    }
    // The scripts that start test binaries directly build the whole workspace first.
    if env::var_os("CARGO").is_some()
        && let Some(source) = changed_source(&program, *FIRST_CALL)
    {
        return Err(Error(format!("{} is older than {source}: {ADVICE}", program.display())));
    }
    Ok(program)
}

/// Returns the directory, such as `target/debug`, of the profile with which cargo has built `program`.
fn profile_directory(program: &Path) -> Option<&Path> {
    let directory = program.parent()?;
    let levels = match directory.file_name()?.to_str() {
        Some("out") => 4, // a test is in `build/PACKAGE/HASH/out`
        Some("examples") => 1,
        _ => 0,
    };
    directory.ancestors().nth(levels)
}

/// Returns a source file that was modified after `program` and before `limit`.
///
/// Cargo lists the sources next to the program in the syntax of make, including those of path dependencies.
fn changed_source(program: &Path, limit: SystemTime) -> Option<String> {
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let built = modified(program)?;
    let rule = fs::read_to_string(program.with_extension("d")).ok()?.replace("\\ ", "\0");
    let mut sources = rule.split_once(": ")?.1.split_whitespace().map(|source| source.replace('\0', " "));
    sources.find(|source| modified(source.as_ref()).is_some_and(|time| built < time && time < limit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Directory;
    use std::time::Duration;

    #[test]
    fn tests_examples_and_binaries_find_their_profile() {
        for program in ["build/shop/0a1b/out/it-0a1b", "examples/tour", "rigs"] {
            let profile = Path::new("/w/target/debug");
            assert_eq!(profile_directory(&profile.join(program)), Some(profile), "{program}");
        }
    }

    #[test]
    fn missing_program_names_the_command_that_builds_it() {
        let error = example("absent").unwrap_err().to_string();
        assert!(error.contains("is not built: run `cargo test --workspace --no-run`"), "{error}");
    }

    #[test]
    fn program_is_outdated_by_an_edit_between_its_build_and_the_test_run() {
        let directory = Directory::new("with space");
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let touch = |path: &Path, seconds| fs::File::create(path).unwrap().set_modified(at(seconds)).unwrap();
        let program = directory.path().join("program");
        let source = directory.path().join("main.rs");
        let escaped = source.to_str().unwrap().replace(' ', "\\ ");
        fs::write(program.with_extension("d"), format!("program: deleted.rs {escaped}\n")).unwrap();
        touch(&program, 20);
        for (edited, is_outdated) in [(10, false), (25, true), (40, false)] {
            touch(&source, edited);
            assert_eq!(changed_source(&program, at(30)).is_some(), is_outdated, "{edited}");
        }
    }
}
