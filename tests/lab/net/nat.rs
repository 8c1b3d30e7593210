//! A NAT router, as in a home network: outgoing packets get its address, and only answers can come in.

use std::sync::Arc;

use super::lan::Lan;
use super::space::Space;

/// How the router chooses the external port of a machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// The machine's own port for every destination, so that a direct path is possible.
    Kept,
    /// A random port for each destination ("symmetric NAT"), so that no peer can know it in advance.
    Random,
}

/// A router between a home network and the outer network.
pub struct Nat {
    router: Arc<Space>,
}

impl Nat {
    /// Both networks come with the address of the router there, and its prefix length. In the outer network, the router can have
    /// several addresses, separated by spaces.
    pub fn new(home: (&Lan, &str), world: (&Lan, &str), ports: Ports) -> Self {
        let router = Arc::new(Space::new("router"));
        let inside = home.0.plug(&router, &[home.1]).interface;
        let outside = world.0.plug(&router, &Vec::from_iter(world.1.split(' '))).interface;
        router.set("ipv4/ip_forward", "1");
        let random = if ports == Ports::Random { " --random-fully" } else { "" };
        for rule in [
            format!("-t nat -A POSTROUTING -o {outside} -j MASQUERADE{random}"),
            // A dropped packet gets no connection entry, which would occupy a port.
            format!("-A INPUT -i {outside} -j DROP"),
            "-P FORWARD DROP".to_owned(),
            format!("-A FORWARD -i {inside} -o {outside} -j ACCEPT"),
            format!("-A FORWARD -i {outside} -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT"),
        ] {
            router.exec(&format!("iptables -w {rule}"));
        }
        Self { router }
    }

    /// Switches to another internet line, whose address the router must have already. The router keeps translating existing UDP flows
    /// to the address of the `dead` line until they have been silent for five minutes.
    pub fn switch_line(&self, dead: &str, address: &str) {
        self.router.set("netfilter/nf_conntrack_udp_timeout", "300");
        self.router.set("netfilter/nf_conntrack_udp_timeout_stream", "300");
        for rule in [
            format!("-t nat -I POSTROUTING -p udp -j SNAT --to-source {address}"),
            format!("-I FORWARD -m conntrack --ctrepldst {dead} -j DROP"),
        ] {
            self.router.exec(&format!("iptables -w {rule}"));
        }
    }

    /// Forwards a UDP port of the router to an address in the home network, like a NodePort.
    pub fn forward(&self, port: u16, to: &str) {
        self.router
            .exec(&format!("iptables -w -t nat -A PREROUTING -p udp --dport {port} -j DNAT --to {to}"));
        self.router.exec("iptables -w -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT");
    }
}
