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
    /// Both networks come with the address of the router there, and its prefix length.
    pub fn new(home: (&Lan, &str), world: (&Lan, &str), ports: Ports) -> Self {
        let router = Arc::new(Space::new("router"));
        let inside = home.0.plug(&router, &[home.1]).interface;
        let outside = world.0.plug(&router, &[world.1]).interface;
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

    /// Forwards a UDP port of the router to an address in the home network, like a NodePort.
    pub fn forward(&self, port: u16, to: &str) {
        self.router
            .exec(&format!("iptables -w -t nat -A PREROUTING -p udp --dport {port} -j DNAT --to {to}"));
        self.router.exec("iptables -w -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT");
    }
}
