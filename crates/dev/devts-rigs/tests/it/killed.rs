//! Runs `killed` for twenty seconds, then verifies that its checker detects corrupted records.

use std::fs;
use std::path::{Path, PathBuf};

#[test]
#[ignore = "slow"]
fn random_kills_cause_no_lost_or_duplicated_events() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("killed-{}", std::process::id()));
    let _ = fs::remove_dir_all(&directory); // a failed run keeps its records, and process ids are reused
    fs::create_dir_all(&directory).unwrap();
    let (succeeded, text) = run(&["20s", "3", "."], &directory);
    assert!(succeeded && text.contains(" 0 lost\n") && text.contains(" 0 twice\n"), "{text}");
    checker_finds_planted_errors(&directory);
    fs::remove_dir_all(&directory).unwrap();
}

/// Corrupts a surviving process's record in two ways, by removing and by duplicating its last `heard` line.
/// The checker must detect both.
fn checker_finds_planted_errors(directory: &Path) {
    let (path, diary) = survivor(directory);
    let heard = diary.lines().rfind(|line| line.starts_with("heard ")).unwrap();
    for (instead, fault) in [(String::new(), " 1 lost\n"), (format!("{heard}\n{heard}\n"), " 1 twice\n")] {
        fs::write(&path, diary.replace(&format!("{heard}\n"), &instead)).unwrap();
        let (succeeded, text) = run(&["check", "."], directory);
        assert!(!succeeded && text.contains(fault), "{heard}: {text}");
    }
}

fn run(arguments: &[&str], directory: &Path) -> (bool, String) {
    crate::run(crate::rig("killed").args(arguments).current_dir(directory))
}

fn survivor(directory: &Path) -> (PathBuf, String) {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let diaries = paths.filter(|path| path.extension().is_some_and(|extension| extension == "diary"));
    let mut read = diaries.map(|path| (path.clone(), fs::read_to_string(path).unwrap()));
    read.find(|(_, diary)| diary.contains("\nrests\n")).expect("at least one process survives until the end")
}
