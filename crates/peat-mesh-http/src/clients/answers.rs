//! Sends large results in pieces, and frees their memory when the client has read them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use peat_mesh_core::limits;
use peat_mesh_runtime::Node;
use peat_mesh_runtime::for_http::UnsentAnswer;

pub(crate) const READ_TOO_SLOWLY: &str =
    "the client has read too slowly, and other clients needed the memory";

/// Lets the body of a response count for the account of its request.
pub(crate) fn counted(node: &Node, response: Response) -> Response {
    let bytes = response.body().size_hint().exact();
    if bytes.is_some_and(|bytes| bytes <= limits::SMALL_READ_BYTES_MAX as u64) {
        node.drop_answer();
        return response;
    }
    response.map(|body| Body::new(CountedBody { node: node.clone(), body, unsent: None }))
}

struct CountedBody {
    node: Node,
    body: Body,
    /// The rest of the last frame of `body`.
    unsent: Option<UnsentAnswer>,
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        loop {
            if let Some(unsent) = &mut self.unsent {
                let piece = unsent.next_piece();
                self.unsent.take_if(|unsent| unsent.bytes_left() == 0);
                let lost = || axum::Error::new(io::Error::other(READ_TOO_SLOWLY));
                return Poll::Ready(Some(piece.map(Frame::data).ok_or_else(lost)));
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
            let text = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            self.unsent = text.and_then(|text| self.node.send_answer(text));
            if self.unsent.is_none() {
                return Poll::Ready(frame);
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.unsent.as_ref().map_or(0, |unsent| unsent.bytes_left() as u64);
        self.body.size_hint().exact().map(|bytes| SizeHint::with_exact(bytes + unsent)).unwrap_or_default()
    }
}
