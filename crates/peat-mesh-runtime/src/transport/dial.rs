//! Dials a peer, up to the end of the handshake.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use iroh::endpoint::Connection;
use iroh::{EndpointAddr, Watcher};
use peat_mesh_core::sync::SleepView;
use peat_mesh_core::sync::io::{DialError, Distance};
use peat_mesh_core::{EndpointId, NodeName};
use tokio::time::{sleep, timeout};

use super::absence::{Effort, Ways};
use super::attempts::{self, BRIEF, Dial};
use super::handshake::{self, Authenticated};
use super::relays::Missing;
use super::sparing::{self, DialPlan};
use super::{DIAL_MS_MAX, TransportState, handshake_timeout, key_query, knock, peer, ways_to};

/// How long the single knock of a leaf waits. A mobile link can delay it by seconds.
const LEAF_KNOCK: Duration = Duration::from_secs(6);
/// Interval of the knocks at a far peer during a dial or a silence.
pub(super) const KNOCK_EVERY: Duration = Duration::from_secs(1);

/// How a dial opens its QUIC connection.
#[derive(Debug, Clone, Copy)]
enum Approach {
    Ordinary(Effort),
    Sparing(DialPlan),
}

/// Dials a peer. If another key answers at the addresses, dials that key, and accepts it if it has the name.
pub(super) async fn by_name(
    shared: &TransportState,
    peer: EndpointId,
    name: Option<&NodeName>,
    addresses: Vec<SocketAddr>,
) -> Result<(Connection, Authenticated), DialError> {
    let is_current =
        |(_, address): &(_, SocketAddr)| addresses.contains(address) && shared.sleep.view().is_some();
    if let Some(other) = shared.searches.take_rejecting(peer).filter(is_current) {
        // Finding that key again would cost two more handshakes.
        if let Ok(dialed) = other_key(shared, peer, name, other).await {
            return dialed;
        }
    }
    let dialed = paced(shared, peer, name, addresses.clone()).await;
    if name.is_none() || !matches!(dialed, Err(DialError::OtherFormation)) {
        return dialed;
    }
    let addresses = super::addresses::usable(addresses).unwrap_or_default();
    let answer = timeout(
        Duration::from_millis(DIAL_MS_MAX),
        key_query::ask(&shared.endpoint.get().await, &shared.meter, &addresses),
    )
    .await;
    let Some((key, address)) = answer.ok().flatten().filter(|(key, _)| *key != peer) else { return dialed };
    if shared.members.borrow().is_revoked(key) {
        return Err(DialError::RevokedPeer);
    }
    if shared.live.is_admitted(key) {
        // The engine knows the name of this key, and has replaced `peer` if the name is the same.
        return dialed;
    }
    other_key(shared, peer, name, (key, address)).await?
}

/// Dials the key that has answered in the place of `peer`. The outer error means that this key was not reached.
async fn other_key(
    shared: &TransportState,
    peer: EndpointId,
    name: Option<&NodeName>,
    (key, address): (EndpointId, SocketAddr),
) -> Result<Result<(Connection, Authenticated), DialError>, DialError> {
    let opened = open(shared, key, vec![address], Approach::Ordinary(Effort::Full)).await?;
    Ok(opened.prove(name).await.inspect_err(|_| shared.searches.set_rejecting(peer, (key, address))))
}

/// Dials a peer, unless [`FirstDials`](super::first_dials::FirstDials) asks for silence.
async fn paced(
    shared: &TransportState,
    peer: EndpointId,
    name: Option<&NodeName>,
    addresses: Vec<SocketAddr>,
) -> Result<(Connection, Authenticated), DialError> {
    let first_dials = &shared.first_dials;
    let usable = super::addresses::usable(addresses.clone()).ok();
    let Some(usable) = usable.filter(|_| first_dials.has(peer) && shared.live.is_online()) else {
        return thrifty(shared, peer, name, addresses).await;
    };
    let is_answered = timeout(BRIEF, knock::until_answered(shared, &usable, KNOCK_EVERY)).await.is_ok();
    if !first_dials.allows(Instant::now(), peer, is_answered) {
        return Err(DialError::NoAnswer);
    }
    let dialed = thrifty(shared, peer, name, addresses).await;
    match dialed {
        Err(DialError::NoAnswer) => first_dials.failed(Instant::now(), peer, is_answered),
        Err(DialError::Other(_)) => {}
        _ => first_dials.reached(peer),
    }
    dialed
}

/// Dials a peer with the effort that its absence allows.
async fn thrifty(
    shared: &TransportState,
    peer: EndpointId,
    name: Option<&NodeName>,
    addresses: Vec<SocketAddr>,
) -> Result<(Connection, Authenticated), DialError> {
    let plan = |view: SleepView| {
        shared.searches.plan(peer, addresses.len(), view.searches_count, view.is_backing_off)
    };
    if let Some(plan) = shared.sleep.view().and_then(plan) {
        return open(shared, peer, addresses, Approach::Sparing(plan)).await?.prove(name).await;
    }
    let endpoint = &shared.endpoint.get().await;
    let has_relay = shared.relays.is_on_standby()
        || endpoint.home_relay_status().get().iter().any(|relay| relay.is_connected());
    let ways = Ways {
        addresses: addresses.clone(),
        own_addresses: endpoint.addr().ip_addrs().copied().collect(),
        relays_count: if has_relay { shared.relays.urls.len() } else { 0 },
    };
    let seems_near =
        || shared.locality.guess(shared.identity.name(), peer, None, &addresses) == Distance::Near;
    let effort = match shared.live.is_online() {
        true => shared.absences.dial(Instant::now(), peer, ways, seems_near),
        false => Effort::Full,
    };
    let dialed = with_effort(shared, peer, name, addresses, effort).await;
    if matches!(dialed, Err(DialError::Busy)) {
        shared.absences.was_busy(peer);
    }
    dialed
}

pub(super) async fn with_effort(
    shared: &TransportState,
    peer: EndpointId,
    name: Option<&NodeName>,
    addresses: Vec<SocketAddr>,
    effort: Effort,
) -> Result<(Connection, Authenticated), DialError> {
    open(shared, peer, addresses, Approach::Ordinary(effort)).await?.prove(name).await
}

/// A QUIC connection whose peer has not proved its membership yet.
struct OpenedDial<'a> {
    dial: Dial<'a>,
    connection: Connection,
    started: Instant,
}

async fn open(
    shared: &TransportState,
    peer: EndpointId,
    addresses: Vec<SocketAddr>,
    approach: Approach,
) -> Result<OpenedDial<'_>, DialError> {
    if !shared.live.is_online() {
        return Err(DialError::Other("an admin has switched off the network of this node".to_owned()));
    }
    let is_far = match shared.absences.distance(peer) {
        Distance::Unknown => {
            shared.locality.site.is_some()
                || shared.locality.guess(shared.identity.name(), peer, None, &addresses) == Distance::Far
        }
        known => known == Distance::Far,
    };
    let address = ways_to(&shared.relays.urls, peer, addresses).map_err(DialError::Other)?;
    let (dial, started) = (Dial { shared, shaper: Arc::default(), is_far }, Instant::now());
    let reaching = async {
        match approach {
            Approach::Sparing(plan) => Box::pin(sparing::reach(&dial, &address, plan)).await,
            Approach::Ordinary(effort) if shared.relays.is_on_demand => {
                Box::pin(reach_directly_first(&dial, &address, effort)).await
            }
            Approach::Ordinary(effort) => Box::pin(reach(&dial, &address, effort)).await,
        }
    };
    let connection = tokio::select! {
        connection = reaching => connection?,
        // A dial that begins while the peer restarts succeeds about a second later. It would then replace the newer
        // connection that the peer has opened, and frames on that one would be lost.
        () = shared.live.until_connected_anew(peer) => return Err(DialError::InUse),
    };
    Ok(OpenedDial { dial, connection, started })
}

impl OpenedDial<'_> {
    async fn prove(self, name: Option<&NodeName>) -> Result<(Connection, Authenticated), DialError> {
        let Self { dial: Dial { shared, shaper, is_far }, connection, started } = self;
        let left = Duration::from_millis(DIAL_MS_MAX).saturating_sub(started.elapsed());
        let left = left.max(handshake_timeout(is_far));
        match timeout(left, Box::pin(handshake::dial(shared, &connection, name, shaper))).await {
            Ok(Ok(proven)) => Ok((connection, proven)),
            Ok(Err(error)) => {
                peer::close(&connection, error.close_code(), error.close_reason());
                Err(error.into())
            }
            Err(_) => Err(DialError::NoAnswer),
        }
    }
}

/// Opens the QUIC connection, over a relay only if the peer answers there and nowhere else.
///
/// iroh keeps a path over each relay that a dial has named, which triples the idle traffic. It forgets the relay only after a
/// minute without a connection. So neither a dead zone nor a restart of the peer may lead to such a dial.
async fn reach_directly_first(
    dial: &Dial<'_>,
    address: &EndpointAddr,
    effort: Effort,
) -> Result<Connection, DialError> {
    let shared = dial.shared;
    let addresses: Vec<SocketAddr> = address.ip_addrs().copied().collect();
    let direct = attempts::direct(address);
    let mut directly = Box::pin(reach(dial, &direct, effort));
    // Never brief, because the login at the relay is part of it.
    let relayed = Box::pin(dial.fully(address));
    if effort == Effort::Knock {
        return directly.await;
    }
    if addresses.is_empty() {
        return relayed.await;
    }
    let mut fallback = pin!(async {
        if timeout(BRIEF, knock::until_answered(shared, &addresses, KNOCK_EVERY)).await.is_ok() {
            // On a thin link, the direct dial needs all its time.
            sleep(Duration::from_millis(DIAL_MS_MAX)).await;
        }
        if !is_at_relay(shared, address.id).await {
            return Err(DialError::NoAnswer);
        }
        // The peer or the network may have returned just now.
        match Box::pin(dial.briefly(&direct)).await {
            answered @ (Ok(_) | Err(DialError::Busy)) => answered,
            Err(_) => relayed.await,
        }
    });
    tokio::select! {
        reached = &mut directly => match reached {
            Err(error @ (DialError::NoAnswer | DialError::Other(_))) => {
                fallback.await.map_err(|other| if other == DialError::Busy { other } else { error })
            }
            answered => answered,
        },
        reached = &mut fallback => match reached {
            answered @ (Ok(_) | Err(DialError::Busy)) => answered,
            Err(_) => directly.await,
        },
    }
}

/// Returns whether a peer answers over a relay. False without a search if it was not there a short time ago.
async fn is_at_relay(shared: &TransportState, id: iroh::EndpointId) -> bool {
    let peer = EndpointId(*id.as_bytes());
    if !shared.absences.may_search(Instant::now(), peer) {
        return false;
    }
    let found = shared.relays.find(&[id]).await;
    if found == Err(Missing::Peer) {
        shared.absences.missed(Instant::now(), peer);
    }
    found.is_ok()
}

/// Opens the QUIC connection with this effort.
async fn reach(dial: &Dial<'_>, address: &EndpointAddr, effort: Effort) -> Result<Connection, DialError> {
    match effort {
        Effort::Brief => return Box::pin(dial.briefly(address)).await,
        Effort::Knock => {
            let addresses: Vec<SocketAddr> = address.ip_addrs().copied().collect();
            let time = if dial.shared.identity.keys.rights().is_leaf() { LEAF_KNOCK } else { BRIEF };
            let knocking = knock::until_answered(dial.shared, &addresses, 2 * time);
            timeout(time, knocking).await.map_err(|_| DialError::NoAnswer)?;
        }
        Effort::Full => {}
    }
    Box::pin(dial.fully(address)).await
}
