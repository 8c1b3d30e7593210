//! Carries the question of a leaf to a hub, and the answer back. The connection has one stream, and no session follows.
//!
//! The leaf can be no member yet, and the hub can have a key that the leaf does not know. So neither end proves anything here: TLS tells
//! both the other key, and the core judges the bytes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use iroh::RelayUrl;
use iroh::endpoint::{ConnectOptions, Connection};
use peat_mesh_core::EndpointId;
use peat_mesh_core::membership::{ANSWER_BYTES_MAX, QUESTION_BYTES_MAX};
use peat_mesh_core::sync::io::{DialError, GroupInput, Input};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::congestion::Attempt;
use super::slots::{HandshakeSource, Slot};
use super::{
    DIAL_MS_MAX, TransportState, endpoint, handshake, handshake_timeout, key_query, liveness, n0_chain, peer,
    ways_to,
};

/// The name of the protocol.
pub(super) const ALPN: &[u8] = b"peat/question/1";
/// Time between two looks for a path over a relay.
const PATHS_EVERY: Duration = Duration::from_millis(100);

/// The questions that wait for the engine.
#[derive(Debug, Default)]
pub(super) struct OpenQuestions {
    next_id: AtomicU64,
    replies: Mutex<BTreeMap<u64, oneshot::Sender<Vec<u8>>>>,
    origins: RandomState,
}

impl OpenQuestions {
    fn replies(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<Vec<u8>>>> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn answer(&self, id: u64, answer: Vec<u8>) {
        if let Some(reply) = self.replies().remove(&id) {
            // The leaf may have given up.
            let _ = reply.send(answer);
        }
    }
}

/// Answers one question. The caller holds the slot of a handshake meanwhile, and limits the time.
pub(super) async fn serve(
    shared: &TransportState,
    connection: &Connection,
    slot: &Slot,
    source: HandshakeSource,
) -> Option<()> {
    let (mut send, mut recv) = connection.accept_bi().await.ok()?;
    let question = recv.read_to_end(QUESTION_BYTES_MAX).await.ok()?;
    let (questions, (reply, answer)) = (&shared.questions, oneshot::channel());
    // With this permit, the engine gets each question that has an entry, and so removes the entry.
    let permit = shared.events.reserve().await.ok()?;
    let id = questions.next_id.fetch_add(1, Ordering::Relaxed);
    questions.replies().insert(id, reply);
    let (key, origin) = (EndpointId(*connection.remote_id().as_bytes()), questions.origins.hash_one(source));
    let address = liveness::path(connection).address.map(|address| address.ip().to_canonical());
    permit.send(Input::Group(GroupInput::Question { id, key, origin, address, question }).into());
    let answer = answer.await.ok()?;
    if shared.members.borrow().invitation(key).is_some() {
        slot.has_proved();
    }
    send.write_all(&answer).await.ok()?;
    send.finish().ok()?;
    // Closing first would drop what the leaf has not read.
    connection.closed().await;
    Some(())
}

/// Lets a leaf ask its hubs.
#[derive(Debug)]
pub struct HubAsker(pub(super) Arc<TransportState>);

impl HubAsker {
    /// Asks the hub with this key, or whichever node has its addresses. Returns the key that has answered, its address (`None` over a
    /// relay), and the answer.
    pub async fn ask(
        &self,
        hub: EndpointId,
        addresses: Vec<SocketAddr>,
        question: &[u8],
    ) -> Result<(EndpointId, Option<SocketAddr>, Vec<u8>), DialError> {
        let connection = Box::pin(self.reach(hub, addresses)).await?;
        let address = liveness::path(&connection).address;
        Ok((EndpointId(*connection.remote_id().as_bytes()), address, exchange(&connection, question).await?))
    }

    /// Asks the node at one of these addresses, and returns its key and its answer. A dial alone would prove no address, because iroh
    /// also uses the paths that it has to that node.
    pub async fn ask_at(&self, addresses: Vec<SocketAddr>, question: &[u8]) -> Option<(EndpointId, Vec<u8>)> {
        let (key, address) = self.key_at(self.0.live.is_online().then_some(addresses)?).await?;
        let connection = self.connect(key, vec![address], &[]).await.ok()?;
        Some((key, exchange(&connection, question).await.ok()?))
    }

    /// Returns the answer of the node with this key, if a relay leads to it.
    pub async fn ask_over_relay(&self, key: EndpointId, question: &[u8]) -> Option<Vec<u8>> {
        let relays = Some(&self.0.relays.urls).filter(|urls| !urls.is_empty() && self.0.live.is_online())?;
        let connection = self.connect(key, Vec::new(), relays).await.ok()?;
        let is_relayed = async {
            while !connection.paths().iter().any(|path| path.is_relay()) {
                tokio::time::sleep(PATHS_EVERY).await;
            }
        };
        timeout(Duration::from_millis(DIAL_MS_MAX), is_relayed).await.ok()?;
        exchange(&connection, question).await.ok()
    }

    async fn key_at(&self, addresses: Vec<SocketAddr>) -> Option<(EndpointId, SocketAddr)> {
        let usable = super::addresses::usable(addresses).unwrap_or_default();
        timeout(
            Duration::from_millis(DIAL_MS_MAX),
            key_query::ask(&self.0.endpoint.get().await, &self.0.meter, &usable),
        )
        .await
        .ok()?
    }

    /// Returns a receiver that says whether the network is switched off.
    pub fn watch_offline(&self) -> watch::Receiver<bool> {
        self.0.live.watch_offline()
    }

    /// Tells the engine how its question has ended.
    pub async fn report(&self, input: GroupInput) {
        // Fails only when the node is shutting down.
        let _ = self.0.events.send(Input::Group(input).into()).await;
    }

    /// Uses a relay last, because iroh keeps a path over each relay that a dial has named.
    async fn reach(&self, hub: EndpointId, addresses: Vec<SocketAddr>) -> Result<Connection, DialError> {
        let shared = &self.0;
        if !shared.live.is_online() {
            return Err(DialError::NoAnswer);
        }
        match self.connect(hub, addresses.clone(), &[]).await {
            Err(DialError::OtherFormation) => {
                let (key, address) = self.key_at(addresses).await.ok_or(DialError::NoAnswer)?;
                self.connect(key, vec![address], &[]).await
            }
            Err(DialError::NoAnswer | DialError::Other(_)) if !shared.relays.urls.is_empty() => {
                self.connect(hub, Vec::new(), &shared.relays.urls).await
            }
            other => other,
        }
    }

    async fn connect(
        &self,
        hub: EndpointId,
        addresses: Vec<SocketAddr>,
        relays: &[RelayUrl],
    ) -> Result<Connection, DialError> {
        let address = ways_to(relays, hub, addresses).map_err(DialError::Other)?;
        let (shaper, hints) = (Arc::default(), vec![endpoint::FAR_HINT.to_vec()]);
        let attempt = Attempt::new(Arc::clone(&shaper));
        self.0.far_attempts.add(&attempt);
        let config = endpoint::far(endpoint::transport(1, &shaper)).initial_rtt(endpoint::LEAF_RTT);
        let config = config.congestion_controller_factory(Arc::<Attempt>::clone(&attempt)).build();
        let options = ConnectOptions::new().with_transport_config(config).with_additional_alpns(hints);
        let connecting = async {
            let outlet = super::detours::for_protocol(&self.0, &address).await;
            let connecting = outlet.connect(&address, ALPN, options).await;
            let connecting = connecting.map_err(|error| DialError::Other(n0_chain(&error)))?;
            let connected = connecting.await.inspect(|connection| outlet.keep_for(connection));
            connected.map_err(|error| match handshake::connecting_error(&error) {
                // The program at this address does not know the protocol. The failed handshake has said all that there is.
                DialError::Unsuitable(reason) => DialError::Other(reason),
                other => other,
            })
        };
        let connected = timeout(Duration::from_millis(DIAL_MS_MAX), connecting).await;
        connected.unwrap_or(Err(DialError::NoAnswer)).inspect_err(|_| attempt.failed())
    }
}

/// Sends the question, reads the answer, and closes the connection.
async fn exchange(connection: &Connection, question: &[u8]) -> Result<Vec<u8>, DialError> {
    let exchange = async {
        let failed = |error: &dyn std::error::Error| DialError::Other(n0_chain(error));
        let (mut send, mut recv) = connection.open_bi().await.map_err(|error| failed(&error))?;
        send.write_all(question).await.map_err(|error| failed(&error))?;
        send.finish().map_err(|error| failed(&error))?;
        recv.read_to_end(ANSWER_BYTES_MAX).await.map_err(|error| failed(&error))
    };
    let answer = timeout(handshake_timeout(true), exchange).await.unwrap_or(Err(DialError::NoAnswer));
    peer::close(connection, peer::GOODBYE, "goodbye");
    answer
}
