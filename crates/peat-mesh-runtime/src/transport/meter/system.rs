//! What Linux knows about datagrams that didn't arrive, and the sockets don't tell. It counts them for the whole network namespace.

/// On other systems, all counters stay 0.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SystemCounters {
    /// The ICMP messages "destination unreachable" that the machine has received.
    pub(super) bounced_count: u64,
    /// The IPv4 and IPv6 datagrams that have never left the machine, because it had no route for them.
    pub(super) unrouted_counts: [u64; 2],
}

impl SystemCounters {
    pub(super) fn read() -> Self {
        let [v4, v6] = ["snmp", "snmp6"]
            .map(|name| std::fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default());
        let of_v4 = |protocol: &str, counter: &str| {
            let mut rows = v4.lines().filter(|line| line.starts_with(protocol)).map(str::split_whitespace);
            rows.next()?.zip(rows.next()?).find(|(name, _)| *name == counter)?.1.parse::<u64>().ok()
        };
        let of_v6 = |counter: &str| {
            v6.lines().find_map(|line| line.strip_prefix(counter)?.trim().parse::<u64>().ok())
        };
        Self {
            bounced_count: of_v4("Icmp:", "InDestUnreachs").unwrap_or(0)
                + of_v6("Icmp6InDestUnreachs").unwrap_or(0),
            unrouted_counts: [of_v4("Ip:", "OutNoRoutes"), of_v6("Ip6OutNoRoutes")]
                .map(Option::unwrap_or_default),
        }
    }

    /// Reads the counters again, and returns how much they have grown.
    pub(super) fn take_new(&mut self) -> Self {
        let before = std::mem::replace(self, Self::read());
        Self {
            bounced_count: self.bounced_count.saturating_sub(before.bounced_count),
            unrouted_counts: [0, 1]
                .map(|family| self.unrouted_counts[family].saturating_sub(before.unrouted_counts[family])),
        }
    }
}
