//! The phrases in the text of a `Refuse` frame that peers recognize.
//!
//! A secured node refuses a plaintext connection with the same reason code as a node of another cluster, so
//! only these phrases say what is missing. They are part of the wire format and never change. The rest of the
//! text may be reworded.

/// The credential that a secured node requires. Not part of the public API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum RequiredCredential {
    Key,
    Certificates,
}

impl RequiredCredential {
    /// Returns the phrase with which the text of the refusal must start.
    pub fn phrase(self) -> &'static str {
        match self {
            RequiredCredential::Key => "a cluster that needs a key",
            RequiredCredential::Certificates => "a cluster that needs certificates",
        }
    }

    /// Returns the credential that the text of a refusal asks for. `text` may also be a message that quotes
    /// that text.
    pub fn named_in(text: &str) -> Option<RequiredCredential> {
        let all = [RequiredCredential::Key, RequiredCredential::Certificates];
        all.into_iter().find(|credential| text.contains(credential.phrase()))
    }
}
