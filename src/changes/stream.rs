//! The change stream, with and without a query: first the past, and then the present.
//!
//! Past changes come from the change index of the store, page by page. Then a subscription takes over. A reader that is too slow
//! for its subscription goes back to the index, which has the newest change of each document. So a reader uses at most the
//! memory of one page and of its subscription.
//!
//! No change is lost between the two: each page is read after subscribing, and a change is published after its commit.
//! A change that arrives both ways has the same sequence number.

use std::collections::VecDeque;

use futures_util::FutureExt;
use peat_mesh_core::id::row_shelf;

use crate::error::ReadError;
use crate::node::Node;
use crate::node::lives::{Cursor, Resume};

/// Changes read from the index at a time.
pub(super) const PAGE_CHANGES_COUNT: usize = 256;

/// Selects the changes for one reader. Both methods must be cancel safe.
pub(super) trait Subscription {
    type Item;

    /// Reads a page of the change index after a sequence number.
    async fn past(&mut self, node: &Node, after: u64) -> Result<PastPage<Self::Item>, ReadError>;

    /// Waits for the next change and its sequence number. `None`: changes were missed.
    async fn present(&mut self, node: &Node) -> Option<(u64, Self::Item)>;
}

/// A part of the change index.
#[derive(Debug)]
pub(super) struct PastPage<T> {
    /// The selected changes with their sequence numbers.
    pub(super) items: VecDeque<(u64, T)>,
    /// The last sequence number that was read.
    pub(super) end: u64,
    pub(super) is_last: bool,
}

/// What a [`ChangeStream`] returns.
#[derive(Debug)]
pub(super) enum Streamed<T> {
    Item(T),
    /// The reader was too slow, and continues in the change index.
    FellBehind,
    /// The change index has no more changes.
    CaughtUp,
    /// The change index no longer has a delete that the reader has missed. The stream continues at the start.
    Lost,
}

#[derive(Debug)]
enum Tense<T> {
    /// The next page of the index must be read.
    Behind,
    Past(PastPage<T>),
    Present,
}

/// Returns each change of a subscription once, in the order of the commits.
#[derive(Debug)]
pub(super) struct ChangeStream<S: Subscription> {
    pub(super) node: Node,
    pub(super) subscription: S,
    /// All changes up to this sequence number were returned, or are not selected.
    at: u64,
    tense: Tense<S::Item>,
    /// The collection of the reader; `None` for all.
    collection: Option<String>,
    /// The last sequence number when the reader began at the start. It needs no delete before this.
    began_at: u64,
}

impl<S: Subscription> ChangeStream<S> {
    /// Opens a stream that begins with the next change.
    pub(super) fn open(node: &Node, collection: Option<String>, subscription: S) -> Result<Self, ReadError> {
        let at = node.shared().store()?.last_seq()?;
        Ok(Self { node: node.detached(), subscription, at, tense: Tense::Present, collection, began_at: 0 })
    }

    /// Moves a new stream back to a position. Returns `false` if the store does not know the position.
    pub(super) fn resume(&mut self, position: Resume) -> bool {
        let Some(seq) = self.node.shared().lives.find(position, self.at) else { return false };
        if seq == 0 {
            self.began_at = self.at;
        } else if matches!(self.removed_seq(), Ok(removed) if removed > seq) {
            return false;
        }
        if seq < self.at {
            self.at = seq;
            self.catch_up();
        }
        true
    }

    /// Returns the newest change for this reader that the change index has dropped.
    fn removed_seq(&self) -> Result<u64, ReadError> {
        let (store, name) = (self.node.shared().store()?, self.collection.as_deref());
        Ok(store.removed_seq(name)?.max(store.removed_seq(name.map(row_shelf).as_deref())?))
    }

    /// Continues in the change index, up to [`Streamed::CaughtUp`].
    pub(super) fn catch_up(&mut self) {
        self.tense = Tense::Behind;
    }

    pub(super) fn cursor(&self) -> Cursor {
        self.node.shared().lives.cursor(self.at)
    }

    /// Waits for the next change. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Streamed<S::Item>, ReadError> {
        loop {
            if let Some(streamed) = self.next_in_memory().await {
                return Ok(streamed);
            }
            let page = self.subscription.past(&self.node, self.at).await?;
            if self.removed_seq()? > self.at.max(self.began_at) {
                (self.at, self.began_at) = (0, self.node.shared().store()?.last_seq()?);
                return Ok(Streamed::Lost);
            }
            self.tense = Tense::Past(page);
        }
    }

    /// Returns the next change if it can be returned without waiting.
    pub(super) fn try_next(&mut self) -> Option<Streamed<S::Item>> {
        tokio::task::coop::unconstrained(self.next_in_memory()).now_or_never().flatten()
    }

    /// Returns `None` if a page must be read first.
    async fn next_in_memory(&mut self) -> Option<Streamed<S::Item>> {
        loop {
            let (seq, item) = match &mut self.tense {
                Tense::Behind => return None,
                Tense::Past(page) => match page.items.pop_front() {
                    Some(next) => next,
                    None => {
                        let is_last = page.is_last;
                        self.at = page.end;
                        self.tense = if is_last { Tense::Present } else { Tense::Behind };
                        return is_last.then_some(Streamed::CaughtUp);
                    }
                },
                Tense::Present => match self.subscription.present(&self.node).await {
                    Some(next) => next,
                    None => {
                        self.catch_up();
                        return Some(Streamed::FellBehind);
                    }
                },
            };
            if seq > self.at {
                self.at = seq;
                return Some(Streamed::Item(item));
            }
        }
    }
}
