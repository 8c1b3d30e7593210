//! Two networks with a slow link between them. Every node knows all others.

use std::net::SocketAddr;
use std::sync::Arc;

use peat_mesh_testing::Setup;

use super::Lab;
use crate::agreement::until_all_connected;
use crate::net::{Manners, Space, Wire};
use crate::node::{LabNode, Machine, QUIC_PORT};

const NAMES: [[&str; 3]; 2] = [["a0", "a1", "a2"], ["b0", "b1", "b2"]];

/// Returns the address of a machine in its own network.
fn own(side: usize, index: usize) -> SocketAddr {
    SocketAddr::from(([10, 3, side as u8, 1 + index as u8], QUIC_PORT))
}

/// Returns the address under which the other side sees a machine.
fn alias(side: usize, index: usize) -> SocketAddr {
    SocketAddr::from(([10, 4, side as u8, 1 + index as u8], QUIC_PORT))
}

pub struct TwoSites {
    pub wire: Wire,
    /// The machines of the first side, and then those of the second.
    machines: Vec<(Machine, Setup)>,
    _router: Arc<Space>,
}

impl TwoSites {
    /// Creates `each` machines on each side.
    pub fn new(lab: &Lab, each: usize, manners: Manners) -> Self {
        let (router, mut machines) = (Arc::new(Space::new("wire")), Vec::new());
        for side in [0, 1] {
            let lan = lab.lan();
            lan.plug(&router, &[&format!("10.3.{side}.254/24")]);
            let near = (0..each).map(|index| format!("{}@{}", NAMES[side][index], own(side, index)));
            let far = (0..each).map(|index| format!("{}@{}", NAMES[1 - side][index], alias(1 - side, index)));
            let peers: Vec<String> = near.chain(far).collect();
            for (index, name) in NAMES[side].into_iter().enumerate().take(each) {
                let machine = Machine::new(name);
                machine.plug(&lan, &[&format!("{}/24", own(side, index).ip())]);
                machine.space.ip(&format!("route add 10.4.0.0/16 via 10.3.{side}.254"));
                router.ip(&format!("address add {}/32 dev lo", alias(side, index).ip()));
                let setup = machine.knowing(&peers);
                machines.push((machine, setup));
            }
        }
        let sides =
            [0, 1].map(|side| (0..each).map(|index| (alias(side, index), own(side, index))).collect());
        Self { wire: Wire::lay(&router, sides, manners), machines, _router: router }
    }

    /// Changes the setup of one node.
    pub fn change(&mut self, index: usize, change: impl FnOnce(Setup) -> Setup) {
        self.machines[index].1 = change(self.machines[index].1.clone());
    }

    /// Returns a node as a static peer of the other side.
    pub fn entry(side: usize, index: usize) -> String {
        format!("{}@{}", NAMES[side][index], alias(side, index))
    }

    pub fn serve(&self, index: usize) -> LabNode {
        let (machine, setup) = &self.machines[index];
        machine.serve(setup)
    }

    /// Starts all nodes, and waits until they are connected.
    pub fn serve_all<const COUNT: usize>(&self) -> [LabNode; COUNT] {
        let nodes: [LabNode; COUNT] = std::array::from_fn(|index| self.serve(index));
        until_all_connected(&nodes.each_ref());
        nodes
    }
}
