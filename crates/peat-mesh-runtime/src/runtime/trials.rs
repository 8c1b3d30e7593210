//! Tries the addresses of a leaf's group when the engine orders that.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use peat_mesh_core::membership::{FirstPeer, KeptMembership, TrialOrder};
use peat_mesh_core::sync::io::GroupInput;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use crate::discovery::static_list::{StaticAddress, StaticPeer};
use crate::transport::HubAsker;

/// Longest wait for the addresses of one host name.
const LOOKUP_MAX: Duration = Duration::from_secs(10);

pub(super) struct HubTrials {
    /// The membership with which the node has started. A trial stores no answer.
    pub(super) kept: KeptMembership,
    pub(super) asker: HubAsker,
}

impl HubTrials {
    /// Runs until the driver ends. A new order ends the trial before it.
    pub(super) async fn run(self, mut orders: watch::Receiver<Option<TrialOrder>>) {
        loop {
            let order = orders.borrow_and_update().clone();
            let work = async {
                if let Some(order) = order {
                    Box::pin(self.try_all(order)).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = work => {}
                changed = orders.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn try_all(&self, order: TrialOrder) {
        let mut result = order.known;
        let mut attempts = FuturesUnordered::new();
        for (position, hub) in order.open() {
            attempts.push(async move { (position, hub, self.try_address(hub).await) });
        }
        while let Some((position, hub, outcome)) = attempts.next().await {
            if let (Err(cause), false) = (outcome, result.has_failed(position)) {
                warn!(hub = %hub.name, address = hub.address, "An address of this device's group does not work: {cause}");
            }
            let had_way = result.has_way();
            result.note(position, outcome.is_ok());
            if result.has_way() && !had_way && !attempts.is_empty() {
                self.asker.report(GroupInput::Tried { result, is_last: false }).await;
            }
        }
        // iroh keeps a path over each relay that a dial has named, and that costs bytes.
        if !result.has_way() {
            result.is_relayed = self.try_relays(&order.hubs).await;
        }
        self.asker.report(GroupInput::Tried { result, is_last: true }).await;
    }

    async fn try_address(&self, hub: &FirstPeer) -> Result<(), &'static str> {
        let addresses = resolve(hub).await.ok_or("its host name has no address")?;
        let (key, answer) =
            self.asker.ask_at(addresses, &self.kept.question()).await.ok_or("no hub answers there")?;
        let is_welcome = self.kept.is_welcome((&hub.name, key), &answer);
        is_welcome.then_some(()).ok_or("the node there has another name, or does not accept this device")
    }

    async fn try_relays(&self, hubs: &[FirstPeer]) -> bool {
        let (question, mut attempts) = (&self.kept.question(), FuturesUnordered::new());
        for hub in hubs {
            for key in hub.keys.iter().copied() {
                attempts.push(async move {
                    let answer = self.asker.ask_over_relay(key, question).await;
                    answer.is_some_and(|answer| self.kept.is_welcome((&hub.name, key), &answer))
                });
            }
        }
        (&mut attempts).any(std::future::ready).await
    }
}

async fn resolve(hub: &FirstPeer) -> Option<Vec<SocketAddr>> {
    match StaticPeer::parse_list(&format!("{}@{}", hub.name, hub.address)).ok()?.pop()?.place {
        StaticAddress::Relay => None,
        StaticAddress::Address(address) => Some(vec![address]),
        StaticAddress::Host(host) => {
            Some(timeout(LOOKUP_MAX, lookup_host((host.host, host.port))).await.ok()?.ok()?.collect())
        }
    }
}
