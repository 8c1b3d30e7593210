//! The data usage of a leaf: how many bytes it has sent and received today and in this month.

use std::ops::AddAssign;

/// Bytes of IP packets, including their headers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByteCount {
    /// What the device has sent.
    pub sent: u64,
    /// What the device has received.
    pub received: u64,
}

impl AddAssign for ByteCount {
    fn add_assign(&mut self, other: Self) {
        self.sent = self.sent.saturating_add(other.sent);
        self.received = self.received.saturating_add(other.received);
    }
}
