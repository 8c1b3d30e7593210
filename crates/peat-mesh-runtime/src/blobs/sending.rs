//! Tracks the blob data that this node is sending, so that a leaf neither hangs up in the middle of it, nor lets it delay the
//! documents of a stop.

use tokio::sync::watch;

#[derive(Debug, Default)]
pub(super) struct RunningResponses {
    /// Each running response has a receiver, so the channel counts them.
    running: watch::Sender<()>,
    is_held: watch::Sender<bool>,
}

impl RunningResponses {
    /// Runs a response as soon as responses are not held. Returns `None` if [`RunningResponses::hold`] has interrupted it.
    pub(super) async fn run<T>(&self, response: impl Future<Output = T>) -> Option<T> {
        let mut is_held = self.is_held.subscribe();
        // `self` has the sender, so neither wait fails.
        let _ = is_held.wait_for(|is_held| !is_held).await;
        let _counted = self.running.subscribe();
        tokio::select! {
            done = response => Some(done),
            _ = is_held.wait_for(|is_held| *is_held) => None,
        }
    }

    pub(super) fn is_any_running(&self) -> bool {
        !self.running.is_closed()
    }

    pub(super) async fn until_none_runs(&self) {
        self.running.closed().await;
    }

    /// Interrupts the running responses, and makes new ones wait for [`RunningResponses::release`].
    pub(super) fn hold(&self) {
        self.is_held.send_replace(true);
    }

    pub(super) fn release(&self) {
        self.is_held.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn hold_interrupts_a_response_and_delays_the_next_one() {
        let responses = RunningResponses::default();
        let mut first = pin!(responses.run(pending::<()>()));
        assert!((&mut first).now_or_never().is_none() && responses.is_any_running());
        responses.hold();
        assert_eq!(first.now_or_never(), Some(None));
        let mut second = pin!(responses.run(ready(())));
        assert!((&mut second).now_or_never().is_none() && !responses.is_any_running());
        responses.release();
        assert_eq!(second.now_or_never(), Some(Some(())));
    }
}
