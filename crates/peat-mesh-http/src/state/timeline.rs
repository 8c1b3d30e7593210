//! What happened in the formation in the last hour.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use peat_mesh_core::document::print_moment;
use peat_mesh_runtime::{Event, Node};
use serde::Serialize;
use tokio::sync::broadcast::error::RecvError;
use utoipa::ToSchema;

use crate::json::{FormationEvent, PeerEvent};

/// How long an event is kept, in milliseconds.
const KEPT_MS: i64 = 60 * 60 * 1000;
/// Most events that are kept.
const EVENTS_COUNT_MAX: usize = 1_000;

/// An event, and when it happened.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct PastEvent {
    at: String,
    #[serde(skip)]
    at_ms: i64,
    #[serde(flatten)]
    event: TimelineChange,
}

#[derive(Debug, Clone, Serialize, ToSchema)]
#[serde(untagged)]
#[schema(as = Kind)]
enum TimelineChange {
    Formation(FormationEvent),
    Peer(PeerEvent),
}

/// The newest events of the formation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Timeline(Arc<Mutex<VecDeque<PastEvent>>>);

impl Timeline {
    /// Begins to record events. The task ends with the node.
    pub(crate) fn start(node: &Node) -> Self {
        let timeline = Self::default();
        let (recorded, observer, mut events) = (timeline.clone(), node.detached(), node.events());
        let stopping = node.stopping();
        node.add_server(async move {
            while let Some(event) = stopping.run_until_cancelled(events.recv()).await {
                match event {
                    Ok(event) => recorded.add(&observer, event),
                    // `/topology` has the present state.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                }
            }
        });
        timeline
    }

    fn add(&self, node: &Node, event: Event) {
        // Leaves come and go all day, and would displace the events of hubs.
        if matches!(&event, Event::PeerConnected { peer, .. } | Event::PeerDisconnected { peer, .. } if node.is_leaf_key(*peer))
        {
            return;
        }
        let formation =
            FormationEvent::new(node, &event).map(|event| TimelineChange::Formation(event.typed()));
        let Some(event) = formation.or_else(|| PeerEvent::new(event).map(TimelineChange::Peer)) else {
            return;
        };
        let at_ms = now_ms();
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        events.push_back(PastEvent { at: print_moment(at_ms), at_ms, event });
        while events.len() > EVENTS_COUNT_MAX {
            events.pop_front();
        }
    }

    pub(crate) fn list(&self) -> Vec<PastEvent> {
        let since_ms = now_ms() - KEPT_MS;
        let events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        events.iter().filter(|event| event.at_ms >= since_ms).cloned().collect()
    }
}

/// Returns the clock, in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}
