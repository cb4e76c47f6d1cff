//! Splits well-formed CBOR that this node has encoded into tokens, without knowing its type.

/// The CBOR major types that have a payload (RFC 8949, section 3.1), and the stop code of indefinite-length
/// items.
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
pub(super) const MAP: u8 = 5;
const TAG: u8 = 6;
const END: u8 = 0xff;

#[derive(Clone, Copy)]
pub(super) enum Token {
    /// A number, a string of definite length or a simple value. It is hashed as it is encoded, together with
    /// any tag before it. The encoder writes tags only for 128-bit integers, so no container has one.
    Leaf,
    /// The header of an array, of a map, or of a string in chunks.
    Start { major: u8, len: Option<u64> },
    /// The stop code of a container that has no length.
    End,
}

impl Token {
    /// Returns the first token and its length, if `bytes` has its header. The payload of a string may be
    /// missing.
    pub(super) fn parse(bytes: &[u8]) -> Option<(Token, usize)> {
        let mut len = 0;
        loop {
            let first = *bytes.get(len)?;
            len += 1;
            let number = match first & 31 {
                short @ 0..24 => Some(u64::from(short)),
                long @ 24..28 => {
                    let number = bytes.get(len..len + (1 << (long - 24)))?;
                    len += number.len();
                    Some(number.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
                }
                _ => None,
            };
            let token = match (first >> 5, number) {
                (TAG, _) => continue,
                (BYTES | TEXT, Some(payload)) => {
                    len += payload as usize;
                    Token::Leaf
                }
                (major @ (BYTES | TEXT | LIST | MAP), len) => Token::Start { major, len },
                _ if first == END => Token::End,
                _ => Token::Leaf,
            };
            return Some((token, len));
        }
    }
}

/// Splits an encoding that arrives in pieces.
#[derive(Default)]
pub(super) struct Tokenizer {
    /// The start of a token that continues in the next piece.
    incomplete: Vec<u8>,
}

impl Tokenizer {
    /// Passes each token that this piece completes to `add`, together with its bytes.
    pub(super) fn push(&mut self, piece: &[u8], mut add: impl FnMut(Token, &[u8])) {
        self.incomplete.extend_from_slice(piece);
        let mut rest = &self.incomplete[..];
        while let Some((token, len)) = Token::parse(rest)
            && let Some(bytes) = rest.split_off(..len)
        {
            add(token, bytes);
        }
        self.incomplete.drain(..self.incomplete.len() - rest.len());
    }

    pub(super) fn is_between_tokens(&self) -> bool {
        self.incomplete.is_empty()
    }
}
