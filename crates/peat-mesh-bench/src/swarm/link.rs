//! The endpoint of a swarm leaf: the real transport, and the questions that the leaf asks its hub.

use std::net::SocketAddr;

use peat_mesh::internals::transport::{HubAsker, Transport, TransportEvent, TransportSettings};
use peat_mesh_core::membership::{KeptMembership, TrialOrder};
use peat_mesh_core::sync::io::{DialError, Effect, GroupInput, Input};
use peat_mesh_core::{ConnId, EndpointId, NodeName};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::hub::HUB_QUIC;
use crate::nodes::Failed;

/// Events of the transport that may wait for the leaf.
const EVENTS_COUNT_MAX: usize = 64;

/// An input for the engine, and the membership that a hub has renewed.
type LinkNews = (Input, Option<Box<KeptMembership>>);

pub(super) struct Link {
    transport: Transport,
    events: mpsc::Receiver<TransportEvent>,
    questions: JoinSet<LinkNews>,
    /// Each transport counts its connections from 1, but the engine must never see a number twice. This is added to them.
    first_conn: u64,
}

impl Link {
    /// Binds an endpoint. `earlier_count` is the number of endpoints that the leaf has had.
    pub(super) async fn open(settings: TransportSettings, earlier_count: u32) -> Result<Self, Failed> {
        let (sender, events) = mpsc::channel(EVENTS_COUNT_MAX);
        let transport = Transport::bind(settings, sender).await?;
        Ok(Self { transport, events, questions: JoinSet::new(), first_conn: u64::from(earlier_count) << 32 })
    }

    pub(super) fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    pub(super) fn carry_out(
        &mut self,
        effect: Effect,
        hub: &NodeName,
        kept: &KeptMembership,
    ) -> Result<(), Failed> {
        // The connection of an earlier endpoint becomes 0, which no connection has.
        let own = |conn: ConnId| ConnId(conn.0.saturating_sub(self.first_conn));
        match effect {
            Effect::Dial { peer, addresses } => self.transport.dial(peer, Some(hub.clone()), addresses),
            Effect::Send { conn, frame } => {
                self.transport
                    .send(own(conn), frame)
                    .then_some(())
                    .ok_or("the hub does not read its frames")?;
            }
            Effect::Close { conn, reason } => self.transport.close(own(conn), &reason),
            Effect::Ask { hub, addresses } => {
                self.questions.spawn(ask(self.transport.asker(), kept.clone(), hub, addresses));
            }
            Effect::TryHubs(order) => {
                _ = self.questions.spawn(try_hubs(self.transport.asker(), kept.clone(), order))
            }
            other => return Err(format!("a leaf of the swarm cannot carry out {other:?}").into()),
        }
        Ok(())
    }

    /// Returns the next event of the transport, or the end of a question.
    pub(super) async fn next(&mut self) -> Result<LinkNews, Failed> {
        let mut input = tokio::select! {
            Some(ended) = self.questions.join_next() => return Ok(ended?),
            event = self.events.recv() => event.ok_or("the transport has stopped")?.input,
        };
        if let Input::Connected { conn, .. }
        | Input::Received { conn, .. }
        | Input::Sent { conn, .. }
        | Input::Closed { conn, .. }
        | Input::Silent { conn }
        | Input::Heard { conn }
        | Input::Measured { conn, .. } = &mut input
        {
            conn.0 += self.first_conn;
        }
        Ok((input, None))
    }

    /// Sends the last packets, and releases the sockets.
    pub(super) async fn close(self) {
        let Self { transport, events, questions, .. } = self;
        drop((events, questions));
        transport.shutdown(&[], mpsc::channel(1).0).await;
    }
}

async fn ask(asker: HubAsker, kept: KeptMembership, hub: EndpointId, addresses: Vec<SocketAddr>) -> LinkNews {
    let answer = asker.ask(hub, addresses, &kept.question()).await;
    let renewed = answer.and_then(|(key, _, answer)| kept.answered(key, &answer).map_err(DialError::from));
    let result = renewed.as_ref().map(|kept| Some(kept.standing())).map_err(DialError::clone);
    (Input::Group(GroupInput::Answered { hub, result }), renewed.ok().map(Box::new))
}

/// Tries the addresses of the group, which has only that of the hub.
async fn try_hubs(asker: HubAsker, kept: KeptMembership, order: TrialOrder) -> LinkNews {
    let mut result = order.known;
    for (position, hub) in order.open() {
        let answer = asker.ask_at(vec![HUB_QUIC], &kept.question()).await;
        result.note(position, answer.is_some_and(|(key, answer)| kept.is_welcome((&hub.name, key), &answer)));
    }
    (Input::Group(GroupInput::Tried { result, is_last: true }), None)
}
