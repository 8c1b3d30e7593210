//! Counts the ICMP messages that a host or a router sends back for datagrams that it cannot deliver.
//!
//! While a hub is down, they can be half of a leaf's traffic. The sockets never see them, so this reads the counters that Linux
//! keeps for the whole network namespace, and takes at most one message for each datagram of this node that got no answer.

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

#[derive(Debug)]
pub(super) struct Bounces {
    recent: Recent,
    /// The datagrams of the period before, whose messages can still be on their way.
    earlier: Recent,
    /// The counter of the system at the last reading.
    system_count: Option<u64>,
}

impl Default for Bounces {
    fn default() -> Self {
        Self { recent: Recent::default(), earlier: Recent::default(), system_count: system_count() }
    }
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

    /// Returns the bytes of the messages since the last call.
    pub(super) fn take_new(&mut self) -> u64 {
        let now = system_count();
        let before = std::mem::replace(&mut self.system_count, now);
        self.attribute(now.zip(before).map_or(0, |(now, before)| now.saturating_sub(before)))
    }

    /// Returns the bytes of those among `messages_count` new messages that this node can have caused.
    fn attribute(&mut self, mut messages_count: u64) -> u64 {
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

/// Returns how many "destination unreachable" messages the system has received; `None` if it doesn't tell.
fn system_count() -> Option<u64> {
    let v4 = std::fs::read_to_string("/proc/self/net/snmp").ok()?;
    let mut rows = v4.lines().filter(|line| line.starts_with("Icmp:")).map(str::split_whitespace);
    let (_, v4) = rows.next()?.zip(rows.next()?).find(|(name, _)| *name == "InDestUnreachs")?;
    let v6 = std::fs::read_to_string("/proc/self/net/snmp6").unwrap_or_default();
    let v6 = v6.lines().find_map(|line| line.strip_prefix("Icmp6InDestUnreachs")?.trim().parse().ok());
    Some(v4.parse::<u64>().ok()? + v6.unwrap_or(0))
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
