//! A live query under a rule with `now()`.
//!
//! The reader gets a document only if the rule shows it at two times: when the node finds it, and when the reader takes it. For what
//! enters or leaves by time alone, a *review* compares the ids that the reader has with those that match, and sends the difference.
//! So the query names a hidden id only if the reader has had the document. If the ids need too much memory, the review is a reset.

mod held;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::DocId;
use peat_mesh_core::query::MayContinue;
use peat_mesh_core::store::Store;
use tokio::time::{Instant, sleep_until};

use self::held::HeldIds;
use super::LiveEvent;
use super::late_work::LateWork;
use super::result::LiveResult;
use crate::error::ReadError;

/// Time between two reviews, in milliseconds. It is random, because all clients connect at once after a restart.
const REVIEW_AFTER_MS: Range<u64> = 7 * 60_000..14 * 60_000;
/// Ids that a review reads at a time.
const PAGE_IDS_COUNT: usize = if cfg!(test) { 2 } else { 256 };

/// Returns when a result that is read now must be read again.
pub(super) fn next_review() -> Instant {
    Instant::now() + Duration::from_millis(rand::random_range(REVIEW_AFTER_MS))
}

/// The last step before the reader of a whole result. A window knows its ids itself.
#[derive(Debug)]
pub(super) struct TimedReader {
    held: HeldIds,
    /// The event that waits for the check of the rule.
    waiting: Option<LiveEvent>,
    review: Option<Review>,
    review_at: Instant,
    /// Whether the reader has had [`LiveEvent::Ready`]. The events of a review have cursors, so none can come in a snapshot.
    is_ready: bool,
    /// Whether the last event is one of the result, which also knows its author and its cause.
    pub(super) is_passed_on: bool,
}

/// A walk through the matching and the held ids, in their order.
#[derive(Debug, Default)]
struct Review {
    /// The last matching id that was compared.
    after: Option<DocId>,
    /// The next matching ids.
    page: VecDeque<DocId>,
    is_last_page: bool,
}

impl TimedReader {
    /// Returns `None` if the rule does not depend on the time. A reader that `reads_itself` gets no snapshot, but can have all
    /// documents that match. A first review then only notes their ids.
    pub(super) fn of(result: &LiveResult, reads_itself: bool) -> Option<Box<Self>> {
        result.is_timed().then(|| {
            Box::new(Self {
                held: HeldIds::new(Arc::clone(&result.node().shared().live.held_bytes)),
                waiting: None,
                review: reads_itself.then(Review::default),
                review_at: next_review(),
                is_ready: false,
                is_passed_on: false,
            })
        })
    }

    /// Waits for the next event. After [`LiveEvent::Reset`], the caller must replace this reader. Cancel safe.
    pub(super) async fn next(
        &mut self,
        result: &mut LiveResult,
        mut late_work: Option<&mut LateWork>,
    ) -> Result<LiveEvent, ReadError> {
        loop {
            if let Some(event) = self.judge(result).await? {
                return Ok(event);
            }
            if self.review.is_some() {
                self.waiting = self.next_difference(result).await?;
                self.is_passed_on = false;
                continue;
            }
            let next = async {
                match &mut late_work {
                    Some(late_work) => late_work.next(result).await,
                    None => result.next().await,
                }
            };
            tokio::select! {
                biased;
                () = sleep_until(self.review_at), if self.is_ready => {
                    (self.review, self.review_at) = (Some(Review::default()), next_review());
                }
                event = next => (self.waiting, self.is_passed_on) = (Some(event?), true),
            }
        }
    }

    /// Returns what the reader gets of the waiting event at this moment. Cancel safe.
    async fn judge(&mut self, result: &LiveResult) -> Result<Option<LiveEvent>, ReadError> {
        match &self.waiting {
            Some(LiveEvent::Enter(found, _) | LiveEvent::Update(found, _)) => {
                if result.shows_now(&found.doc, &found.json).await? {
                    self.held.insert(found.doc.key());
                } else {
                    result.node().drop_answer();
                    let was_held = self.held.remove(found.doc.key());
                    self.waiting = was_held.then(|| LiveEvent::Leave(found.doc.clone(), result.cursor()));
                    self.is_passed_on = false;
                }
            }
            Some(event @ LiveEvent::Leave(doc, _)) => {
                let may_know = self.held.remove(doc.key()) || !result.is_hidden(event);
                self.waiting.take_if(|_| !may_know);
            }
            Some(LiveEvent::Ready(_)) => self.is_ready = true,
            Some(LiveEvent::Position(_) | LiveEvent::Reset) | None => {}
        }
        Ok(self.waiting.take())
    }

    /// Continues the review up to its next event, or ends it. Cancel safe.
    async fn next_difference(&mut self, result: &mut LiveResult) -> Result<Option<LiveEvent>, ReadError> {
        while let Some(review) = self.review.as_mut().filter(|_| !self.held.has_overflowed) {
            if review.page.is_empty() && !review.is_last_page {
                review.page = matching_ids(result, review.after.clone()).await?;
                review.is_last_page = review.page.len() < PAGE_IDS_COUNT;
            }
            let matching = review.page.front();
            if let Some(held) = self.held.next_after(review.after.as_ref().map(DocId::key))
                && matching.is_none_or(|matching| held < matching.key())
            {
                return Ok(Some(LiveEvent::Leave(DocId::new(result.collection(), held)?, result.cursor())));
            }
            let Some(matching) = matching else { break };
            let mut entered = None;
            if !self.is_ready {
                self.held.insert(matching.key());
            } else if !self.held.contains(matching.key()) {
                entered = result.settled_document(matching.clone()).await?;
            }
            review.after = review.page.pop_front();
            if let Some(entered) = entered {
                return Ok(Some(LiveEvent::Enter(entered, Some(result.cursor()))));
            }
        }
        self.review = None;
        if self.held.has_overflowed && self.is_ready {
            result.reset()?;
        }
        Ok(None)
    }
}

/// Reads a page of the ids that match now.
async fn matching_ids(result: &LiveResult, after: Option<DocId>) -> Result<VecDeque<DocId>, ReadError> {
    let selection = result.selection();
    let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
        let mut page = VecDeque::new();
        selection.for_each(store, after.as_ref().map(DocId::key), may_continue, &mut |stored| {
            page.push_back(stored.doc);
            if page.len() < PAGE_IDS_COUNT { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(page)
    };
    result.query(read).await
}
