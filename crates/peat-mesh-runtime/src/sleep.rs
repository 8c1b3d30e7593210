//! What the parts of a leaf with a sync interval share: whether it sleeps, and who needs its hub.

use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::sync::SleepView;
use tokio::sync::watch;

/// The schedule as the driver has last published it, and the callers that wait for a hub.
#[derive(Debug, Clone, Default)]
pub struct SleepHandle(Arc<SleepState>);

#[derive(Debug, Default)]
struct SleepState {
    is_leaf: bool,
    /// `None` unless this node is a leaf with a sync interval.
    view: watch::Sender<Option<SleepView>>,
    /// Each [`HubNeed`] is a receiver, so the channel counts them.
    needs: watch::Sender<()>,
    needed: tokio::sync::Notify,
}

/// Makes a leaf with a sync interval connect, and keeps it connected until this is dropped.
#[derive(Debug)]
pub(crate) struct HubNeed {
    _counted: watch::Receiver<()>,
}

impl SleepHandle {
    pub(crate) fn new(is_leaf: bool) -> Self {
        Self(Arc::new(SleepState { is_leaf, ..SleepState::default() }))
    }

    pub(crate) fn view(&self) -> Option<SleepView> {
        self.0.view.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<SleepView>> {
        self.0.view.subscribe()
    }

    pub(crate) fn publish(&self, view: Option<SleepView>) {
        self.0.view.send_if_modified(|old| std::mem::replace(old, view.clone()) != view);
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.0.view.borrow().as_ref().is_some_and(|view| view.is_asleep)
    }

    /// Returns at once unless this node sleeps.
    pub(crate) async fn until_awake(&self) {
        // This handle keeps the sender.
        let _ = self.watch().wait_for(|view| view.as_ref().is_none_or(|view| !view.is_asleep)).await;
    }

    /// Never returns on a node without a sync interval.
    pub(crate) async fn until_asleep(&self) {
        let _ = self.watch().wait_for(|view| view.as_ref().is_some_and(|view| view.is_asleep)).await;
    }

    pub(crate) fn is_backing_off(&self) -> bool {
        self.0.view.borrow().as_ref().is_some_and(|view| view.is_backing_off)
    }

    /// Waits until this node may look up a host name: never while it sleeps, and once per search while it is backing off. `last` is
    /// the result of the previous call for that name.
    pub(crate) async fn until_may_look_up(&self, last: Option<u64>) -> Option<u64> {
        let allows =
            |view: &SleepView| !view.is_asleep && (!view.is_backing_off || Some(view.searches_count) != last);
        let mut views = self.watch();
        let view = views.wait_for(|view| view.as_ref().is_none_or(allows)).await.ok()?;
        view.as_ref().map(|view| view.searches_count)
    }

    /// Returns `None` unless this node is a leaf. The need also counts without a sync interval, because that of a group arrives only
    /// with the first connection after a start.
    pub(crate) fn need_hub(&self) -> Option<HubNeed> {
        self.0.is_leaf.then_some(())?;
        let need = HubNeed { _counted: self.0.needs.subscribe() };
        self.0.needed.notify_one();
        Some(need)
    }

    /// Works like [`SleepHandle::need_hub`], and waits until a hub has accepted this leaf or all have failed.
    pub(crate) async fn connect(&self, timeout: Duration) -> Option<HubNeed> {
        let need = (!timeout.is_zero()).then(|| self.need_hub()).flatten()?;
        let is_settled = |view: &Option<SleepView>| {
            view.as_ref().is_none_or(|it| !it.is_asleep && !it.is_backing_off && !it.is_connecting)
        };
        let _ = tokio::time::timeout(timeout, self.watch().wait_for(is_settled)).await;
        Some(need)
    }

    /// Waits until the first need begins, or with `is_needed`, until the last one has ended.
    pub(crate) async fn until_need_changes(&self, is_needed: bool) {
        if is_needed {
            return self.0.needs.closed().await;
        }
        while self.0.needs.is_closed() {
            self.0.needed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn need_counts_before_a_leaf_knows_its_interval() {
        let sleep = SleepHandle::new(true);
        let need = sleep.need_hub();
        assert!(sleep.until_need_changes(false).now_or_never().is_some());
        assert!(sleep.until_need_changes(true).now_or_never().is_none());
        drop(need);
        assert!(sleep.until_need_changes(true).now_or_never().is_some());
        assert!(SleepHandle::new(false).need_hub().is_none());
    }
}
