//! Shows a progress bar for each node, driven by the changes of that node.

use std::collections::HashSet;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use peat_mesh::{Change, Changes, Node, ReadError};
use serde_json::Value;
use tokio::task::JoinSet;

/// Counts the documents of one collection on each node.
#[derive(Debug)]
pub(super) struct DemoProgress {
    nodes: JoinSet<()>,
}

impl DemoProgress {
    /// Starts to count. `count` is the number of documents that each node must get.
    pub(super) async fn start(nodes: &[Node], collection: &str, count: u64) -> Result<Self, ReadError> {
        let bars = MultiProgress::new();
        let style = ProgressStyle::with_template("  {prefix:<8} {bar:40} {pos:>4}/{len} {elapsed_precise}")
            .unwrap_or_else(|_| ProgressStyle::default_bar());
        let mut followers = JoinSet::new();
        for node in nodes {
            let bar = ProgressBar::new(count).with_style(style.clone()).with_prefix(node.name().to_string());
            let changes = node.collection::<Value>(collection)?.changes().since_seq(0).await?;
            followers.spawn(follow(changes, bars.add(bar), count));
        }
        Ok(Self { nodes: followers })
    }

    /// Waits until every node has all documents.
    pub(super) async fn all_arrived(&mut self) {
        while self.nodes.join_next().await.is_some() {}
    }
}

async fn follow(mut changes: Changes, bar: ProgressBar, count: u64) {
    let mut seen = HashSet::new();
    while (seen.len() as u64) < count {
        match changes.next().await {
            Ok(Some(Change::Put(document, _))) => _ = seen.insert(document.doc),
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => return,
        }
        bar.set_position(seen.len() as u64);
    }
    bar.finish();
}
