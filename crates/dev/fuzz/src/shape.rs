//! Fuzzes the event schemas that peers send as text. The modules are private in `devts-codec`, so they are
//! included by path.

#[allow(dead_code, reason = "devts-codec uses the rest")]
#[path = "../../../devts-codec/src/schema/layout.rs"]
mod layout;
#[allow(dead_code, reason = "devts-codec uses the rest")]
#[path = "../../../devts-codec/src/schema/misread.rs"]
mod misread;

use layout::Layout;

/// Parses the first line and the rest of the input as two schemas, and compares them.
pub fn play(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (written, expected) = text.split_once('\n').unwrap_or((&text, "{a:u8,b:(str,?i64),c:[<A|B:u8>]}"));
    let written = Layout::parse(written);
    assert_eq!(written.misread_as(&written), None, "{text}");
    _ = written.misread_as(&Layout::parse(expected));
}
