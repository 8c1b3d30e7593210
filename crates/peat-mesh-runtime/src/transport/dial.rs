//! Dials a peer, up to the end of the handshake.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use iroh::endpoint::{ConnectOptions, Connection};
use iroh::{Endpoint, EndpointAddr, TransportAddr, Watcher};
use peat_mesh_core::sync::io::{DialError, Distance};
use peat_mesh_core::wire::ALPN;
use peat_mesh_core::{EndpointId, NodeName};
use tokio::time::{sleep, timeout};

use super::absence::{Effort, Ways};
use super::congestion::{Attempt, Shaper};
use super::endpoint::FAR_HINT;
use super::handshake::{self, ALPN_WITH_CAPABILITIES, ALPN_WITH_DISTANCE, Authenticated};
use super::relays::Missing;
use super::{
    DIAL_MS_MAX, TrafficMeter, TransportState, endpoint, handshake_timeout, key_query, knock, n0_chain, peer,
    ways_to,
};

/// How long a brief dial or a single knock waits for an answer.
const BRIEF: Duration = Duration::from_secs(3);
/// How long the single knock of a leaf waits. A mobile link can delay it by seconds.
const LEAF_KNOCK: Duration = Duration::from_secs(6);
/// When a far peer gets a second attempt. With [`endpoint::FAR_RTT`], QUIC repeats its first packet only after 4.5 s.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long each further attempt waits for an answer.
const RETRY: Duration = Duration::from_secs(2);
/// How long the larger id waits for the dial of a far peer.
const YIELD: Duration = Duration::from_millis(300);
/// Interval of the knocks at a far peer during a dial or a silence.
pub(super) const KNOCK_EVERY: Duration = Duration::from_secs(1);

/// Dials a peer. If another key answers at the addresses, dials that key, and accepts it if it has the name.
pub(super) async fn by_name(
    shared: &TransportState,
    peer: EndpointId,
    name: Option<&NodeName>,
    addresses: Vec<SocketAddr>,
) -> Result<(Connection, Authenticated), DialError> {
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
    with_effort(shared, key, name, vec![address], Effort::Full).await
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
    let is_answered = timeout(
        BRIEF,
        knock::until_answered(&shared.endpoint.get().await, &shared.meter, &usable, KNOCK_EVERY),
    )
    .await
    .is_ok();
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
    let (shaper, started) = (Arc::new(Shaper::default()), Instant::now());
    let reaching = async {
        match shared.relays.is_on_demand {
            true => Box::pin(reach_directly_first(shared, &address, &shaper, effort, is_far)).await,
            false => reach(shared, &address, &shaper, effort, is_far).await,
        }
    };
    let connection = tokio::select! {
        connection = reaching => connection?,
        // A dial that begins while the peer restarts succeeds about a second later. It would then replace the newer
        // connection that the peer has opened, and frames on that one would be lost.
        () = shared.live.until_connected_anew(peer) => return Err(DialError::InUse),
    };
    let left = Duration::from_millis(DIAL_MS_MAX).saturating_sub(started.elapsed());
    let left = left.max(handshake_timeout(is_far));
    match timeout(left, handshake::dial(shared, &connection, name, shaper)).await {
        Ok(Ok(proven)) => Ok((connection, proven)),
        Ok(Err(error)) => {
            peer::close(&connection, error.close_code(), error.close_reason());
            Err(error.into())
        }
        Err(_) => Err(DialError::NoAnswer),
    }
}

/// Opens the QUIC connection, over a relay only if the peer answers there and nowhere else.
///
/// iroh keeps a path over each relay that a dial has named, which triples the idle traffic. It forgets the relay only after a
/// minute without a connection. So neither a dead zone nor a restart of the peer may lead to such a dial.
async fn reach_directly_first(
    shared: &TransportState,
    address: &EndpointAddr,
    shaper: &Arc<Shaper>,
    effort: Effort,
    is_far: bool,
) -> Result<Connection, DialError> {
    let endpoint = &shared.endpoint.get().await;
    let addresses: Vec<SocketAddr> = address.ip_addrs().copied().collect();
    let direct = EndpointAddr::from_parts(address.id, addresses.iter().copied().map(TransportAddr::Ip));
    let mut directly = Box::pin(reach(shared, &direct, shaper, effort, is_far));
    // Never brief, because the login at the relay is part of it.
    let relayed = Box::pin(reach(shared, address, shaper, Effort::Full, is_far));
    if effort == Effort::Knock {
        return directly.await;
    }
    if addresses.is_empty() {
        return relayed.await;
    }
    let mut fallback = pin!(async {
        if timeout(BRIEF, knock::until_answered(endpoint, &shared.meter, &addresses, KNOCK_EVERY))
            .await
            .is_ok()
        {
            // On a thin link, the direct dial needs all its time.
            sleep(Duration::from_millis(DIAL_MS_MAX)).await;
        }
        if !is_at_relay(shared, address.id).await {
            return Err(DialError::NoAnswer);
        }
        // The peer or the network may have returned just now.
        match Box::pin(reach(shared, &direct, shaper, Effort::Brief, is_far)).await {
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
    let found = shared.relays.find(id).await;
    if found == Err(Missing::Peer) {
        shared.absences.missed(Instant::now(), peer);
    }
    found.is_ok()
}

/// Opens the QUIC connection.
async fn reach(
    shared: &TransportState,
    address: &EndpointAddr,
    shaper: &Arc<Shaper>,
    effort: Effort,
    is_far: bool,
) -> Result<Connection, DialError> {
    let endpoint = &shared.endpoint.get().await;
    let addresses: Vec<SocketAddr> = address.ip_addrs().copied().collect();
    let is_leaf = shared.identity.keys.rights().is_leaf();
    if effort == Effort::Knock {
        let time = if is_leaf { LEAF_KNOCK } else { BRIEF };
        let knocking = knock::until_answered(endpoint, &shared.meter, &addresses, 2 * time);
        timeout(time, knocking).await.map_err(|_| DialError::NoAnswer)?;
    }
    let has_relay = address.relay_urls().next().is_some();
    if is_far && effort == Effort::Full && !has_relay && endpoint.id().as_bytes() > address.id.as_bytes() {
        // The dial of the smaller id wins, so this one must not take the link from it.
        sleep(YIELD).await;
        let _ = timeout(BRIEF, until_link_is_free(endpoint, &shared.meter, &addresses)).await;
    }
    let is_brief = effort == Effort::Brief;
    let time = if is_brief { BRIEF } else { Duration::from_millis(DIAL_MS_MAX) };
    let attempt = || Attempt::new(Arc::clone(shaper));
    let connect = |attempt: Arc<Attempt>| async move {
        let (mut config, mut alpns) =
            (endpoint::transport(1, shaper), vec![ALPN_WITH_DISTANCE.to_vec(), ALPN.to_vec()]);
        if is_far || is_brief {
            config = endpoint::far(config);
            if is_leaf {
                config = config.initial_rtt(endpoint::LEAF_RTT);
            }
            alpns.push(FAR_HINT.to_vec());
            shared.far_attempts.add(&attempt);
        }
        let config = config.congestion_controller_factory(Arc::<Attempt>::clone(&attempt));
        let options =
            ConnectOptions::new().with_transport_config(config.build()).with_additional_alpns(alpns);
        let connecting = endpoint.connect_with_opts(address.clone(), ALPN_WITH_CAPABILITIES, options).await;
        let connecting = connecting.map_err(|error| DialError::Other(n0_chain(&error)))?;
        connecting
            .await
            .inspect_err(|_| attempt.failed())
            .map_err(|error| handshake::connecting_error(&error))
    };
    let again = async {
        sleep(RETRY_AFTER).await;
        loop {
            // A relay can let a dial pass although no knock arrives.
            if !has_relay {
                until_link_is_free(endpoint, &shared.meter, &addresses).await;
            }
            if let Ok(result) = timeout(RETRY, connect(attempt())).await {
                break result;
            }
            if has_relay {
                let _ = timeout(BRIEF, until_link_is_free(endpoint, &shared.meter, &addresses)).await;
            }
        }
    };
    let first = attempt();
    let giving_up = async {
        sleep(time).await;
        if is_brief {
            // The packet that closes would double the cost.
            first.failed();
        }
    };
    tokio::select! {
        connection = connect(Arc::clone(&first)) => connection,
        connection = again, if is_far && !is_brief => connection,
        () = giving_up => Err(DialError::NoAnswer),
    }
}

/// Waits until a knock is answered within [`KNOCK_EVERY`]. On a full link, each further handshake makes the others time out.
async fn until_link_is_free(endpoint: &Endpoint, meter: &TrafficMeter, addresses: &[SocketAddr]) {
    while timeout(KNOCK_EVERY, knock::until_answered(endpoint, meter, addresses, BRIEF)).await.is_err() {}
}
