//! Text as editors and shells save it: UTF-8 or UTF-16, with or without a byte order mark.

use std::borrow::Cow;

/// The error for bytes that are no Unicode text. It shows nothing of the content, which can be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid {encoding}; save the text with the encoding UTF-8")]
#[doc(hidden)]
pub struct TextError {
    line: usize,
    encoding: &'static str,
}

/// Returns the text of a file in UTF-8 or UTF-16, without its byte order mark.
///
/// UTF-16 without the mark must begin with an ASCII character. The result is allocated at most once, so no copy of a secret
/// stays in memory.
///
/// # Errors
/// When the bytes have another encoding.
#[doc(hidden)]
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    match bytes {
        [0xff, 0xfe, rest @ ..] | rest @ [1..0x80, 0, ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] | rest @ [0, 1..0x80, ..] => utf_16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            let text = std::str::from_utf8(rest).map(Cow::Borrowed);
            text.map_err(|error| invalid_after(&rest[..error.valid_up_to()], "UTF-8"))
        }
    }
}

/// Returns the text of a file that a node writes in UTF-8, and that an editor may have saved. Damaged bytes become U+FFFD.
pub(crate) fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len() * 3);
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match character {
            Ok('\0') | Err(_) => return Err(invalid_after(text.as_bytes(), "UTF-16")),
            Ok(character) => text.push(character),
        }
    }
    if rest.is_empty() { Ok(text.into()) } else { Err(invalid_after(text.as_bytes(), "UTF-16")) }
}

fn invalid_after(valid: &[u8], encoding: &'static str) -> TextError {
    TextError { line: valid.split(|byte| *byte == b'\n').count(), encoding }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_encodings_give_the_same_text() {
        for saved in ["a Łódź 🛫\r\n", "\u{feff}a Łódź 🛫\r\n"] {
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [saved.as_bytes(), &little[..], &big[..]] {
                assert_eq!(decode_text(bytes).unwrap(), "a Łódź 🛫\r\n");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        assert_eq!(decode_text(b"a\nK\xf6ln"), Err(TextError { line: 2, encoding: "UTF-8" }));
        assert_eq!(decode_text(b"\xff\xfea\0b"), Err(TextError { line: 1, encoding: "UTF-16" }));
    }
}
