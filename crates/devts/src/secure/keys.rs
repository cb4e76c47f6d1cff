//! Cluster keys: their text format, loading from files and environment variables, and rotation at run time.

use crate::sync::lock;
use crate::text;
use crate::text::address;
use crate::text::secret::{HIDDEN, looks_secret};
use rustls::crypto::aws_lc_rs::default_provider;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex};

/// The prefix of an encoded key, which includes the format version.
const PREFIX: &str = "devtskey1_";
/// The number of hex digits in a key.
const DIGITS: usize = 64;
/// The number of hex digits in the checksum that follows the key.
const CHECKSUM_DIGITS: usize = 8;
/// The maximum number of keys in a keyring. A rotation needs two.
const MAX_KEYS: usize = 16;
/// 32 random bytes have about 30 different values.
const MIN_DISTINCT_BYTES: usize = 16;

/// A secret shared by all nodes of a cluster.
///
/// It must be random rather than a password, because a single recorded handshake would allow an offline
/// dictionary attack.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Key(pub(super) [u8; 32]);

impl Key {
    /// Parses an encoded key, ignoring case.
    fn parse(text: &str) -> Result<Key, &'static str> {
        let text = text.to_ascii_lowercase();
        let digits = text.strip_prefix(PREFIX).ok_or(
            "it does not begin with `devtskey1_`. A password cannot be used as a key: generate one with `devts keygen`",
        )?;
        if digits.len() != DIGITS + CHECKSUM_DIGITS || !digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        {
            return Err(
                "the key is incomplete or damaged: 72 hex digits must follow `devtskey1_`. Copy it again",
            );
        }
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("these are hex digits");
        let key = Key(std::array::from_fn(|index| byte(2 * index)));
        match digits[DIGITS..] == key.checksum() {
            true => Ok(key),
            false => Err("the key is damaged: its checksum does not match. Copy it again"),
        }
    }

    /// Detects text, also padded or cut to size, and placeholders such as `[7; 32]`. Fewer than one in a
    /// billion random keys look like that.
    fn is_guessable(&self) -> bool {
        let is_printable = |letter: char| !letter.is_control() || letter.is_ascii_whitespace();
        let text = String::from_utf8_lossy(&self.0);
        let text = text.strip_suffix(char::REPLACEMENT_CHARACTER).unwrap_or(&text).trim_matches('\0');
        let is_text =
            text.chars().all(|letter| is_printable(letter) && letter != char::REPLACEMENT_CHARACTER);
        is_text || (0..=u8::MAX).filter(|byte| self.0.contains(byte)).count() < MIN_DISTINCT_BYTES
    }

    fn checksum(&self) -> String {
        format!("{:08x}", crc32c::crc32c(&self.0))
    }
}

/// Formats the key as [`Key::parse`] expects it. The output contains the secret.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(&self.checksum())
    }
}

/// The shared secret keys of a cluster.
///
/// A keyring encrypts all links, and admits only nodes that have one of the keys.
/// [`Process::from_env`](crate::Process::from_env) reads it from `DEVTS_KEY_FILE` or `DEVTS_KEYS`. For keys
/// from another source, pass it to [`Builder::security`](crate::Builder::security).
///
/// Generate a key with `devts keygen` or [`Keyring::generate`], or make one from your own random bytes with
/// [`Keyring::encode_key`]. In a key file, keys are separated by commas, spaces or line breaks, and `#`
/// starts a comment.
///
/// # Key rotation
///
/// A node authenticates with the first key, and accepts peers that use any of its keys. To rotate a key
/// without downtime, roll out `old,new` to all nodes, then `new,old`, and finally `new`. Running nodes reload
/// a key file every minute, and apply [`Keyring::replace`] within a second.
///
/// # Examples
///
/// ```
/// # use devts::{Node, Process, Result, security::Keyring};
/// # struct Quiet;
/// # #[devts::node("quiet")] impl Node for Quiet {}
/// # fn main() -> Result { devts::block_on(async {
/// let keys: Keyring = Keyring::generate()?.parse()?;
/// let first = Process::new(()).join(Quiet).security(keys.clone()).await?;
/// let second = Process::new(first.address()).join(Quiet).security(keys).must_join().await?;
///
/// let stranger: Keyring = Keyring::generate()?.parse()?;
/// let refused = Process::new(first.address()).join(Quiet).security(stranger).await.unwrap_err();
/// assert!(refused.to_string().contains("another cluster key"), "{refused}");
/// # second.stop().await?;
/// # Ok(first.stop().await?) }) }
/// ```
#[derive(Clone)]
pub struct Keyring(Arc<Inner>);

struct Inner {
    file: Option<PathBuf>,
    live: Mutex<Live>,
}

struct Live {
    /// Incremented whenever the keys change.
    generation: u64,
    /// The current keys. Never empty.
    keys: Vec<Key>,
    /// The keys in the file when it was last read, so that an unchanged file does not undo
    /// [`Keyring::replace`].
    read: Vec<Key>,
}

/// Omits the keys.
impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring {{ keys: {}, file: {:?} }}", lock(&self.0.live).keys.len(), self.0.file)
    }
}

impl Keyring {
    /// Loads the keys from a file. Running nodes reload the file every minute.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, contains no key, or contains a malformed key.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Keyring, KeyError> {
        let path = path.as_ref();
        Ok(Keyring::new(read(path)?, Some(path.into())))
    }

    /// Loads the keys from an environment variable, such as `DEVTS_KEYS`.
    ///
    /// # Errors
    ///
    /// Fails if the variable is not set, contains no key, or contains a malformed key.
    pub fn from_env(variable: &str) -> Result<Keyring, KeyError> {
        let name = if looks_secret(variable) { HIDDEN } else { variable };
        let from = || format!("the environment variable {name}");
        let value = std::env::var_os(variable).ok_or_else(|| KeyError::new(from(), "it is not set"))?;
        let value = value.to_str().ok_or_else(|| KeyError::new(from(), "it is not UTF-8"))?;
        Ok(Keyring::new(parse(value, from)?, None))
    }

    fn new(keys: Vec<Key>, file: Option<PathBuf>) -> Keyring {
        Keyring(Arc::new(Inner { file, live: Mutex::new(Live { generation: 0, read: keys.clone(), keys }) }))
    }

    /// Generates a random key, and returns it in text form.
    ///
    /// # Errors
    ///
    /// Fails if the system's random number generator is unavailable.
    pub fn generate() -> io::Result<String> {
        let mut key = Key([0; 32]);
        fill_random(&mut key.0)?;
        Ok(key.to_string())
    }

    /// Makes a key from 32 random bytes that your program already manages, and returns it in text form.
    ///
    /// Parse the text into a keyring, pass it to [`Keyring::replace`], or save it for the `devts` command.
    /// The same bytes give the same key in every release.
    ///
    /// **Never pass a password, or the hash of one.** A single recorded handshake would allow an offline
    /// dictionary attack. If the bytes also serve another purpose, derive separate ones with HKDF.
    ///
    /// ```
    /// use devts::security::{KeyError, Keyring};
    ///
    /// fn keyring(secret: [u8; 32]) -> Result<Keyring, KeyError> {
    ///     Keyring::encode_key(secret)?.parse()
    /// }
    /// assert!(keyring(*b"correct horse battery staple 123").is_err());
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the bytes are text, or repeat a few values. The hash of a password cannot be detected.
    pub fn encode_key(bytes: [u8; 32]) -> Result<String, KeyError> {
        let key = Key(bytes);
        if key.is_guessable() {
            let why = "they are text or a pattern, and a key must be random. Decode hex or base64 first, and \
                       never use a password";
            return Err(KeyError::new("these bytes".into(), why));
        }
        Ok(key.to_string())
    }

    /// Replaces all keys with those in `keys`.
    ///
    /// Nodes that joined with this keyring, or a clone of it, switch within a second. Links that were
    /// authenticated with a removed key are reconnected, without losing events.
    ///
    /// # Errors
    ///
    /// Fails if `keys` contains no key or a malformed key. The old keys then stay in use.
    pub fn replace(&self, keys: &str) -> Result<(), KeyError> {
        self.set(parse(keys, || "the new keys".into())?);
        Ok(())
    }

    /// Reloads the key file, if there is one. On error, the current keys stay in use.
    pub(crate) fn reload(&self) -> Result<(), KeyError> {
        let Some(path) = &self.0.file else { return Ok(()) };
        let keys = read(path)?;
        if std::mem::replace(&mut lock(&self.0.live).read, keys.clone()) != keys {
            self.set(keys);
        }
        Ok(())
    }

    /// Returns the file that the keys came from, which needs to be reloaded periodically.
    pub(crate) fn file(&self) -> Option<&Path> {
        self.0.file.as_deref()
    }

    fn set(&self, keys: Vec<Key>) {
        let mut live = lock(&self.0.live);
        if live.keys != keys {
            (live.keys, live.generation) = (keys, live.generation + 1);
        }
    }

    /// Returns the generation and the keys. This node authenticates with the first key.
    pub(super) fn keys(&self) -> (u64, Vec<Key>) {
        let live = lock(&self.0.live);
        (live.generation, live.keys.clone())
    }

    pub(super) fn generation(&self) -> u64 {
        lock(&self.0.live).generation
    }
}

/// Parses keys in the format that `devts keygen` prints, separated by commas, spaces or line breaks.
impl FromStr for Keyring {
    type Err = KeyError;

    fn from_str(keys: &str) -> Result<Keyring, KeyError> {
        Ok(Keyring::new(parse(keys, || "the text".into())?, None))
    }
}

fn read(path: &Path) -> Result<Vec<Key>, KeyError> {
    let from = || format!("the key file {}", path.display());
    let bytes = std::fs::read(path).map_err(|source| {
        if looks_secret(&path.to_string_lossy()) {
            let why = "the path looks like a key: save the key in a file, and give the path of that file";
            return KeyError::new(format!("the key file {HIDDEN}"), why);
        }
        KeyError { source: Some(source), ..KeyError::new(from(), "it cannot be read") }
    })?;
    let text = text::file::decode(&bytes).ok_or_else(|| KeyError::new(from(), "save it as UTF-8"))?;
    parse(&text, from)
}

/// Parses a list of keys and removes duplicates. `from` describes the source for error messages.
fn parse(text: &str, from: impl Fn() -> String) -> Result<Vec<Key>, KeyError> {
    let mut keys = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split_once('#').map_or(line, |(before, _)| before);
        for word in address::split(line) {
            let fault = |why| KeyError { line: Some(index + 1), ..KeyError::new(from(), why) };
            let key = Key::parse(word).map_err(fault)?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    match keys.len() {
        0 => Err(KeyError::new(from(), "there is no key in it: generate one with `devts keygen`")),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(KeyError::new(from(), "it has more than 16 keys: delete those that no node uses any more")),
    }
}

/// An error from loading a [`Keyring`]. The message never contains a key.
#[derive(Debug)]
#[non_exhaustive]
pub struct KeyError {
    /// The source of the keys: a file, an environment variable or a string.
    pub from: String,
    /// The 1-based number of the offending line.
    pub line: Option<usize>,
    /// A description of the problem, and how to fix it.
    pub why: &'static str,
    source: Option<io::Error>,
}

impl KeyError {
    fn new(from: String, why: &'static str) -> KeyError {
        KeyError { from, line: None, why, source: None }
    }
}

impl fmt::Display for KeyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no cluster key from {}", self.from)?;
        if let Some(line) = self.line {
            write!(f, ", line {line}")?;
        }
        write!(f, ": {}", self.why)
    }
}

impl std::error::Error for KeyError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| source as _)
    }
}

/// Fills `bytes` from the cryptographically secure random number generator.
fn fill_random(bytes: &mut [u8]) -> io::Result<()> {
    let filled = default_provider().secure_random.fill(bytes);
    filled.map_err(|_| io::Error::other("the system's random number generator failed"))
}

#[cfg(test)]
mod tests {
    use super::{Key, Keyring, PREFIX, parse, read};

    fn key(number: u8) -> Key {
        Key([number; 32])
    }

    #[test]
    fn key_file_parses_in_all_supported_encodings_and_layouts() {
        let first = key(0xAB).to_string();
        let second = key(2).to_string();
        let texts = [
            format!("{first}\n{second}\n"),
            format!("{first},{second}"),
            format!("# cluster \"orders\"\r\n\r\n  {first}  # since May\r\n{second}\r\n\r\n"),
            format!("\"{}\" {second} {first}", first.to_uppercase()),
        ];
        let path = std::env::temp_dir().join(format!("devts-keys-{}", std::process::id()));
        for text in texts {
            let marked = format!("\u{feff}{text}");
            let utf16 = |to: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(to).collect::<Vec<u8>>();
            let saved = [
                text.clone().into_bytes(),
                marked.clone().into_bytes(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ];
            for bytes in saved {
                std::fs::write(&path, bytes).unwrap();
                assert!(read(&path).unwrap() == [key(0xAB), key(2)], "{text:?}");
            }
        }
        std::fs::remove_file(&path).unwrap();
        let error = read(&path).err().expect("the file is gone").to_string();
        assert!(error.contains("devts-keys") && error.contains("cannot be read"), "{error}");
    }

    #[test]
    fn reloading_unchanged_file_keeps_replaced_keys() {
        let path = std::env::temp_dir().join(format!("devts-replaced-keys-{}", std::process::id()));
        std::fs::write(&path, key(1).to_string()).unwrap();
        let keys = Keyring::from_file(&path).unwrap();
        keys.replace(&key(2).to_string()).unwrap();
        keys.reload().unwrap();
        assert!(keys.keys().1 == [key(2)]);
        std::fs::write(&path, key(3).to_string()).unwrap();
        keys.reload().unwrap();
        assert!(keys.keys().1 == [key(3)], "a changed file replaces the keys");
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn malformed_key_is_rejected_with_line_number() {
        let good = key(7).to_string();
        let flipped = good.replacen('7', "8", 1);
        let cases = [
            (format!("{good}\n\n{flipped}"), "line 3: the key is damaged"),
            (good[..good.len() - 1].to_string(), "line 1: the key is incomplete"),
            (good.replacen("07", "é", 1), "line 1: the key is incomplete"),
            (format!("# a comment\n{}", &good[PREFIX.len()..]), "line 2: it does not begin with"),
            ("correct-horse-battery-staple".into(), "devts keygen"),
            ("\n# nothing\n".into(), "there is no key in it"),
            ((0..17).map(|number| format!("{}\n", key(number))).collect(), "more than 16"),
        ];
        for (text, expected) in cases {
            let error = parse(&text, || "keys".into()).err().expect(expected).to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains(&good[PREFIX.len()..][..8]), "the error leaks the key: {error}");
        }
    }

    #[test]
    fn random_bytes_become_the_key_unchanged() {
        let mut state = 1_u64;
        for _ in 0..1000 {
            let bytes = std::array::from_fn(|_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                state.to_be_bytes()[0]
            });
            let keys: Keyring = Keyring::encode_key(bytes).unwrap().parse().unwrap();
            assert!(keys.keys().1 == [Key(bytes)]);
        }
    }

    #[test]
    fn passwords_and_placeholders_do_not_become_keys() {
        let fitted = |text: &str| std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0));
        let texts = [
            "",
            "The quick brown fox jumps!\r\n",
            "0123456789abcdef0123456789ABCDEF",
            "xсъешьжеещёэтихмягких",
        ];
        for bytes in texts.map(fitted).into_iter().chain([[0xAB; 32]]) {
            let error = Keyring::encode_key(bytes).unwrap_err().to_string();
            assert!(error.contains("must be random"), "{error}");
        }
    }

    #[test]
    fn generated_keys_are_unique_and_hidden_from_debug_output() {
        let first = Keyring::generate().unwrap();
        let second = Keyring::generate().unwrap();
        assert_ne!(first, second);
        let keys: Keyring = first.parse().unwrap();
        assert!(!format!("{keys:?}").contains(&first[PREFIX.len()..][..8]));
        keys.replace(&format!("{second},{first}")).unwrap();
        keys.replace("devtskey1_").unwrap_err();
        assert_eq!(
            (keys.generation(), keys.keys().1.len()),
            (1, 2),
            "an invalid key leaves the keyring unchanged"
        );
    }
}
