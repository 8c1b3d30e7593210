//! The running leaves of a swarm.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::leaf::{Leaf, Progress};
use super::leaf_name;
use crate::nodes::Failed;

/// The tasks of all leaves, which end on drop.
#[derive(Debug)]
pub(super) struct Crowd {
    tasks: JoinSet<Result<(), Failed>>,
    /// By the index of the leaf.
    leaves: Vec<(watch::Sender<u64>, watch::Receiver<Progress>)>,
}

impl Crowd {
    /// Starts a leaf for each invitation, evenly over a time. Each one writes its first position as soon as it can. Without an
    /// interval, the leaves stay connected.
    pub(super) fn start(invitations: Vec<String>, over: Duration, interval: Option<Duration>) -> Self {
        let mut crowd = Self { tasks: JoinSet::new(), leaves: Vec::new() };
        let pause = over.div_f64(invitations.len() as f64);
        for (index, invitation) in invitations.into_iter().enumerate() {
            let ((position, positions), (progress, seen)) =
                (watch::channel(1), watch::channel(Progress::default()));
            crowd.leaves.push((position, seen));
            crowd.tasks.spawn(async move {
                tokio::time::sleep(pause.mul_f64(index as f64)).await;
                let name = leaf_name(index);
                let ended = async { Leaf::new(&name, &invitation, interval)?.run(positions, progress).await };
                ended.await.map_err(|error| format!("{name}: {error}").into())
            });
        }
        crowd
    }

    /// Returns the progress of each leaf. Fails if a leaf has failed.
    pub(super) fn progress(&mut self) -> Result<Vec<Progress>, Failed> {
        while let Some(ended) = self.tasks.try_join_next() {
            ended??;
        }
        Ok(self.leaves.iter().map(|(_, progress)| *progress.borrow()).collect())
    }

    /// Lets a leaf write the position with this number.
    pub(super) fn write_position(&self, index: usize, number: u64) {
        self.leaves[index].0.send_replace(number);
    }
}
