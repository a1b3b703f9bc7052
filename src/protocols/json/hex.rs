//! Bytes as hexadecimal digits.

pub fn encode(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from_digit(u32::from(half), 16).expect("half a byte is below 16");
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// `None`: a character is no digit, or half a byte is left.
pub fn decode(digits: &[u8]) -> Option<Vec<u8>> {
    let value = |digit: &u8| char::from(*digit).to_digit(16).map(|half| half as u8);
    let (pairs, rest) = digits.as_chunks::<2>();
    let bytes = pairs.iter().map(|[high, low]| Some(value(high)? << 4 | value(low)?)).collect();
    if rest.is_empty() { bytes } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_come_back_and_other_text_is_refused() {
        let all: Vec<u8> = (0..=u8::MAX).collect();
        assert_eq!(encode(&[0, 0x7f, 0xff]), "007fff");
        assert_eq!(decode(encode(&all).as_bytes()), Some(all));
        assert_eq!(decode(b"aF"), Some(vec![0xaf]));
        assert!([&b"0"[..], b"0g", b"+1", b" 1", b"\xff0"].iter().all(|text| decode(text).is_none()));
    }
}
