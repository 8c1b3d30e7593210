//! The clients of a node, and how they share it: no client takes the time for queries from the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::node::Node;

/// Most queries of one client that run at the same time. Further ones wait.
const QUERIES_COUNT_MAX: usize = 8;

/// The queries that run, by client.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<HashMap<Arc<str>, Weak<Semaphore>>>);

impl Turns {
    fn of(&self, client: &Arc<str>) -> Arc<Semaphore> {
        let mut clients = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(turns) = clients.get(client).and_then(Weak::upgrade) {
            return turns;
        }
        // Those that have no query now.
        clients.retain(|_, turns| turns.strong_count() > 0);
        let turns = Arc::new(Semaphore::new(QUERIES_COUNT_MAX));
        clients.insert(Arc::clone(client), Arc::downgrade(&turns));
        turns
    }
}

impl Node {
    /// Returns a handle to this node for one of your program's clients.
    ///
    /// Clients share the time available for queries and live queries, so a client that uses too much has to
    /// wait without slowing down the others. [`Node::on_behalf_of`] does the same, using the principal's
    /// name.
    #[must_use]
    pub fn for_client(&self, name: impl Into<Arc<str>>) -> Self {
        let mut node = self.clone();
        node.client = Some(name.into());
        node
    }

    /// Returns the name of the client that uses this handle, or `None` if your program itself uses it.
    #[must_use]
    pub fn client(&self) -> Option<&str> {
        self.client.as_deref()
    }

    /// Waits until the client can run another query. Keep the permit until the query has ended. `None`: there is no limit.
    pub(crate) async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        let turns = self.shared().turns.of(self.client.as_ref()?);
        // The semaphore is never closed.
        turns.acquire_owned().await.ok()
    }
}
