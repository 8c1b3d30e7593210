//! The id of a document in a tree. Ids are ASCII, so a byte with its highest bit can stand for two digits. That shortens an id with a
//! time by a third.

const PAIR: u8 = 0x80;

/// An id in which any pairs of digits are packed, or none.
#[derive(Debug, Clone, Copy, Eq)]
pub(super) struct TreeKey<'a>(pub(super) &'a [u8]);

/// Has room for any id, because one byte has its length.
pub(super) type KeyBuffer = [u8; u8::MAX as usize];
pub(super) const EMPTY_BUFFER: KeyBuffer = [0; _];

impl TreeKey<'_> {
    /// Writes the characters to the start of a buffer, and returns them.
    pub(super) fn unpack(self, buffer: &mut [u8]) -> &[u8] {
        let mut len = 0;
        for &byte in self.0 {
            if let Some(number) = byte.checked_sub(PAIR) {
                (buffer[len], buffer[len + 1]) = (b'0' + number / 10, b'0' + number % 10);
                len += 2;
            } else {
                buffer[len] = byte;
                len += 1;
            }
        }
        &buffer[..len]
    }

    /// Returns the same id with all pairs packed.
    pub(super) fn pack(self, buffer: &mut KeyBuffer) -> &[u8] {
        let (mut rest, mut len) = (self.0, 0);
        loop {
            (buffer[len], rest) = match rest {
                [tens @ b'0'..=b'9', ones @ b'0'..=b'9', rest @ ..] => {
                    (PAIR + (tens - b'0') * 10 + (ones - b'0'), rest)
                }
                [byte, rest @ ..] => (*byte, rest),
                [] => return &buffer[..len],
            };
            len += 1;
        }
    }

    pub(super) fn with_text<T>(self, read: impl FnOnce(&str) -> T) -> T {
        let mut buffer = EMPTY_BUFFER;
        read(str::from_utf8(self.unpack(&mut buffer)).expect("ids are ASCII"))
    }

    pub(super) fn has_prefix(self, prefix: &str) -> bool {
        let mut buffer = EMPTY_BUFFER;
        Self(prefix_in(self.0)).unpack(&mut buffer) == prefix.as_bytes()
    }
}

impl PartialEq for TreeKey<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.with_text(|own| other.with_text(|other| own == other))
    }
}

/// Returns the [prefix](crate::id::DocId::prefix) of an id.
pub(super) fn prefix_in(key: &[u8]) -> &[u8] {
    key.split(|byte| *byte == b':').next().unwrap_or(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn packed_id_is_the_same_id(id in "[0-9a:~]{1,255}") {
            let mut buffer = EMPTY_BUFFER;
            let packed = TreeKey(TreeKey(id.as_bytes()).pack(&mut buffer));
            assert_eq!((packed.with_text(str::to_owned), packed), (id.clone(), TreeKey(id.as_bytes())));
            assert!(packed.has_prefix(id.split(':').next().unwrap()) && !packed.has_prefix("b"));
        }
    }
}
