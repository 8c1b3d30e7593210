//! The route that lists the files of documents, with their names.

use axum::Json;
use axum::response::{IntoResponse, Response};
use peat_mesh_runtime::{Attachment, BlobHash, DocId};
use serde::Serialize;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::error::ApiError;
use crate::request::{Params, number};
use crate::response::annotations::Fails;

/// Attachments of a page if the client sets no limit.
const PAGE_COUNT_DEFAULT: u64 = 100;
/// Most attachments of a page.
const PAGE_COUNT_MAX: u64 = 1000;

/// A document's reference to a blob. The name, type and size are taken from the document, and are null if it
/// does not give them.
#[derive(Serialize, ToSchema)]
struct ListedAttachment {
    hash: String,
    name: Option<String>,
    #[serde(rename = "type")]
    media_type: Option<String>,
    /// In bytes.
    size: Option<u64>,
    collection: String,
    id: String,
}

impl From<Attachment> for ListedAttachment {
    fn from(Attachment { hash, doc, name, media_type, size, .. }: Attachment) -> Self {
        let (collection, id) = (doc.collection().to_owned(), doc.key().to_owned());
        Self { hash: hash.to_string(), name, media_type, size, collection, id }
    }
}

#[derive(Serialize, ToSchema)]
struct AttachmentPage {
    attachments: Vec<ListedAttachment>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
}

/// Lists the files of all documents that the client can read, sorted by hash.
#[utoipa::path(
    get, path = "/api/v1/attachments", tag = "Blobs", operation_id = "list_attachments",
    params(
        ("name" = Option<String>, Query, description = "A part of the file name, ignoring case"),
        ("limit" = Option<u64>, Query, description = "Maximum number of files. The default is 100.", minimum = 1,
            maximum = 1000),
        ("after" = Option<String>, Query, description = "The `next` value from the previous page"),
    ),
    responses((status = 200, description = "A page of files", body = AttachmentPage), Fails<422, 500>),
)]
pub(crate) async fn list(Caller(node): Caller, params: Params) -> Result<Response, ApiError> {
    let [name, limit, after] = params.only(["name", "limit", "after"])?;
    let limit = limit.map_or(Ok(PAGE_COUNT_DEFAULT), |text| number("limit", &text, 1, PAGE_COUNT_MAX))?;
    let limit = usize::try_from(limit).unwrap_or_default();
    let invalid = || ApiError::Malformed("after must be the value of next from the previous page".to_owned());
    let after = after.map(|text| position(&text).ok_or_else(invalid)).transpose()?;
    // One more shows whether there is another page.
    let mut found = node.attachments(&name.unwrap_or_default(), after, limit + 1).await?;
    let has_more = found.len() > limit;
    found.truncate(limit);
    let next = found.last().filter(|_| has_more).map(|last| format!("{}/{}", last.hash, last.doc.as_str()));
    let attachments = found.into_iter().map(ListedAttachment::from).collect();
    Ok(Json(AttachmentPage { attachments, next }).into_response())
}

fn position(text: &str) -> Option<(BlobHash, DocId)> {
    let (hash, doc) = text.split_once('/')?;
    Some((hash.parse().ok()?, doc.parse().ok()?))
}
