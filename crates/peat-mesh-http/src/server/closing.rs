//! The end of keep-alive connections, and whether a connection has a request.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Response, StatusCode, header};
use hyper::body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::clients::limiter::Permit;

/// Decides when a keep-alive connection is closed after the node has begun to stop.
///
/// Responses have `Connection: close` from then on, so that no client sends its next request on a closed connection.
#[derive(Debug, Clone)]
pub(crate) struct Closing {
    stopping: CancellationToken,
    /// How long the connection stays open without a request once the node stops.
    idle: Duration,
    /// Can be acquired while no response is being sent. HTTP/1 handles one request after the other.
    unanswered: Arc<Semaphore>,
    permit: Arc<Permit>,
}

impl Closing {
    pub(crate) fn new(stopping: CancellationToken, idle: Duration, permit: Permit) -> Self {
        Self { stopping, idle, unanswered: Arc::new(Semaphore::new(1)), permit: Arc::new(permit) }
    }

    /// Returns the permit of the connection.
    pub(crate) fn permit(&self) -> &Arc<Permit> {
        &self.permit
    }

    /// Waits for a step of a connection that has no request yet, unless it must be closed.
    pub(crate) async fn unless_due<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        tokio::select! {
            biased;
            done = step => Ok(done),
            () = self.permit.lost() => Err(io::ErrorKind::ConnectionAborted.into()),
            () = self.due() => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Waits until the node stops and the connection was idle for a moment. Then it can be closed.
    pub(crate) async fn due(&self) {
        self.stopping.cancelled().await;
        // A response that began before the stop does not have `Connection: close`.
        drop(self.unanswered.acquire().await);
        tokio::time::sleep(self.idle).await;
    }

    /// Returns the response, with `Connection: close` if the node is stopping.
    pub(crate) async fn announce(
        self,
        answer: impl Future<Output = Result<Response<Body>, Infallible>>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let answering = self.unanswered.try_acquire_owned().ok();
        let request = OpenRequest::new(self.permit);
        let mut answer = answer.await?;
        if self.stopping.is_cancelled() && answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(answer.map(|body| ResponseBody { body, _answering: answering, _request: request }))
    }
}

/// The body of a response. Dropping it, after the last byte, marks the connection as idle.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    body: Body,
    _answering: Option<OwnedSemaphorePermit>,
    _request: OpenRequest,
}

/// A request that is not answered yet.
#[derive(Debug)]
struct OpenRequest(Arc<Permit>);

impl OpenRequest {
    fn new(permit: Arc<Permit>) -> Self {
        permit.set_idle(false);
        Self(permit)
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.set_idle(true);
    }
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    async fn answer(closing: &Closing) -> Response<ResponseBody> {
        closing.clone().announce(async { Ok(Response::new(Body::from("all"))) }).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_is_closed_soon_after_the_last_response() {
        let idle = Duration::from_millis(100);
        let stopping = CancellationToken::new();
        let permit = crate::clients::limiter::FairLimiter::new(1).take("client").unwrap();
        let closing = Closing::new(stopping.clone(), idle, permit);
        let first = answer(&closing).await;
        assert!(first.headers().is_empty());
        stopping.cancel();
        assert!(timeout(Duration::from_secs(60), closing.due()).await.is_err(), "the answer is not sent yet");
        drop(first);
        let started = Instant::now();
        closing.due().await;
        assert_eq!(started.elapsed(), idle);
        assert_eq!(answer(&closing).await.headers()[header::CONNECTION], "close");
    }
}
