//! Counts the ICMP messages that a host or a router sends back for datagrams that it cannot deliver.
//!
//! While a hub is down, they can be half of a leaf's traffic. The sockets never see them, so their number comes from the system.
//! Other programs cause them too, so at most one counts for each datagram of this node that got no answer.

use super::{UDP_V4_HEADER_BYTES, V6_EXTRA_BYTES};

/// A message quotes the datagram, and has at most this many bytes with IPv4 and with IPv6.
const MESSAGE_BYTES_MAX: [u64; 2] = [576, 1_280];

/// The datagrams since the last reading.
#[derive(Debug, Clone, Copy, Default)]
struct Recent {
    sent_count: u64,
    answered_count: u64,
    /// What would come back if all of them bounced.
    bounce_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Bounces {
    recent: Recent,
    /// The datagrams of the period before, whose messages can still be on their way.
    earlier: Recent,
}

impl Bounces {
    /// Records datagrams that have `bytes` in all, with their headers.
    pub(super) fn sent(&mut self, count: u64, bytes: u64, is_ipv6: bool) {
        // The header of ICMP is as large as that of UDP.
        let header_bytes = UDP_V4_HEADER_BYTES + if is_ipv6 { V6_EXTRA_BYTES } else { 0 };
        self.recent.sent_count += count;
        self.recent.bounce_bytes +=
            (bytes + count * header_bytes).min(count * MESSAGE_BYTES_MAX[usize::from(is_ipv6)]);
    }

    pub(super) fn answered(&mut self, count: u64) {
        self.recent.answered_count += count;
    }

    /// Returns the bytes of those among `messages_count` new messages that this node can have caused.
    pub(super) fn attribute(&mut self, mut messages_count: u64) -> u64 {
        let mut bytes = 0;
        for period in [&mut self.recent, &mut self.earlier] {
            let count = messages_count.min(period.sent_count.saturating_sub(period.answered_count));
            bytes += (period.bounce_bytes * count).checked_div(period.sent_count).unwrap_or(0);
            period.answered_count += count;
            messages_count -= count;
        }
        self.earlier = std::mem::take(&mut self.recent);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unanswered_datagrams_of_this_node_can_bounce() {
        let mut bounces = Bounces::default();
        bounces.sent(3, 3 * 1_228, false);
        bounces.answered(1);
        assert_eq!(bounces.attribute(1), 576);
        assert_eq!(bounces.attribute(100), 576, "the message for the last datagram is late");
        assert_eq!(bounces.attribute(100), 0);
    }
}
