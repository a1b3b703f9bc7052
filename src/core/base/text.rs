//! Decodes the files that people save. Pure.
//!
//! Windows editors and PowerShell save text as UTF-16, with a byte-order mark in the first bytes. All other text must be UTF-8.

/// Why a file is no text. The sentences quote nothing, because the file may hold a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    #[error("its encoding is unknown; save it as UTF-8")]
    Unknown,
    /// UTF-32 has such bytes, and so has UTF-16 without a mark. Both would often pass as other characters.
    #[error("it has zero bytes; save it as UTF-8")]
    ZeroBytes,
}

/// Turns UTF-16 with a byte-order mark into UTF-8 without the mark. All other bytes pass unchanged.
pub fn transcode_utf16(content: &[u8]) -> Result<Vec<u8>, EncodingError> {
    let text = match content {
        [0xff, 0xfe, units @ ..] => String::from_utf16le(units),
        [0xfe, 0xff, units @ ..] => String::from_utf16be(units),
        _ => return Ok(content.to_vec()),
    };
    text.map(String::into_bytes).map_err(|_| EncodingError::Unknown)
}

/// The text of a file, without byte-order marks at the start of its lines, and with LF at their ends.
pub fn decode_file(content: &[u8]) -> Result<String, EncodingError> {
    let bytes = transcode_utf16(content)?;
    if bytes.contains(&0) {
        return Err(EncodingError::ZeroBytes);
    }
    let text = str::from_utf8(&bytes).map_err(|_| EncodingError::Unknown)?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_the_same_text_in_every_form() {
        for content in [
            "a\n\u{e9}\n".as_bytes(),
            "a\r\u{e9}\r".as_bytes(),
            "\u{feff}a\n\u{feff}\u{e9}\n".as_bytes(),
            b"\xff\xfea\0\r\0\n\0\xe9\0\r\0\n\0",
            b"\xfe\xff\0a\0\n\0\xe9\0\n",
        ] {
            assert_eq!(decode_file(content).as_deref(), Ok("a\n\u{e9}\n"), "{content:?}");
        }
    }

    #[test]
    fn another_encoding_is_refused_with_its_cause() {
        for content in [&b"a\n\xe9\n"[..], b"\xff\xfea\0b", b"\xff\xfe\0\xd8b\0"] {
            assert_eq!(decode_file(content), Err(EncodingError::Unknown), "{content:?}");
        }
        for content in [&b"a\0\xe9\0"[..], b"\xff\xfe\0\0a\0\0\0", b"\0\0\xfe\xff\0\0\0a"] {
            assert_eq!(decode_file(content), Err(EncodingError::ZeroBytes), "{content:?}");
        }
    }
}
