//! Reads the server-sent events of a node.

use bytes::Bytes;

use super::{ClientError, NodeResponse};

/// Longest line, in bytes. It can have a whole document.
const LINE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One block of a stream. A block that only keeps the connection alive has no field.
#[derive(Debug, Default)]
pub(crate) struct ServerEvent {
    /// The position after the event.
    pub(crate) id: Option<String>,
    /// The type; `None` for the change of a document.
    pub(crate) name: Option<String>,
    pub(crate) data: Option<String>,
}

/// Returns only whole events, so a position never comes without its change.
#[derive(Debug)]
pub(crate) struct ServerEvents {
    response: NodeResponse,
    unread: Bytes,
    line: Vec<u8>,
    event: ServerEvent,
}

impl ServerEvents {
    pub(crate) fn new(response: NodeResponse) -> Self {
        Self { response, unread: Bytes::new(), line: Vec::new(), event: ServerEvent::default() }
    }

    /// Waits for the next event; `None` at the end of the stream. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<ServerEvent>, ClientError> {
        while let Some(line) = self.next_line().await? {
            match line.split_once(": ") {
                Some(("id", id)) => self.event.id = Some(id.to_owned()),
                Some(("event", name)) => self.event.name = Some(name.to_owned()),
                Some(("data", data)) => self.event.data = Some(data.to_owned()),
                None if line.is_empty() => return Ok(Some(std::mem::take(&mut self.event))),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Returns the error for an event that no node sends.
    pub(crate) fn strange(&self) -> ClientError {
        self.response.strange()
    }

    async fn next_line(&mut self) -> Result<Option<String>, ClientError> {
        loop {
            let end = self.unread.iter().position(|byte| *byte == b'\n');
            self.line.extend_from_slice(&self.unread.split_to(end.map_or(self.unread.len(), |end| end + 1)));
            if end.is_some() {
                self.line.pop();
                return String::from_utf8(std::mem::take(&mut self.line))
                    .map(Some)
                    .map_err(|_| self.strange());
            }
            if self.line.len() > LINE_BYTES_MAX {
                return Err(self.strange());
            }
            let Some(piece) = self.response.piece().await? else { return Ok(None) };
            self.unread = piece;
        }
    }
}
