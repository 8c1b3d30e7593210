//! What responses of many routes have in common, and the files of an app.

pub(crate) mod annotations;
pub(crate) mod caching;
pub(crate) mod compression;
pub(crate) mod download;
pub(crate) mod files;

use std::io;
use std::task::Poll;

use axum::body::Body;
use futures_util::{StreamExt, stream};

/// Returns a body that fails when `ended` completes, so that its reader does not mistake a part for the whole.
pub(crate) fn fail_when(body: Body, ended: impl Future<Output = io::Error> + Send + 'static) -> Body {
    let mut pieces = body.into_data_stream().take_until(Box::pin(ended));
    Body::from_stream(stream::poll_fn(move |cx| {
        let piece = std::task::ready!(pieces.poll_next_unpin(cx));
        Poll::Ready(piece.or_else(|| pieces.take_result().map(|error| Err(axum::Error::new(error)))))
    }))
}
