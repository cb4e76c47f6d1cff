//! Common mistakes in the `DEVTS_*` variables: a misplaced secret, a misspelled name, and a path that no
//! shell has expanded.

use devts::Process;
use devts::security::Keyring;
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
    for name in ["DEVTS_SEEDS", "DEVTS_EXPECT", "DEVTS_BOOTSTRAP"] {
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
fn misspelled_bootstrap_guard_is_an_error() {
    for name in ["DEVTS_BOOSTRAP", "DEVST_BOOTSTRAP", "devts_bootstrap", "\u{feff}DEVTS_BOOTSTRAP"] {
        let error = error_of(&[(name, "never")]);
        assert!(error.starts_with(name) && error.contains("rename it to DEVTS_BOOTSTRAP"), "{error}");
    }
    Process::from_vars([("DEVTS_BOOSTRAP", ""), ("DEVTS_KEY", "read by the program itself")]).unwrap();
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
fn percent_signs_in_a_path_need_not_be_a_variable() {
    for path in ["/srv/a%20b%20c", "/srv/%E4%B8%AD", "/srv/100%", "/srv/%", "/srv/%%"] {
        let process = Process::from_vars([("DEVTS_DATA", path)]).unwrap();
        assert_eq!(process.data_dir().unwrap(), Path::new(path));
    }
}

#[test]
fn path_that_needs_a_shell_is_an_error() {
    for value in [
        "~/shop",
        "~ada/shop",
        "$HOME/shop",
        "/srv/${NAME}",
        "/srv/shop-$(POD_NAME)",
        r"%LOCALAPPDATA%\shop",
        "/srv/%USER%",
    ] {
        let error = error_of(&[("DEVTS_DATA", value)]);
        assert!(error.starts_with("DEVTS_DATA") && error.contains("absolute path"), "{error}");
    }
}

/// `docker run --env-file` and systemd take the rest of the line as the value.
#[test]
fn comment_after_a_path_is_an_error() {
    for value in ["/srv/shop   # on the volume", "/srv/shop\t# volume", "\"/srv/shop\" # volume", "~/shop #"]
    {
        let error = error_of(&[("HOME", "/home/ada"), ("DEVTS_DATA", value)]);
        assert!(error.starts_with("DEVTS_DATA") && error.contains("a line of its own"), "{error}");
    }
    for path in ["/srv/disk #2/shop", "/srv/c#/shop", "/srv/team #ops/shop"] {
        let process = Process::from_vars([("DEVTS_DATA", path)]).unwrap();
        assert_eq!(process.data_dir().unwrap(), Path::new(path));
    }
}

#[test]
fn existing_directory_keeps_a_name_that_looks_like_a_comment() {
    let directory = devts_harness::Directory::new("comment");
    let path = directory.path().join("shop # on the volume");
    std::fs::create_dir(&path).unwrap();
    let home = directory.path().to_str().unwrap();
    for value in [path.to_str().unwrap(), "~/shop # on the volume"] {
        let process = Process::from_vars([("HOME", home), ("DEVTS_DATA", value)]).unwrap();
        assert_eq!(process.data_dir().unwrap(), path);
    }
}
