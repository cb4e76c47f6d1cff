//! Builds the command that reproduces a failing run, and the path of its timeline.

use super::seed_choice::SEED;
use std::env;
use std::path::{Path, PathBuf};

/// Identifies the running test, in order to build its replay command and timeline path.
#[derive(Clone, Debug)]
pub(crate) struct TestLocation {
    /// The name of the test. The test harness names each thread after its test.
    test: Option<String>,
    package: Option<String>,
    exe: PathBuf,
    /// The arguments of this process.
    arguments: Vec<String>,
}

impl TestLocation {
    /// Identifies the test that is running on the current thread.
    pub(crate) fn here() -> TestLocation {
        let thread = std::thread::current();
        let test = thread.name().filter(|name| *name != "main").map(ToString::to_string);
        let exe = env::current_exe().unwrap_or_default();
        let arguments = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        TestLocation { test, package: env::var("CARGO_PKG_NAME").ok(), exe, arguments }
    }

    /// Returns the shell command that reproduces the run with `seed`.
    pub(crate) fn line(&self, seed: u64) -> String {
        let package = self.package.as_ref().map_or_else(String::new, |package| format!(" -p {package}"));
        let command = match (&self.test, self.example()) {
            (Some(test), _) => format!("test{package} {test}"),
            (None, Some(example)) => format!("run{package} --example {example}"),
            (None, None) => format!("test{package}"),
        };
        let arguments = self.forwarded_arguments();
        let separator = if arguments.is_empty() { "" } else { " --" };
        format!("{SEED}={seed} cargo {command}{separator}{arguments}")
    }

    /// Returns the arguments that the replay command must repeat: all arguments for an example, and the flags
    /// that enable ignored tests for a test binary.
    fn forwarded_arguments(&self) -> String {
        let is_example = self.test.is_none() && self.example().is_some();
        let needed =
            |word: &&String| is_example || ["--ignored", "--include-ignored"].contains(&word.as_str());
        self.arguments.iter().filter(needed).map(|word| format!(" {}", quoted(word))).collect()
    }

    /// Returns the name of the executable if it is a cargo example.
    fn example(&self) -> Option<&str> {
        let of_examples = self.exe.parent()?.file_name()? == "examples";
        self.exe.file_stem()?.to_str().filter(|_| of_examples)
    }

    /// Returns the candidate paths for a timeline: first in cargo's target directory, then in the temporary
    /// directory.
    pub(crate) fn timelines(&self, seed: u64) -> Vec<PathBuf> {
        let words = self.test.as_deref().or(self.example()).unwrap_or("run");
        let name: String = words.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
        let file = Path::new("devts-sim").join(format!("{name}-{seed}.svg"));
        let target = self.target().map(|target| target.join(&file));
        target.into_iter().chain([env::temp_dir().join(&file)]).collect()
    }

    /// Returns cargo's target directory, given an executable such as `target/debug/examples/NAME` or
    /// `target/debug/build/PACKAGE/HASH/out/NAME`.
    fn target(&self) -> Option<&Path> {
        let ancestor = |levels| self.exe.ancestors().nth(levels);
        if self.example().is_some() {
            return ancestor(3);
        }
        let is_test = ancestor(1)?.ends_with("out") && ancestor(4)?.ends_with("build");
        ancestor(6).filter(|_| is_test)
    }
}

/// Quotes an argument for the shell, if necessary.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_=.,:/+@%".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.into(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::TestLocation;

    fn place(test: Option<&str>, exe: &str) -> TestLocation {
        TestLocation {
            test: test.map(Into::into),
            package: Some("shop".into()),
            exe: exe.into(),
            arguments: Vec::new(),
        }
    }

    #[test]
    fn replay_command_names_the_failed_test() {
        let test = place(Some("orders::none_is_lost"), "/w/target/debug/build/shop/0a1b/out/orders-0a1b");
        assert_eq!(test.line(7), "DEVTS_SEED=7 cargo test -p shop orders::none_is_lost");
        let example = place(None, "/w/target/debug/examples/lost_update");
        assert_eq!(example.line(7), "DEVTS_SEED=7 cargo run -p shop --example lost_update");
        assert_eq!(place(None, "/tmp/rustdoctest1/rust_out").line(7), "DEVTS_SEED=7 cargo test -p shop");
    }

    #[test]
    fn replay_command_forwards_required_arguments() {
        let line = |place: TestLocation, words: &[&str]| {
            TestLocation { arguments: words.iter().map(ToString::to_string).collect(), ..place }.line(7)
        };
        let example = || place(None, "/w/target/debug/examples/soak");
        assert_eq!(
            line(example(), &["20", "large"]),
            "DEVTS_SEED=7 cargo run -p shop --example soak -- 20 large"
        );
        assert_eq!(
            line(example(), &["it's", ""]),
            r"DEVTS_SEED=7 cargo run -p shop --example soak -- 'it'\''s' ''"
        );
        let test = || place(Some("orders"), "/w/target/debug/build/shop/0a1b/out/orders-0a1b");
        assert_eq!(line(test(), &["orders", "--exact"]), "DEVTS_SEED=7 cargo test -p shop orders");
        for ignored in ["--ignored", "--include-ignored"] {
            assert_eq!(
                line(test(), &[ignored]),
                format!("DEVTS_SEED=7 cargo test -p shop orders -- {ignored}")
            );
        }
    }

    #[test]
    fn timelines_are_written_to_the_target_directory() {
        let test = place(Some("orders::none_is_lost"), "/w/target/debug/build/shop/0a1b/out/orders-0a1b");
        let files = test.timelines(7);
        assert_eq!(files[0].to_str(), Some("/w/target/devts-sim/orders__none_is_lost-7.svg"));
        assert!(files[1].starts_with(std::env::temp_dir()));
        let example = place(None, "/w/target/debug/examples/soak").timelines(7);
        assert_eq!(example[0].to_str(), Some("/w/target/devts-sim/soak-7.svg"));
        assert_eq!(place(None, "/home/ada/w/a/b/out/program").timelines(7).len(), 1);
        assert_eq!(place(None, "/tmp/rustdoctest1/rust_out").timelines(7).len(), 1);
    }
}
