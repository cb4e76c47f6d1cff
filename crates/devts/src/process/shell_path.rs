//! Paths that are written for a shell, but come from a unit file, a manifest or a `.env` file.

use std::path::{Path, is_separator};

/// Replaces a leading `~` in the value of `variable` by `home`.
///
/// Refuses other shell syntax, which would create a directory with that literal name, often outside of the
/// volume that was meant.
pub(super) fn expand(variable: &str, path: &str, home: Option<String>) -> Result<String, String> {
    let has_variable = has_posix_variable(path) || has_windows_variable(path);
    if !path.starts_with('~') && !has_variable {
        return Ok(path.into());
    }
    // Earlier releases took such a path literally, and any other path would be an empty disk.
    if let Ok(literal) = Path::new(path).canonicalize() {
        log::warn!(
            target: "devts",
            "{variable} is {path:?}, and is not expanded because {} exists: set it to an absolute path",
            literal.display()
        );
        return Ok(path.into());
    }
    let below_home = path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with(is_separator));
    match (below_home.filter(|_| !has_variable), home) {
        (Some(rest), Some(home)) => Ok(home + rest),
        (Some(_), None) => Err(format!("is {path:?}, but HOME is not set: use an absolute path")),
        (None, _) => Err(format!("is {path:?}, which only a shell can expand: set it to an absolute path")),
    }
}

/// Refuses a path that ends in a comment, which the environment files of Docker and systemd leave in the
/// value.
///
/// Only a `#` that stands alone starts a comment, because names such as `disk #2` are ordinary.
pub(super) fn refuse_comment(variable: &str, path: String) -> Result<String, String> {
    if !path.split([' ', '\t']).skip(1).any(|word| word == "#") {
        return Ok(path);
    }
    if !Path::new(&path).exists() {
        return Err(format!("is {path:?}, which ends in a comment: move the comment to a line of its own"));
    }
    // Earlier releases created such a directory, and any other path would be an empty disk.
    log::warn!(
        target: "devts",
        "{variable} is {path:?}, so the comment is part of the name: stop this instance and move the data \
         before you remove the comment"
    );
    Ok(path)
}

fn has_posix_variable(path: &str) -> bool {
    path.starts_with('$') || ["/$", "${", "$("].iter().any(|start| path.contains(start))
}

/// Only `cmd.exe` expands a component such as `%APPDATA%`. PowerShell does not.
fn has_windows_variable(path: &str) -> bool {
    path.split(['/', '\\']).any(|part| part.len() > 2 && part.starts_with('%') && part.ends_with('%'))
}
