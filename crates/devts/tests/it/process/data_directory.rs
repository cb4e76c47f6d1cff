//! The data directory: a typing error never puts the data beside its volume, and the files are private.

use devts::Process;
use devts::security::Keyring;
use devts_fixtures::with_world;
use devts_harness::Directory;
use std::fs;
use std::path::Path;

/// Returns a single instance that has a key, and these variables.
fn deployed(variables: &[(&str, &str)]) -> Process {
    let key = Keyring::generate().unwrap();
    let deployment = [("DEVTS_KEYS", key.as_str()), ("DEVTS_EXPECT", "1")];
    Process::from_vars(deployment.iter().chain(variables).copied()).unwrap()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Asserts that each way to the data directory fails, and returns the error.
#[track_caller]
fn refusal(process: &Process) -> String {
    let error = process.path("notes").expect_err("the data must not go beside the volume").to_string();
    assert!(error.starts_with("DEVTS_DATA "), "{error}");
    assert_eq!(process.data_dir().unwrap_err().to_string(), error);
    assert_eq!(process.disk("notes").unwrap_err().to_string(), error);
    error
}

#[test]
fn data_is_on_the_volume() {
    let volume = Directory::new("volume");
    let process = deployed(&[("DEVTS_DATA", text(volume.path()))]);
    assert_eq!(process.path("notes").unwrap(), volume.path().join("notes"));
}

#[test]
fn comment_after_the_path_is_refused() {
    let directory = Directory::new("comment");
    let volume = directory.path().join("volume");
    fs::create_dir(&volume).unwrap();
    let commented = format!("{} #mounted", volume.display());
    refusal(&deployed(&[("DEVTS_DATA", &commented)]));
    assert!(!Path::new(&commented).exists());
}

#[test]
fn variable_with_a_suffix_is_refused() {
    let volume = Directory::new("suffix");
    refusal(&deployed(&[("DEVTS_DATA_DIR", text(volume.path()))]));
}

#[test]
fn variable_with_a_missing_letter_is_refused() {
    let volume = Directory::new("letter");
    refusal(&deployed(&[("DEVTS_DAT", text(volume.path()))]));
}

#[test]
fn process_with_a_key_has_no_default_directory() {
    let error = refusal(&deployed(&[]));
    assert!(error.starts_with("DEVTS_DATA is not set") && !error.contains("DEVTS_SEEDS"), "{error}");
}

#[test]
fn missing_directory_is_refused_until_it_is_created() {
    let directory = Directory::new("missing");
    let data = directory.path().join("shop");
    let process = deployed(&[("DEVTS_DATA", text(&data))]);
    let error = refusal(&process);
    assert!(error.contains("spelling") && error.contains("mounted") && error.contains("`mkdir "), "{error}");
    fs::create_dir(&data).unwrap();
    assert_eq!(process.data_dir().unwrap(), data);
}

#[test]
fn file_in_place_of_the_directory_is_refused() {
    let directory = Directory::new("file");
    let file = directory.path().join("shop");
    fs::write(&file, "").unwrap();
    let error = refusal(&deployed(&[("DEVTS_DATA", text(&file))]));
    assert!(error.contains("not a directory") && !error.contains("mkdir"), "{error}");
}

#[test]
fn directory_need_not_exist_without_a_key_or_if_it_is_set_in_code() {
    let directory = Directory::new("unchecked");
    let data = directory.path().join("shop");
    assert_eq!(Process::from_vars([("DEVTS_DATA", &data)]).unwrap().data_dir().unwrap(), data);
    assert_eq!(deployed(&[]).with_data(&data).data_dir().unwrap(), data);
    assert_eq!(deployed(&[("DEVTS_DATA", "missing")]).with_data(&data).data_dir().unwrap(), data);
}

#[test]
fn simulated_process_ignores_the_real_file_system() {
    let directory = Directory::new("simulated");
    let data = directory.path().join("shop");
    with_world(1, async |world| {
        let process = deployed(&[("DEVTS_DATA", text(&data))]).with_runtime(world.machine("n1"));
        assert_eq!(process.path("notes").unwrap(), data.join("notes"));
        process.disk("store").unwrap();
        refusal(&deployed(&[]).with_runtime(world.machine("n2")));
    });
    assert!(!data.exists());
}

#[cfg(unix)]
mod unix {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use std::process::Command;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn command_in_the_error_creates_the_directory() {
        let directory = Directory::new("command");
        for name in ["shop", "my shop #2", "ada's $HOME/*", "\"a\"\\b"] {
            let data = directory.path().join(name);
            let process = deployed(&[("DEVTS_DATA", text(&data))]);
            let error = refusal(&process);
            let command = error.split('`').nth(1).unwrap();
            assert!(command.starts_with("mkdir -p "), "{error}");
            let mut shell = Command::new("sh");
            assert!(shell.args(["-c", command]).current_dir(directory.path()).status().unwrap().success());
            assert_eq!(process.data_dir().unwrap(), data);
        }
    }

    #[test]
    fn files_of_a_storage_engine_are_private() {
        let volume = Directory::new("engine");
        set_mode(volume.path(), 0o755);
        let notes = deployed(&[("DEVTS_DATA", text(volume.path()))]).path("notes").unwrap();
        fs::create_dir_all(&notes).unwrap();
        fs::write(notes.join("notes.db"), "").unwrap();
        assert_eq!(mode(&notes), 0o700, "other users can reach the engine's files");
        assert_eq!(mode(volume.path()), 0o755);
    }

    #[test]
    fn existing_directory_becomes_private_and_an_existing_file_is_unchanged() {
        let volume = Directory::new("existing");
        let process = deployed(&[("DEVTS_DATA", text(volume.path()))]);
        fs::create_dir(volume.path().join("notes")).unwrap();
        fs::write(volume.path().join("notes.db"), "tea").unwrap();
        set_mode(&volume.path().join("notes"), 0o755);
        set_mode(&volume.path().join("notes.db"), 0o644);

        assert_eq!(mode(&process.path("notes").unwrap()), 0o700);
        let file = process.path("notes.db").unwrap();
        assert_eq!((mode(&file), fs::read(&file).unwrap()), (0o644, b"tea".to_vec()));
    }
}
