//! Common mistakes in the `DEVTS_*` variables: a misplaced secret, a misspelled name, and a path that no
//! shell has expanded.

use super::Cache;
use devts::Process;
use devts::security::Keyring;
use devts_fixtures::with_world;
use std::path::Path;

/// Returns everything that a program could print about the error that these variables cause.
fn error_of(variables: &[(&str, &str)]) -> String {
    let error = Process::from_vars(variables.iter().copied()).unwrap_err();
    let debug = format!("{error:?}");
    let causes: Vec<String> = devts::Error::from(error).chain().map(ToString::to_string).collect();
    format!("{} {debug}", causes.join(": "))
}

#[test]
fn key_in_the_wrong_place_is_not_printed() {
    let key = Keyring::generate().unwrap();
    let digits = key.strip_prefix("devtskey1_").unwrap();
    for pasted in [&key, digits, &format!("# new\n{key}"), &key.to_uppercase()] {
        let error = error_of(&[("DEVTS_KEY_FILE", pasted)]);
        assert!(!error.to_lowercase().contains(digits) && error.contains("DEVTS_KEYS"), "{error}");
    }
    for name in ["DEVTS_SEEDS", "DEVTS_EXPECT", "DEVTS_VOTE"] {
        let error = error_of(&[(name, &format!("{key}:x"))]);
        assert!(error.starts_with(name) && !error.contains(digits), "{error}");
    }
    for error in [Keyring::from_file(&key), Keyring::from_env(&key)].map(Result::unwrap_err) {
        assert!(!format!("{error} {error:?}").contains(digits), "{error}");
    }
    assert!(error_of(&[("DEVTS_KEY_FILE", "/etc/shop/missing.keys")]).contains("/etc/shop/missing.keys"));
}

#[test]
fn pem_text_in_place_of_a_path_is_not_printed() {
    let pem = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----";
    for pasted in [pem, "LS0tLS1CRUdJTiBQc2VjcmV0"] {
        let names = ["DEVTS_CA_FILE", "DEVTS_CERT_FILE", "DEVTS_CERT_KEY_FILE"];
        let error = error_of(&names.map(|name| (name, pasted)));
        assert!(!error.contains("c2VjcmV0") && error.contains("save it in a file"), "{error}");
    }
}

#[test]
fn misspelled_refusal_to_vote_is_an_error() {
    for name in ["DEVTS_VOT", "DEVST_VOTE", "devts_vote", "\u{feff}DEVTS_VOTE"] {
        let error = error_of(&[(name, "never")]);
        assert!(error.starts_with(name) && error.contains("rename it to DEVTS_VOTE"), "{error}");
    }
    Process::from_vars([("DEVTS_VOT", ""), ("DEVTS_KEY", "read by the program itself")]).unwrap();
}

/// 0.1.6 read `DEVTS_BOOTSTRAP`, so deployments may still set it.
#[test]
fn leftover_bootstrap_variable_does_not_stop_a_start() {
    for variable in [("DEVTS_BOOTSTRAP", "never"), ("DEVTS_BOOTSTRAP", "no"), ("DEVTS_BOOSTRAP", "never")] {
        with_world(1, async |world| {
            let process = Process::from_vars([variable]).unwrap().with_runtime(world.machine("n1"));
            assert!(process.join(Cache).await.unwrap().may_bootstrap(), "{variable:?}");
        });
    }
}

#[test]
fn tilde_in_a_path_is_the_home_directory() {
    for (value, path) in [("~/shop", "/home/ada/shop"), ("~", "/home/ada"), ("/srv/~/a", "/srv/~/a")] {
        let process = Process::from_vars([("HOME", "/home/ada"), ("DEVTS_DATA", value)]).unwrap();
        assert_eq!(process.data_dir().unwrap(), Path::new(path));
    }
    let error = error_of(&[("HOME", "/home/ada"), ("DEVTS_KEY_FILE", "~/cluster.keys")]);
    assert!(error.contains("/home/ada/cluster.keys"), "{error}");
}

#[test]
fn tilde_without_a_home_directory_is_an_error() {
    let error = error_of(&[("DEVTS_DATA", "~/shop")]);
    assert!(error.starts_with("DEVTS_DATA") && error.contains("absolute path"), "{error}");
}

#[test]
fn all_other_characters_of_a_path_are_literal() {
    for path in ["~ada/shop", "./~/shop", "$HOME/shop", "/srv/${NAME}", "/srv/%USER%", "/srv/shop # volume"] {
        let process = Process::from_vars([("HOME", "/home/ada"), ("DEVTS_DATA", path)]).unwrap();
        assert_eq!(process.data_dir().unwrap(), Path::new(path));
    }
}
