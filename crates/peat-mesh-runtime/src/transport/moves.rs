//! Reports to the engine when this node loses or gains an IP address, and when its network is switched on. Tells
//! [`renewal`](super::renewal) when it has gained the last one.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use futures_util::StreamExt;
use iroh::{Endpoint, EndpointAddr, Watcher};
use peat_mesh_core::sync::io::Input;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::TransportEvent;

/// Runs until the endpoint closes or `cancel` is canceled.
pub(super) async fn watch(
    endpoint: &Endpoint,
    external: &watch::Receiver<BTreeSet<SocketAddr>>,
    is_offline: &mut watch::Receiver<bool>,
    events: &mpsc::Sender<TransportEvent>,
    gained_at: &watch::Sender<Option<Instant>>,
    cancel: &CancellationToken,
) {
    let mut changes = endpoint.watch_addr().stream();
    let mut addresses = OwnAddresses::default();
    loop {
        let inputs = tokio::select! {
            () = cancel.cancelled() => return,
            address = changes.next() => match address {
                Some(address) => {
                    let (has, external) = (own(&address), external.borrow());
                    if addresses.has_gained(&has, &external) {
                        gained_at.send_replace(Some(Instant::now()));
                    }
                    addresses.changed(has, &external)
                }
                None => return,
            },
            Ok(()) = is_offline.changed() => {
                let is_online = !*is_offline.borrow_and_update();
                Vec::from_iter(is_online.then_some(Input::Online))
            }
        };
        for input in inputs {
            if events.send(input.into()).await.is_err() {
                return;
            }
        }
    }
}

#[derive(Default)]
struct OwnAddresses {
    /// The last addresses that this node had.
    had: BTreeSet<IpAddr>,
    has_none: bool,
}

impl OwnAddresses {
    /// Returns whether this node has detected another address. The configured external ones come and go by its own choice.
    fn has_gained(&self, has: &BTreeSet<IpAddr>, external: &BTreeSet<SocketAddr>) -> bool {
        !self.had.is_empty()
            && has.difference(&self.had).any(|ip| external.iter().all(|address| address.ip() != *ip))
    }

    fn changed(&mut self, has: BTreeSet<IpAddr>, external: &BTreeSet<SocketAddr>) -> Vec<Input> {
        let had_none = std::mem::replace(&mut self.has_none, has.is_empty());
        let mut inputs = Vec::new();
        // Without an address, this node cannot dial. The loss is reported when it has one again.
        if has.is_empty() {
            return inputs;
        }
        let mut lost: Vec<&IpAddr> = self.had.difference(&has).collect();
        // An external address still works when it is no longer announced.
        lost.retain(|ip| external.iter().all(|address| address.ip() != **ip));
        if !lost.is_empty() {
            info!(?lost, ?has, "Own addresses changed, reconnecting to all peers");
            inputs.push(Input::AddressLost);
        }
        if !self.had.is_empty() && (had_none || !has.is_subset(&self.had)) {
            inputs.push(Input::Online);
        }
        self.had = has;
        inputs
    }
}

fn own(address: &EndpointAddr) -> BTreeSet<IpAddr> {
    address.ip_addrs().map(|address| address.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_and_external_addresses_are_no_gain() {
        let ips = |hosts: &[u8]| hosts.iter().map(|host| [10, 0, 0, *host].into()).collect();
        let (mut own, external) = (OwnAddresses::default(), [([10, 0, 0, 9], 1).into()].into());
        assert!(!own.has_gained(&ips(&[1]), &external));
        own.changed(ips(&[1]), &external);
        assert!(!own.has_gained(&ips(&[1, 9]), &external));
        assert!(own.has_gained(&ips(&[1, 2]), &external));
    }

    #[test]
    fn lost_gained_and_returned_addresses_are_reported() {
        let mut own = OwnAddresses::default();
        let external = [([10, 0, 0, 9], 1).into()].into();
        let mut changed = |hosts: &[u8]| {
            own.changed(hosts.iter().map(|host| [10, 0, 0, *host].into()).collect(), &external)
        };
        assert!(changed(&[1]).is_empty() && changed(&[]).is_empty());
        assert!(matches!(changed(&[1])[..], [Input::Online]));
        assert!(matches!(changed(&[2, 3])[..], [Input::AddressLost, Input::Online]));
        assert!(matches!(changed(&[3])[..], [Input::AddressLost]));
        assert!(matches!(changed(&[3, 9])[..], [Input::Online]) && changed(&[3]).is_empty());
    }
}
