//! Runs blocking work for all callers with one type of Tokio task. This is not part of the public API.
//!
//! Tokio's own `spawn_blocking` generates the whole machinery of a task again for each closure. With hundreds of closures,
//! that costs megabytes of code and minutes of compile time. Boxing the closure and its result costs two allocations instead.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{JoinError, JoinHandle};

/// A value whose type only the caller knows, so that the code that passes it on is compiled once.
#[derive(Debug)]
pub(crate) struct Erased(Box<dyn Any + Send>);

impl Erased {
    pub(crate) fn new<T: Send + 'static>(value: T) -> Self {
        Self(Box::new(value))
    }

    /// Returns the value, which must have been erased as a `T`.
    pub(crate) fn restore<T: 'static>(self) -> T {
        match self.0.downcast() {
            Ok(value) => *value,
            Err(_) => unreachable!("a value is restored as the type that was erased"),
        }
    }
}

/// Like [`tokio::task::spawn_blocking`], the work starts immediately, and continues if the returned task is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    BlockingTask { task: spawn_erased(Box::new(|| Erased::new(work()))), result: PhantomData }
}

#[expect(clippy::disallowed_methods, reason = "this is the one instance that all callers share")]
fn spawn_erased(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(work)
}

/// Completes with the result of blocking work, or with an error if the work panicked or the runtime stopped before it began.
#[derive(Debug)]
pub struct BlockingTask<T> {
    task: JoinHandle<Erased>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        poll_erased(&mut self.task, context).map_ok(Erased::restore)
    }
}

#[inline(never)]
fn poll_erased(task: &mut JoinHandle<Erased>, context: &mut Context<'_>) -> Poll<Result<Erased, JoinError>> {
    Pin::new(task).poll(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(spawn_blocking(|| vec!["done"]).await.unwrap(), ["done"]);
        assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_work_runs_although_its_task_is_dropped() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }
}
