//! Several writes in one commit.

use std::collections::HashSet;
use std::future::IntoFuture;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use peat_mesh_core::access::Denial;
use peat_mesh_core::write::WriteRequest;

use super::{PreparedRules, REPLICAS_MS_DEFAULT, Receipt, Write, joined, receipt};
use crate::error::WriteError;
use crate::node::Node;

/// Several writes that are committed together when you await the batch. See [`Node::batch`].
#[derive(Debug)]
#[must_use = "nothing is written until this is awaited"]
pub struct Batch {
    node: Node,
    writes: Vec<Write>,
    is_atomic: bool,
    replicas: usize,
    timeout: Duration,
}

impl Batch {
    pub(crate) fn new(node: Node, writes: Vec<Write>) -> Self {
        let timeout = Duration::from_millis(REPLICAS_MS_DEFAULT);
        Self { node, writes, is_atomic: true, replicas: 1, timeout }
    }

    /// Commits the writes that succeed, even if others fail.
    pub fn independent(mut self) -> Self {
        self.is_atomic = false;
        self
    }

    /// Waits until this many nodes, including this one, have all writes on disk. The default is 1.
    pub fn replicas(mut self, nodes: usize) -> Self {
        self.replicas = nodes;
        self
    }

    /// Sets how long to wait for other nodes. The default is 2 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Puts the preceding writes of each write before it, and joins their results again.
    async fn run(mut self) -> Vec<Result<Receipt, WriteError>> {
        if self.writes.iter().all(|write| write.preceding.is_empty()) {
            return self.run_each().await;
        }
        let (mut counts, mut owners) = (Vec::new(), Vec::new());
        for (owner, mut write) in std::mem::take(&mut self.writes).into_iter().enumerate() {
            counts.push(write.preceding.len() + 1);
            self.writes.append(&mut write.preceding);
            self.writes.push(write);
            owners.resize(self.writes.len(), owner);
        }
        let mut results = self.run_each().await.into_iter().map(|result| match result {
            Err(WriteError::Canceled { failed }) => {
                Err(WriteError::Canceled { failed: owners.get(failed).copied().unwrap_or(failed) })
            }
            result => result,
        });
        counts.into_iter().map(|count| joined(Vec::from_iter(results.by_ref().take(count)))).collect()
    }

    async fn run_each(self) -> Vec<Result<Receipt, WriteError>> {
        let Self { node, writes, is_atomic, replicas, timeout } = self;
        let until = Instant::now() + timeout;
        let (mut requests, mut unknown) = (Vec::with_capacity(writes.len()), None);
        let (mut rules, mut written) = (PreparedRules::default(), HashSet::new());
        for write in writes {
            let request = match &unknown {
                // Peers do not answer, so the next write would wait in vain, too.
                Some(denial) => Err(WriteError::Denied(Denial::clone(denial))),
                None => write.replicas(replicas).into_request(&mut rules, &mut written).await,
            };
            if let Err(WriteError::Denied(denial @ Denial::UnknownRule { .. })) = &request {
                unknown.get_or_insert_with(|| denial.clone());
            }
            requests.push(request);
        }
        if is_atomic && let Some(failed) = requests.iter().position(Result::is_err) {
            let result = |request: Result<WriteRequest, WriteError>| {
                Err(request.err().unwrap_or(WriteError::Canceled { failed }))
            };
            return requests.into_iter().map(result).collect();
        }
        let (mut results, mut valid) =
            (Vec::with_capacity(requests.len()), Vec::with_capacity(requests.len()));
        for request in requests {
            match request {
                Ok(request) => {
                    results.push(Ok(valid.len()));
                    valid.push(request);
                }
                Err(error) => results.push(Err(error)),
            }
        }
        let mut outcomes: Vec<_> = match node.write_group(valid, is_atomic).await {
            Ok(outcomes) => outcomes.into_iter().map(Some).collect(),
            Err(_) => {
                let result = |result: Result<usize, _>| Err(result.err().unwrap_or(WriteError::Stopped));
                return results.into_iter().map(result).collect();
            }
        };
        let mut receipts = Vec::with_capacity(results.len());
        for result in results {
            receipts.push(match result.map(|number| outcomes[number].take()) {
                Ok(Some(outcome)) => match outcome.result {
                    Ok(committed) => receipt(&node, outcome.doc, committed, replicas, until).await,
                    Err(error) => Err(error.into()),
                },
                Ok(None) => Err(WriteError::Stopped),
                Err(error) => Err(error),
            });
        }
        receipts
    }
}

impl IntoFuture for Batch {
    /// The results, in the order of the writes. If one of them failed, the others are [`WriteError::Canceled`], unless the
    /// writes are [`independent`](Batch::independent).
    type Output = Vec<Result<Receipt, WriteError>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}
