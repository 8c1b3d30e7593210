//! The change stream, with and without a query: first the past, and then the present.
//!
//! Past changes come from the change index of the store, page by page. Then a subscription takes over. A reader that is too slow
//! for its subscription goes back to the index, which has the newest change of each document. So a reader uses at most the
//! memory of one page and of its subscription.
//!
//! No change is lost between the two: each page is read after subscribing, and a change is published after its commit.
//! A change that arrives both ways has the same sequence number.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt;
use peat_mesh_core::gaps::{Gaps, ReadPosition};
use peat_mesh_core::store::{DocumentChange, Store, StoreError};
use tokio::sync::watch;

use crate::error::ReadError;
use crate::node::Node;
use crate::node::lives::{Cursor, Resume};

/// Changes read from the index at a time.
pub(super) const PAGE_CHANGES_COUNT: usize = 256;

/// Returns a test for the past changes that a reader needs. A first copy has never had the documents that expired long before it
/// began, and they can be millions.
pub(super) fn needed_after(
    store: &dyn Store,
    at: ReadPosition,
) -> Result<impl Fn(&DocumentChange) -> bool, StoreError> {
    let unneeded_seq = if at.seq < at.began_seq { store.long_ended_seq()?.min(at.began_seq) } else { 0 };
    Ok(move |change: &DocumentChange| change.seq > unneeded_seq || !change.is_expired())
}

/// Selects the changes for one reader. Both methods must be cancel safe.
pub(super) trait Subscription {
    type Item;

    /// Reads a page of the change index after a position.
    async fn past(&mut self, node: &Node, after: ReadPosition) -> Result<PastPage<Self::Item>, ReadError>;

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
    /// Documents have vanished or appeared without a change. The stream continues at the start.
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
    /// All changes up to this position were returned, or are not selected.
    at: ReadPosition,
    tense: Tense<S::Item>,
    /// The collection of the reader; `None` for all.
    collection: Option<String>,
    gaps: watch::Receiver<Arc<Gaps>>,
    /// Whether the store had forgotten a delete when the stream last moved back. A leaf does that for each document that it drops.
    has_removals: bool,
}

impl<S: Subscription> ChangeStream<S> {
    /// Opens a stream that begins with the next change.
    pub(super) fn open(node: &Node, collection: Option<String>, subscription: S) -> Result<Self, ReadError> {
        let (gaps, at) = (node.shared().changes.gaps(), ReadPosition::default());
        let mut stream = Self {
            node: node.detached(),
            subscription,
            at,
            tense: Tense::Present,
            collection,
            gaps,
            has_removals: false,
        };
        stream.at.seq = stream.last_seq()?;
        Ok(stream)
    }

    /// Returns the last sequence number of a change or a gap.
    fn last_seq(&self) -> Result<u64, ReadError> {
        // A gap is published after the changes before it, and before those after it are made.
        let gap_seq = self.gaps.borrow().last_seq(None);
        Ok(self.node.shared().store()?.last_seq()?.max(gap_seq))
    }

    /// Moves a new stream back to a position. Returns `false` if the reader cannot continue there.
    pub(super) fn resume(&mut self, position: Resume) -> Result<bool, ReadError> {
        let Some(mut at) = self.node.shared().lives.find(position, self.at.seq) else { return Ok(false) };
        if at.seq == 0 {
            at.began_seq = self.at.seq;
        } else if self.has_lost(at)? {
            return Ok(false);
        }
        if at.seq < self.at.seq {
            self.move_back(at)?;
        }
        Ok(true)
    }

    /// Moves the stream to the start, for a reader without documents.
    pub(super) fn begin_again(&mut self) -> Result<(), ReadError> {
        let began_seq = self.last_seq()?;
        self.move_back(ReadPosition { seq: 0, began_seq })
    }

    fn move_back(&mut self, at: ReadPosition) -> Result<(), ReadError> {
        self.has_removals = self.node.shared().store()?.removed_seq(None)? > 0;
        self.at = at;
        self.catch_up();
        Ok(())
    }

    fn has_lost(&self, at: ReadPosition) -> Result<bool, ReadError> {
        let gaps = Arc::clone(&self.gaps.borrow());
        Ok(gaps.has_lost(&*self.node.shared().store()?, self.collection.as_deref(), at)?)
    }

    /// Returns whether a gap has come since the last call, and concerns the reader.
    fn has_new_gap(&mut self) -> bool {
        let gaps = self.gaps.borrow_and_update();
        gaps.has_changed() && gaps.has_passed(self.collection.as_deref(), self.at)
    }

    /// Continues in the change index, up to [`Streamed::CaughtUp`].
    pub(super) fn catch_up(&mut self) {
        self.tense = Tense::Behind;
    }

    pub(super) fn may_have_gaps(&self) -> bool {
        self.has_removals || self.gaps.borrow().are_possible()
    }

    pub(super) fn seq(&self) -> u64 {
        self.at.seq
    }

    pub(super) fn cursor(&self) -> Cursor {
        // Without gaps, all readers get the same cursor for a change.
        let began_seq = if self.may_have_gaps() { self.at.began_seq } else { 0 };
        self.node.shared().lives.cursor(ReadPosition { began_seq, ..self.at })
    }

    /// Waits for the next change. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Streamed<S::Item>, ReadError> {
        loop {
            if let Some(streamed) = self.next_in_memory().await {
                return Ok(streamed);
            }
            let page = self.subscription.past(&self.node, self.at).await?;
            if self.has_lost(self.at)? {
                self.begin_again()?;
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
                        let (end, is_last) = (page.end, page.is_last);
                        // A complete first copy has passed the gaps that came before it, also those after the last change.
                        self.advance(if is_last { end.max(self.at.began_seq) } else { end })?;
                        self.tense = if is_last { Tense::Present } else { Tense::Behind };
                        return is_last.then_some(Streamed::CaughtUp);
                    }
                },
                Tense::Present => {
                    let mut gaps = self.gaps.clone();
                    let next = tokio::select! {
                        biased;
                        next = self.subscription.present(&self.node) => next,
                        Ok(()) = gaps.changed() => {
                            self.advance(self.at.seq)?;
                            continue;
                        }
                    };
                    let Some(next) = next else {
                        self.catch_up();
                        return Some(Streamed::FellBehind);
                    };
                    next
                }
            };
            if seq > self.at.seq {
                self.advance(seq)?;
                return Some(Streamed::Item(item));
            }
        }
    }

    /// Moves the position forward. Returns `None` instead if the reader has passed a gap: the next page then reports the loss.
    fn advance(&mut self, seq: u64) -> Option<()> {
        if self.has_new_gap() {
            self.catch_up();
            return None;
        }
        self.at.seq = seq;
        Some(())
    }
}
