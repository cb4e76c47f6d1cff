//! Recognizes a key that was given in place of a path or another setting, so that no error prints it.

/// What an error shows in place of a secret.
pub(crate) const HIDDEN: &str = "<hidden>";

/// How a cluster key and a PEM file start, in lower case: as they are, and in the Base64 of a Kubernetes
/// secret.
const MARKERS: [&str; 4] = ["devtskey1_", "-----begin", "zgv2dhnrzxkx", "ls0tls1crudj"];

/// The length of 256 bits in Base64.
const SHORTEST_BARE_KEY: usize = 43;

/// Returns whether `text` contains a cluster key or PEM data, or is a bare key in hex or Base64.
pub(crate) fn looks_secret(text: &str) -> bool {
    let lowercase = text.to_ascii_lowercase();
    let is_base64 = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte));
    let is_bare_key = is_base64 && text.len() >= SHORTEST_BARE_KEY && !text.starts_with('/');
    is_bare_key || MARKERS.iter().any(|marker| lowercase.contains(marker))
}
