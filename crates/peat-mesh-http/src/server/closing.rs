//! The end of keep-alive connections and of running bodies, and whether a connection has a request.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Response, StatusCode, header};
use futures_util::{StreamExt, stream};
use hyper::body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::places::Place;

/// Returns a body that fails when `ended` completes, so that its reader does not mistake a part for the whole.
pub(super) fn fail_when(body: Body, ended: impl Future<Output = io::Error> + Send + 'static) -> Body {
    let mut pieces = body.into_data_stream().take_until(Box::pin(ended));
    Body::from_stream(stream::poll_fn(move |cx| {
        let piece = std::task::ready!(pieces.poll_next_unpin(cx));
        Poll::Ready(piece.or_else(|| pieces.take_result().map(|error| Err(axum::Error::new(error)))))
    }))
}

/// Decides when a keep-alive connection is closed after the node has begun to stop.
///
/// Responses have `Connection: close` from then on, so that no client sends its next request on a closed connection.
#[derive(Debug, Clone)]
pub(super) struct Closing {
    stopping: CancellationToken,
    /// How long the connection stays open without a request once the node stops.
    idle: Duration,
    /// Has a permit while no response is being sent. HTTP/1 handles one request after the other.
    unanswered: Arc<Semaphore>,
    place: Arc<Place>,
}

impl Closing {
    pub(super) fn new(stopping: CancellationToken, idle: Duration, place: Place) -> Self {
        Self { stopping, idle, unanswered: Arc::new(Semaphore::new(1)), place: Arc::new(place) }
    }

    /// Returns the place of the connection.
    pub(super) fn place(&self) -> &Arc<Place> {
        &self.place
    }

    /// Waits for a step of a connection that has no request yet, unless it must be closed.
    pub(super) async fn unless_due<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        tokio::select! {
            biased;
            done = step => Ok(done),
            () = self.place.lost() => Err(io::ErrorKind::ConnectionAborted.into()),
            () = self.due() => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Waits until the node stops and the connection was idle for a moment. Then it can be closed.
    pub(super) async fn due(&self) {
        self.stopping.cancelled().await;
        // A response that began before the stop does not have `Connection: close`.
        drop(self.unanswered.acquire().await);
        tokio::time::sleep(self.idle).await;
    }

    /// Returns the response, with `Connection: close` if the node is stopping.
    pub(super) async fn announce(
        self,
        answer: impl Future<Output = Result<Response<Body>, Infallible>>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let permit = self.unanswered.try_acquire_owned().ok();
        let request = OpenRequest::new(self.place);
        let mut answer = answer.await?;
        if self.stopping.is_cancelled() && answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            answer.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(answer.map(|body| ResponseBody { body, _permit: permit, _request: request }))
    }
}

/// The body of a response. Dropping it, after the last byte, marks the connection as idle.
#[derive(Debug)]
pub(super) struct ResponseBody {
    body: Body,
    _permit: Option<OwnedSemaphorePermit>,
    _request: OpenRequest,
}

/// A request that is not answered yet.
#[derive(Debug)]
struct OpenRequest(Arc<Place>);

impl OpenRequest {
    fn new(place: Arc<Place>) -> Self {
        place.set_idle(false);
        Self(place)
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
        let place = crate::places::Places::new(1).take("client").unwrap();
        let closing = Closing::new(stopping.clone(), idle, place);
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
