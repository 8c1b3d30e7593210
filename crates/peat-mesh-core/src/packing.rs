//! Writes and reads the large structures that a node saves when it stops. It does that in small pieces, so that no second copy is in
//! memory. Numbers are little endian.

/// Most bytes of one piece. No valid one comes near that.
const PIECE_BYTES_MAX: usize = 1024 * 1024;

pub(crate) struct PackSink<'a>(pub(crate) &'a mut dyn FnMut(&[u8]));

impl PackSink<'_> {
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.0(bytes);
    }

    pub(crate) fn number(&mut self, number: u32) {
        self.0(&number.to_le_bytes());
    }

    /// Writes a count, and the numbers.
    pub(crate) fn numbers(&mut self, numbers: &[u32]) {
        self.number(numbers.len() as u32);
        numbers.iter().for_each(|number| self.number(*number));
    }

    pub(crate) fn name(&mut self, name: &str) {
        self.0(&[u8::try_from(name.len()).expect("limits.rs keeps names and ids short")]);
        self.0(name.as_bytes());
    }
}

/// Each method returns `None` at the end of the bytes, or if they are invalid.
pub(crate) struct PackSource<'a>(pub(crate) &'a mut dyn FnMut(&mut [u8]) -> bool);

impl PackSource<'_> {
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0(&mut bytes).then_some(bytes)
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Option<Vec<u8>> {
        let mut bytes = (count <= PIECE_BYTES_MAX).then(|| vec![0; count])?;
        self.0(&mut bytes).then_some(bytes)
    }

    pub(crate) fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn numbers(&mut self, count: u32) -> Option<Vec<u32>> {
        let bytes = self.bytes((count as usize).checked_mul(size_of::<u32>())?)?;
        Some(bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect())
    }

    pub(crate) fn name(&mut self) -> Option<Box<str>> {
        let [len] = self.array()?;
        self.text(len)
    }

    pub(crate) fn text(&mut self, len: u8) -> Option<Box<str>> {
        Some(String::from_utf8(self.bytes(len.into())?).ok()?.into())
    }
}
