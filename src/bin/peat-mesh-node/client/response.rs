//! The response of a node, and what tells it from that of a proxy.
//!
//! Its shape decides, because proxies can drop headers.

use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, HeaderName};
use reqwest::{Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::address::NodeUrl;
use super::error::{ClientError, first_cause};

/// Timeout for the next data of a response, in seconds. The node may have to find a blob first.
pub(super) const SILENCE_SECS_MAX: u64 = 120;
/// Largest JSON response, in bytes.
const JSON_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Largest JSON response with the content of documents, in bytes. A merge can make a document larger than any write.
const DOCUMENTS_BYTES_MAX: usize = 256 * 1024 * 1024;
pub(crate) const LINES_TYPE: &str = "application/x-ndjson";
pub(crate) const CSV_TYPE: &str = "text/csv";
/// The media types of all routes that commands use.
const NODE_TYPES: [&str; 5] =
    ["application/json", "application/octet-stream", "text/event-stream", LINES_TYPE, CSV_TYPE];

/// The status and headers of a response. The content is read from it later.
#[derive(Debug)]
pub(crate) struct NodeResponse {
    pub(crate) status: StatusCode,
    response: Response,
    address: NodeUrl,
    /// The content of a failed request, which was read to recognize the node.
    failure: Option<Value>,
}

/// The JSON body of an error response.
#[derive(serde::Deserialize)]
struct RefusalBody {
    error: String,
}

impl NodeResponse {
    /// Returns an error if a proxy or another server has answered in place of the node.
    pub(super) async fn recognize(response: Response, address: NodeUrl) -> Result<Self, ClientError> {
        let status = response.status();
        let mut answer = Self { status, response, address, failure: None };
        let is_of_node = if status.is_success() {
            status == StatusCode::NO_CONTENT || NODE_TYPES.iter().any(|kind| answer.has_type(kind))
        } else {
            answer.failure = answer.read_json(JSON_BYTES_MAX).await.ok();
            answer.failure.as_ref().is_some_and(|body| is_failure_of_node(status, body))
        };
        if is_of_node { Ok(answer) } else { Err(answer.foreign()) }
    }

    /// Returns an error with the text of the node if the request failed.
    pub(crate) async fn good(self) -> Result<Self, ClientError> {
        if self.status.is_success() {
            return Ok(self);
        }
        let status = self.status;
        let refusal: RefusalBody = self.json().await?;
        Err(ClientError::Refused { status, sentence: refusal.error })
    }

    /// Returns the next piece of the content of a successful response; `None` at its end.
    pub(crate) async fn piece(&mut self) -> Result<Option<Bytes>, ClientError> {
        let limit = Duration::from_secs(SILENCE_SECS_MAX);
        match tokio::time::timeout(limit, self.response.chunk()).await {
            Ok(piece) => piece.map_err(|error| ClientError::Broke {
                address: self.address.clone(),
                reason: first_cause(&error),
            }),
            Err(_) => Err(ClientError::Silent { address: self.address.clone(), secs: SILENCE_SECS_MAX }),
        }
    }

    /// Reads and parses JSON content.
    pub(crate) async fn json<T: DeserializeOwned>(mut self) -> Result<T, ClientError> {
        match self.failure.take() {
            Some(body) => serde_json::from_value(body).map_err(|_| self.strange()),
            None => self.read_json(JSON_BYTES_MAX).await,
        }
    }

    /// Reads and parses a successful response that has documents, or values from them.
    pub(crate) async fn documents<T: DeserializeOwned>(mut self) -> Result<T, ClientError> {
        self.read_json(DOCUMENTS_BYTES_MAX).await
    }

    async fn read_json<T: DeserializeOwned>(&mut self, bytes_max: usize) -> Result<T, ClientError> {
        let text = self.read_all(bytes_max).await?;
        serde_json::from_slice(&text)
            .map_err(|error| if error.is_eof() { self.cut_off() } else { self.strange() })
    }

    async fn read_all(&mut self, bytes_max: usize) -> Result<Vec<u8>, ClientError> {
        let mut text = Vec::new();
        while let Some(piece) = self.piece().await? {
            if text.len() + piece.len() > bytes_max {
                return Err(self.strange());
            }
            text.extend_from_slice(&piece);
        }
        Ok(text)
    }

    /// Returns the error for content that the command does not understand.
    pub(crate) fn strange(&self) -> ClientError {
        ClientError::NotANode { address: self.address.clone(), status: self.status }
    }

    /// Returns the error for content that has ended early, although the connection has reported no failure.
    pub(crate) fn cut_off(&self) -> ClientError {
        ClientError::Broke { address: self.address.clone(), reason: "the response was cut off".to_owned() }
    }

    /// Returns the error for a response that no node has sent.
    pub(super) fn foreign(self) -> ClientError {
        let Self { status, address, .. } = self;
        match status {
            StatusCode::PAYLOAD_TOO_LARGE => ClientError::BodyTooLarge { address },
            StatusCode::URI_TOO_LONG | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => {
                ClientError::HeadTooLarge { address, status }
            }
            _ => ClientError::Unavailable { address, status },
        }
    }

    /// Returns a header; `None` if it is missing or not text.
    pub(crate) fn header(&self, name: HeaderName) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// Returns whether the content has this media type. A proxy can add a charset.
    pub(super) fn has_type(&self, wanted: &str) -> bool {
        let kind = self.header(CONTENT_TYPE).and_then(|value| value.split(';').next());
        kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case(wanted))
    }
}

fn is_failure_of_node(status: StatusCode, body: &Value) -> bool {
    // The errors of Spring's gateway differ only by their `path`.
    let is_error =
        body["error"].is_string() && body["status"] == status.as_u16() && body.get("path").is_none();
    let is_failed_probe = status == StatusCode::SERVICE_UNAVAILABLE && body["node_id"].is_string();
    is_error || is_failed_probe
}
