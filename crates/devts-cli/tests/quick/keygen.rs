//! Tests for `devts keygen`.

use devts::security::Keyring;
use std::process::{Command, Output};

fn keygen(arguments: &[&str]) -> Output {
    devts_harness::run(Command::new(env!("CARGO_BIN_EXE_devts")).arg("keygen").args(arguments)).unwrap()
}

#[test]
fn keygen_prints_only_a_new_key() {
    let one = keygen(&[]);
    let two = keygen(&[]);
    let text = String::from_utf8(one.stdout).unwrap();
    text.parse::<Keyring>().unwrap();
    assert!(
        text.lines().count() == 1 && text.starts_with("devtskey1_"),
        "the output must be usable as the value of DEVTS_KEYS"
    );
    assert_ne!(text.as_bytes(), two.stdout);
}

#[test]
fn keygen_creates_private_file_and_never_overwrites() {
    let path = std::env::temp_dir().join(format!("devts-keygen-{}", std::process::id()));
    let file = path.to_str().unwrap();
    assert!(keygen(&[file]).status.success());
    let key = std::fs::read(&path).unwrap();
    Keyring::from_file(&path).unwrap();
    #[cfg(unix)]
    {
        let metadata = std::fs::metadata(&path).unwrap();
        assert_eq!(std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o777, 0o600);
    }
    let again = keygen(&[file]);
    assert!(!again.status.success());
    assert!(String::from_utf8(again.stderr).unwrap().contains(file));
    assert_eq!(std::fs::read(&path).unwrap(), key);
    std::fs::remove_file(&path).unwrap();
}
