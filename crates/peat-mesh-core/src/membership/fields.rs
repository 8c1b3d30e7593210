//! The fields of records, invitations and greetings: arrays, and bytes after a length of 2 bytes.

use crate::id::NodeName;
use crate::scope::Collections;

/// The bytes that are not read yet. Each method returns `None` if too few are left.
pub(super) struct UnreadFields<'a>(pub(super) &'a [u8]);

impl<'a> UnreadFields<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(super) fn sized(&mut self) -> Option<&'a [u8]> {
        let bytes = usize::from(u16::from_be_bytes(self.array()?));
        self.0.split_off(..bytes)
    }

    pub(super) fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.sized()?).ok()
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(super) fn name(&mut self) -> Option<NodeName> {
        NodeName::new(self.text()?).ok()
    }

    pub(super) fn collections(&mut self) -> Option<Collections> {
        super::rights::parse(self.text()?).ok()
    }

    /// Reads a last field that can be missing.
    pub(super) fn rest<T>(&mut self, read: impl Fn(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.0.is_empty() { Some(None) } else { read(self).map(Some) }
    }

    /// Reads a count of 1 byte, and that many items.
    pub(super) fn list<T>(
        &mut self,
        count_max: usize,
        read: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let [count] = self.array().filter(|[count]| usize::from(*count) <= count_max)?;
        (0..count).map(|_| read(self)).collect()
    }
}

/// Appends bytes after their length. The caller limits the size of the result to less than 64 KiB.
pub(super) fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u16).to_be_bytes());
    out.extend(bytes);
}

/// Appends 4 bytes of the hash of all before them.
pub(super) fn put_checksum(out: &mut Vec<u8>) {
    let hash = blake3::hash(out);
    out.extend(&hash.as_bytes()[..4]);
}

/// Returns the bytes before their checksum; `None` if it is wrong.
pub(super) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (content, hash) = bytes.split_last_chunk::<4>()?;
    blake3::hash(content).as_bytes().starts_with(hash).then_some(content)
}
