//! Bytes in a command.

#[derive(serde::Serialize, serde::Deserialize)]
struct Upload {
    name: String,
    content: devts::Bytes, // or a `Vec<u8>` with `#[serde(with = "serde_bytes")]`
}

mod tests {
    use super::*;
    use devts::toolkit::to_cbor;

    #[test]
    fn bytes_take_half_the_space_of_a_vector() -> devts::Result {
        let content: Vec<u8> = (0..=255).cycle().take(10_000).collect();
        assert!(to_cbor(&content)?.len() > 19_000);
        assert!(to_cbor(&Upload { name: "logo".into(), content: content.into() })?.len() < 10_050);
        Ok(())
    }
}
