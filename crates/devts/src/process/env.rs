//! Reads environment variables as people write them, and the security settings among them.

use crate::secure::Protection;
use crate::text::secret::{HIDDEN, looks_secret};
use devts_proto::sorted::SortedMap;
use std::error::Error as StdError;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::is_separator;

pub(super) const SEEDS: &str = "DEVTS_SEEDS";
pub(super) const EXPECT: &str = "DEVTS_EXPECT";
pub(super) const START_ALONE: &str = "DEVTS_START_ALONE";
pub(super) const VOTE: &str = "DEVTS_VOTE";
pub(super) const HEALTH: &str = "DEVTS_HEALTH";
pub(super) const ZONE: &str = "DEVTS_ZONE";
pub(super) const CLUSTER: &str = "DEVTS_CLUSTER";
pub(super) const BIND: &str = "DEVTS_BIND";
pub(super) const ADVERTISE: &str = "DEVTS_ADVERTISE";
pub(super) const DATA: &str = "DEVTS_DATA";
pub(super) const KEY_FILE: &str = "DEVTS_KEY_FILE";
pub(super) const KEYS: &str = "DEVTS_KEYS";
pub(super) const CERTIFICATE_FILES: [&str; 3] = ["DEVTS_CA_FILE", "DEVTS_CERT_FILE", "DEVTS_CERT_KEY_FILE"];

/// An environment variable is missing or invalid.
#[derive(Debug)]
pub struct EnvError {
    variable: String,
    /// What the message calls the setting instead, if the process is configured in code.
    setting: Option<&'static str>,
    problem: String,
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl EnvError {
    pub(super) fn new(variable: &str, problem: impl Into<String>) -> EnvError {
        let mut problem = problem.into();
        // Most problems quote the value.
        if looks_secret(&problem) {
            problem =
                format!("is {HIDDEN}, which looks like a key: check that the value is in the right variable");
        }
        EnvError { variable: variable.into(), setting: None, problem, source: None }
    }

    pub(super) fn naming(self, setting: &'static str) -> EnvError {
        EnvError { setting: Some(setting), ..self }
    }

    /// Returns the name of the variable.
    pub fn variable(&self) -> &str {
        &self.variable
    }
}

impl fmt::Display for EnvError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.setting.unwrap_or(&self.variable), self.problem)
    }
}

impl StdError for EnvError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.source.as_deref().map(|source| source as &(dyn StdError + 'static))
    }
}

/// Reads an environment variable the way [`Process::from_env`](crate::Process::from_env) does.
///
/// Removes surrounding whitespace, a carriage return, and the quotes that `docker run --env-file` leaves in
/// the value. Returns `None` if the variable is unset or nothing remains. In the `DEVTS_*` variables that
/// hold a path, a leading `~/`, or `~` alone, becomes the home directory, and everything else is literal.
///
/// # Errors
///
/// Fails if the value is not UTF-8, or is such a path and the home directory is unknown.
pub fn variable(name: &str) -> Result<Option<String>, EnvError> {
    Variables::of_process().get(name)
}

/// Reads the cluster key or certificates from the variables of
/// [`Process::from_env`](crate::Process::from_env).
///
/// Returns `None` if none of these variables is set.
///
/// # Errors
///
/// Fails if a key or file cannot be used, or if more than one method is configured.
pub fn security_from_env() -> Result<Option<Protection>, EnvError> {
    Variables::of_process().security()
}

/// A copy of an environment.
pub(super) struct Variables(SortedMap<OsString, OsString>);

impl FromIterator<(OsString, OsString)> for Variables {
    fn from_iter<I: IntoIterator<Item = (OsString, OsString)>>(pairs: I) -> Variables {
        Variables(pairs.into_iter().map(|(name, value)| (canonical(&name), value)).collect())
    }
}

/// Windows ignores the case of a variable's name.
fn canonical(name: &OsStr) -> OsString {
    if cfg!(windows) { name.to_ascii_uppercase() } else { name.into() }
}

impl Variables {
    pub(super) fn of_process() -> Variables {
        std::env::vars_os().collect()
    }

    /// See [`variable`].
    pub(super) fn get(&self, name: &str) -> Result<Option<String>, EnvError> {
        let Some(value) = self.0.get(&canonical(name.as_ref())) else { return Ok(None) };
        let value = value.to_str().ok_or_else(|| EnvError::new(name, "is not valid UTF-8"))?;
        let value = unquote(value);
        if value.is_empty() {
            Ok(None)
        } else if [DATA, KEY_FILE].contains(&name) || CERTIFICATE_FILES.contains(&name) {
            self.expand_home(name, value).map(Some)
        } else {
            Ok(Some(value.into()))
        }
    }

    /// Replaces a leading `~` in the path that the variable `name` holds. No shell has done that if the value
    /// comes from a unit file, a manifest or a `.env` file.
    fn expand_home(&self, name: &str, path: &str) -> Result<String, EnvError> {
        let below_home =
            path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with(is_separator));
        let Some(below_home) = below_home else { return Ok(path.into()) };
        match ["HOME", "USERPROFILE"].into_iter().find_map(|name| self.get(name).ok()?) {
            Some(home) => Ok(home + below_home),
            None => {
                Err(EnvError::new(name, format!("is {path:?}, but HOME is not set: use an absolute path")))
            }
        }
    }

    /// Returns the names of the variables that are not empty.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let set = self.0.iter().filter(|(_, value)| !unquote(&value.to_string_lossy()).is_empty());
        set.filter_map(|(name, _)| name.to_str())
    }

    /// See [`security_from_env`].
    pub(super) fn security(&self) -> Result<Option<Protection>, EnvError> {
        let mut set = Vec::new();
        for name in [KEY_FILE, KEYS].into_iter().chain(CERTIFICATE_FILES) {
            set.extend(self.get(name)?.map(|value| (name, value)));
        }
        match set.as_slice() {
            [] => Ok(None),
            [(first @ (KEY_FILE | KEYS), _), (second, _), ..] => {
                Err(EnvError::new(first, format!("and {second} are both set: unset one of them")))
            }
            set => load(set).map(Some),
        }
    }
}

/// Loads the key or certificates that the variables in `set` refer to.
#[cfg(feature = "tls")]
fn load(set: &[(&str, String)]) -> Result<Protection, EnvError> {
    use crate::secure::{Certificates, Keyring};

    fn unusable(name: &str, problem: &str, source: impl StdError + Send + Sync + 'static) -> EnvError {
        EnvError { source: Some(Box::new(source)), ..EnvError::new(name, problem) }
    }

    match set {
        [(KEY_FILE, path)] => {
            let problem = match looks_secret(path) {
                true => format!("cannot be used (a key itself belongs in {KEYS})"),
                false => "cannot be used".into(),
            };
            Ok(Keyring::from_file(path).map_err(|error| unusable(KEY_FILE, &problem, error))?.into())
        }
        [(KEYS, keys)] => {
            Ok(keys.parse::<Keyring>().map_err(|error| unusable(KEYS, "cannot be used", error))?.into())
        }
        [(first, authorities), (second, certificate), (third, key)] => {
            let problem = format!("cannot be used with {second} and {third}");
            let loaded = Certificates::from_files(authorities, certificate, key);
            Ok(loaded.map_err(|error| unusable(first, &problem, error))?.into())
        }
        _ => {
            let missing = CERTIFICATE_FILES.into_iter().find(|name| set.iter().all(|(set, _)| set != name));
            let problem = format!("is not set: certificates need all of {}", CERTIFICATE_FILES.join(", "));
            Err(EnvError::new(missing.expect("fewer than three are set"), problem))
        }
    }
}

#[cfg(not(feature = "tls"))]
fn load(set: &[(&str, String)]) -> Result<Protection, EnvError> {
    Err(EnvError::new(set[0].0, "is set, but devts was built without its `tls` feature"))
}

/// Removes surrounding whitespace and one pair of matching quotes.
fn unquote(value: &str) -> &str {
    fn trim(text: &str) -> &str {
        text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
    }
    let value = trim(value);
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    quoted.map_or(value, trim)
}

#[cfg(test)]
mod tests {
    use super::unquote;

    #[test]
    fn whitespace_and_matching_quotes_are_removed() {
        for value in ["shop", " shop\r\n", "\"shop\"", "'shop'\r", "\u{feff}\" shop \""] {
            assert_eq!(unquote(value), "shop", "{value:?}");
        }
        for value in ["\"", "\"shop'", "bob's shop"] {
            assert_eq!(unquote(value), value);
        }
    }
}
