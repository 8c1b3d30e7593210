//! The lines of an import: reads a request body, and returns groups of writes that become one commit each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use peat_mesh_core::limits;
use peat_mesh_runtime::{History, Node, Write};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep, timeout_at};
use utoipa::ToSchema;

use super::pending::{LineGroup, PendingWrite};
use super::reflow::{MARK, as_lines};
use crate::clients::repeats::BulkKey;
use crate::error::ApiError;
use crate::limits::BODY_STALL_SECS_MAX;
use crate::request::deadlines::parse_time;
use crate::spreadsheet::{READABLE_FORMATS, binary_format};

/// How long a line waits for more lines before its commit begins, in milliseconds.
const GROUP_WAIT_MS: u64 = 500;
/// Most bytes of a line besides its document.
const LINE_REST_BYTES_MAX: usize = 1024;
/// How long an import continues after the node has begun to stop, in seconds. Short imports can finish in this time.
const STOPPING_SECS: u64 = 2;
/// The remedy for a table that was sent as lines.
const TABLE: &str = "for CSV, Excel, GeoJSON or plain objects, set collection (--collection NAME)";

/// A line of an import or export.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Line<'a> {
    collection: String,
    id: String,
    #[serde(borrow)]
    #[schema(value_type = Object)]
    document: &'a RawValue,
    /// When the document expires (RFC 3339), or null if it never does. If you omit this field, the
    /// collection's `ttl` applies. A line that has already expired is skipped. In a collection with history,
    /// the remaining documents do not expire, and the report says so in a note.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<String>)]
    expires_at: Option<Option<String>>,
    /// The `version` and the time (`at`), as written to a leaf's file of replaced content. An import ignores
    /// this field.
    #[serde(default, rename = "replaced")]
    #[schema(value_type = Option<Object>)]
    _replaced: Option<IgnoredAny>,
}

/// Tells a member that is null from a missing one.
fn present<'de, D: Deserializer<'de>>(member: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(member).map(Some)
}

/// The lines of a request body that are not in a group yet.
pub(super) struct Lines {
    node: Node,
    /// Whether the caller may create oversized documents.
    is_admin: bool,
    key: Option<Arc<BulkKey>>,
    is_key_checked: bool,
    body: BodyDataStream,
    text: Vec<u8>,
    /// Number of bytes at the start of `text` that have no line end.
    searched: usize,
    /// The number of the next line, counted from 1.
    number: u64,
    /// Whether the current line is too long, so that its rest is discarded.
    is_too_long: bool,
    /// How the body ended; `None` while more can come.
    end: Option<Result<(), ApiError>>,
    /// Completes when the import must end because the node stops.
    stop: BoxFuture<'static, ()>,
}

impl Lines {
    pub(super) fn new(node: Node, body: Body, key: Option<BulkKey>) -> Self {
        let stopping = node.stopping();
        let stop = Box::pin(async move {
            stopping.cancelled().await;
            sleep(Duration::from_secs(STOPPING_SECS)).await;
        });
        let body = as_lines(body).into_data_stream();
        Self {
            is_admin: node.check_admin().is_ok(),
            node,
            key: key.map(Arc::new),
            is_key_checked: false,
            body,
            text: Vec::new(),
            searched: 0,
            number: 1,
            is_too_long: false,
            end: None,
            stop,
        }
    }

    /// Returns the lines of the next commit; `None` at the end of the body. An error comes after all lines that have arrived.
    pub(super) async fn group(&mut self) -> Option<Result<LineGroup, ApiError>> {
        let mut group = LineGroup::default();
        // When the commit begins, even if more lines would fit. `None` without lines.
        let mut due = None;
        loop {
            // An archive can contain an export, of which only some lines would arrive.
            if self.number == 1
                && !self.is_too_long
                && let Some(format) = binary_format(&self.text)
            {
                (self.text, self.searched, self.end) = (Vec::new(), 0, Some(Ok(())));
                return Some(Err(ApiError::Refused(format!(
                    "the file is {format}; {READABLE_FORMATS}; {TABLE}"
                ))));
            }
            self.move_lines(&mut group);
            if !group.is_empty() {
                let due = *due.get_or_insert_with(|| Instant::now() + Duration::from_millis(GROUP_WAIT_MS));
                if group.is_full() || due <= Instant::now() || self.end.is_some() {
                    return Some(Ok(group));
                }
            }
            let Some(end) = self.end.take() else {
                self.read(due).await;
                continue;
            };
            self.end = Some(Ok(()));
            let line = self.number;
            return end.err().map(|error| Err(ApiError::Import { line, error: Box::new(error) }));
        }
    }

    /// Moves complete lines to the group, until the group is full.
    fn move_lines(&mut self, group: &mut LineGroup) {
        let has_ended = matches!(self.end, Some(Ok(())));
        let mut start = 0;
        while !group.is_full() {
            let from = self.searched.max(start);
            let end = self.text[from..].iter().position(|byte| *byte == b'\n').map(|end| from + end);
            let end = match end {
                None if has_ended && start < self.text.len() => self.text.len(),
                None => break,
                Some(end) => end,
            };
            let line = &self.text[start..end];
            // Joined files have the mark on later lines, too.
            let line = line.strip_prefix(MARK).unwrap_or(line);
            if !std::mem::take(&mut self.is_too_long) && !line.trim_ascii().is_empty() {
                let mut write = self.write(line, &mut group.lasting);
                if let Some(key) = &self.key {
                    // Lines are written before the body is complete, so the first one stands for the request.
                    if write.is_ok() && !std::mem::replace(&mut self.is_key_checked, true) {
                        if let Err(error) = key.check(line) {
                            (self.text, self.searched, self.end) = (Vec::new(), 0, Some(Err(error)));
                            return;
                        }
                        key.remember(line, 1);
                    }
                    let (key, number) = (Arc::clone(key), self.number);
                    let keyed = |write: PendingWrite| write.map(move |write| key.add_to(write, number));
                    write = write.map(|write| write.map(keyed));
                }
                match write.transpose() {
                    Some(write) => group.push(self.number, line.len(), write),
                    None => {
                        group.bytes += line.len();
                        group.expired_count += 1;
                    }
                }
            }
            (start, self.searched, self.number) = ((end + 1).min(self.text.len()), 0, self.number + 1);
        }
        self.text.drain(..start);
        if group.is_full() {
            return;
        }
        if self.text.len() > self.document_bytes_max() + LINE_REST_BYTES_MAX && !self.is_too_long {
            self.is_too_long = true;
            group.push(self.number, 0, Err(self.too_large()));
        }
        if self.is_too_long {
            self.text.clear();
        }
        self.searched = self.text.len();
    }

    fn document_bytes_max(&self) -> usize {
        if self.is_admin { limits::OVERSIZED_JSON_BYTES_MAX } else { limits::DOCUMENT_JSON_BYTES_MAX }
    }

    fn too_large(&self) -> ApiError {
        let remedy = match self.is_admin {
            true => "only `restore` can copy it".to_owned(),
            false => format!("an admin can import up to {} bytes", limits::OVERSIZED_JSON_BYTES_MAX),
        };
        ApiError::Refused(format!(
            "the document is larger than {} bytes of JSON; {remedy}",
            self.document_bytes_max()
        ))
    }

    /// Returns the write of a line; `None` if its deadline has passed. That write would remove a newer document with the same id.
    fn write(&self, line: &[u8], lasting: &mut BTreeSet<String>) -> Result<Option<PendingWrite>, ApiError> {
        let Line { collection, id, document, expires_at, .. } =
            serde_json::from_slice(line).map_err(|error| malformed(line, &error))?;
        let (documents, json) = (self.node.collection::<Value>(&collection)?, document.get().as_bytes());
        if json.len() > self.document_bytes_max() {
            return Err(self.too_large());
        }
        let deadline = match &expires_at {
            Some(Some(text)) => Some(parse_time(text)?),
            _ => None,
        };
        if deadline.is_some_and(|time| time <= self.node.clock().now) {
            return Ok(None);
        }
        let is_lost = deadline.is_some()
            && documents.settings().is_ok_and(|settings| settings.history == History::Full);
        let (json, is_admin) = (json.to_vec(), self.is_admin);
        let write = PendingWrite::new(&collection, id, move |id| {
            if is_admin { documents.put_copy(id, &json) } else { documents.put_json(id, &json) }
        });
        lasting.extend(is_lost.then_some(collection));
        Ok(Some(match deadline {
            Some(time) if !is_lost => write.map(move |write| write.expires_at(time)),
            None if expires_at.is_some() => write.map(Write::without_deadline),
            _ => write,
        }))
    }

    /// Reads the next piece of the body. Returns without one when the group is due.
    async fn read(&mut self, due: Option<Instant>) {
        let stalled = Instant::now() + Duration::from_secs(BODY_STALL_SECS_MAX);
        let error = tokio::select! {
            next = timeout_at(due.unwrap_or(stalled), self.body.next()) => match next {
                Ok(Some(Ok(piece))) => return self.text.extend_from_slice(&piece),
                Ok(Some(Err(error))) => ApiError::BodyBroke(error.to_string()),
                Ok(None) => return self.end = Some(Ok(())),
                Err(_) if due.is_some() => return,
                Err(_) => ApiError::BodyStalled,
            },
            () = &mut self.stop => ApiError::Stopping,
        };
        // The last line is incomplete.
        self.text.clear();
        self.searched = 0;
        self.end = Some(Err(error));
    }
}

/// Returns the error for a line that is no record, with the likely cause.
fn malformed(line: &[u8], error: &serde_json::Error) -> ApiError {
    const FORM: &str = r#"a line is {"collection":"notes","id":"a","document":{}}"#;
    ApiError::Malformed(match (std::str::from_utf8(line), line.trim_ascii_start().starts_with(b"{")) {
        (Err(_), true) => "the line is not valid UTF-8; save the file with this encoding".to_owned(),
        (Err(_), false) => format!(
            "the line is not UTF-8 text, and gzip is the only compression that the node unpacks; {TABLE}"
        ),
        _ if error.is_eof() => format!("{error}; each record must be on one line, and {FORM}"),
        (Ok(_), true) if error.is_syntax() => {
            format!("{error}; JSON has no comments, NaN or trailing commas, and {FORM}")
        }
        (Ok(_), false) => format!("the line is not a JSON object; {FORM}; {TABLE}"),
        _ => format!("{error}; {FORM}; {TABLE}"),
    })
}

#[cfg(test)]
mod tests {
    use axum::body::Bytes;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;
    use crate::tests::rig::Rig;

    fn line(id: &str) -> String {
        format!("{{\"collection\":\"c\",\"id\":\"{id}\",\"document\":{{}}}}\n")
    }

    fn open(rig: &Rig) -> (mpsc::Sender<std::io::Result<Bytes>>, Lines) {
        let (pieces, body) = mpsc::channel(100);
        (pieces, Lines::new(rig.node(), Body::from_stream(ReceiverStream::new(body)), None))
    }

    /// Returns the numbers of the lines in the next group. Those of invalid lines are negative.
    async fn numbers(lines: &mut Lines) -> Vec<i64> {
        let group = lines.group().await.unwrap().unwrap().lines.into_iter();
        group.map(|line| line.number as i64 * if line.write.is_ok() { 1 } else { -1 }).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn lines_of_a_slow_client_do_not_wait_for_a_full_group() {
        let rig = Rig::new();
        let (pieces, mut lines) = open(&rig);
        let text = [line("a"), line("b"), line("c")].concat();
        let (first, rest) = text.split_at(text.len() - 10);
        pieces.send(Ok(first.to_owned().into())).await.unwrap();
        assert_eq!(numbers(&mut lines).await, [1, 2]);
        pieces.send(Ok(rest.to_owned().into())).await.unwrap();
        assert_eq!(numbers(&mut lines).await, [3]);
        let Some(Err(ApiError::Import { line: 4, error })) = lines.group().await else { panic!("no error") };
        assert!(matches!(*error, ApiError::BodyStalled), "{error}");
        assert!(lines.group().await.is_none());
    }

    #[tokio::test]
    async fn incomplete_line_of_a_broken_connection_is_not_written() {
        let rig = Rig::new();
        let (pieces, mut lines) = open(&rig);
        let text = [&line("a"), line("b").trim_end()].concat();
        pieces.send(Ok(text.into())).await.unwrap();
        pieces.send(Err(std::io::ErrorKind::ConnectionReset.into())).await.unwrap();
        assert_eq!(numbers(&mut lines).await, [1]);
        assert!(matches!(lines.group().await, Some(Err(ApiError::Import { line: 2, .. }))));
    }

    #[tokio::test(start_paused = true)]
    async fn too_long_line_fails_alone() {
        let rig = Rig::new();
        let (pieces, mut lines) = open(&rig);
        pieces.send(Ok(line("a").into())).await.unwrap();
        for _ in 0..20 {
            pieces.send(Ok(vec![b'x'; limits::OVERSIZED_JSON_BYTES_MAX / 10].into())).await.unwrap();
        }
        let last = ["\n", &line("b"), line("c").trim_end()].concat();
        pieces.send(Ok(last.into())).await.unwrap();
        drop(pieces);
        assert_eq!(numbers(&mut lines).await, [1, -2, 3, 4]);
        assert!(lines.group().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_node_ends_an_import_at_a_line() {
        let rig = Rig::new();
        let (pieces, mut lines) = open(&rig);
        rig.stopping.cancel();
        pieces.send(Ok(line("a").into())).await.unwrap();
        assert_eq!(numbers(&mut lines).await, [1]);
        let Some(Err(ApiError::Import { line: 2, error })) = lines.group().await else { panic!("no error") };
        assert!(matches!(*error, ApiError::Stopping), "{error}");
    }
}
