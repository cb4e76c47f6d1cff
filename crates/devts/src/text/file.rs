//! Decodes text files in the encodings that editors and shells write by default.

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Returns `None` for other encodings.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    match bytes {
        [0xFF, 0xFE, rest @ ..] => String::from_utf16le(rest).ok(),
        [0xFE, 0xFF, rest @ ..] => String::from_utf16be(rest).ok(),
        [0xEF, 0xBB, 0xBF, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    }
}
