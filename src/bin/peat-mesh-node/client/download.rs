//! Reads an export or a backup, and checks its end: behind a proxy, a response that was cut off can end like a complete one.

use bytes::Bytes;
use reqwest::header::HeaderName;
use reqwest::{Body, Method};

use super::{Client, ClientError, NodeResponse};

/// The header that requests the mark. The node repeats it, unless a proxy has dropped it.
const END: HeaderName = HeaderName::from_static("peat-end");
/// What follows the last line of a complete download.
const END_MARK: &[u8] = b"#peat-mesh-end";

/// A response with lines, whose length is not known in advance.
#[derive(Debug)]
pub(crate) struct LinesDownload {
    pub(crate) response: NodeResponse,
    /// The last bytes so far, if they can be the start of the mark.
    held: Bytes,
    is_within_line: bool,
}

impl LinesDownload {
    pub(crate) async fn open(client: &Client, path: &str, media_type: &str) -> Result<Self, ClientError> {
        let headers = [(END, "mark".to_owned())];
        let response =
            client.soon(client.send(Method::GET, path, &headers, Body::default())).await?.good().await?;
        if !response.has_type(media_type) {
            return Err(response.foreign());
        }
        Ok(Self { response, held: Bytes::new(), is_within_line: false })
    }

    /// Returns the next piece, without the mark; `None` at the end of a complete download.
    pub(crate) async fn piece(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(new) = self.response.piece().await? else {
            let needs_no_mark = self.held.is_empty() && self.response.header(END).is_none();
            let is_whole = !self.is_within_line && (self.held == END_MARK || needs_no_mark);
            return if is_whole { Ok(None) } else { Err(self.response.cut_off()) };
        };
        let mut piece =
            if self.held.is_empty() { new } else { Bytes::from([&self.held[..], &new[..]].concat()) };
        let held_bytes = (1..=END_MARK.len()).find(|bytes| piece.ends_with(&END_MARK[..*bytes]));
        self.held = piece.split_off(piece.len() - held_bytes.unwrap_or_default());
        self.is_within_line = piece.last().map_or(self.is_within_line, |byte| *byte != b'\n');
        Ok(Some(piece))
    }
}
