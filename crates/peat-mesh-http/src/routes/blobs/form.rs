//! Takes the one file out of a form (`multipart/form-data`), while it arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, header};
use futures_util::{Stream, StreamExt, stream};
use multer::{Field, Multipart};

use super::receiving::{PART_COUNTS, check_count};
use crate::error::ApiError;

/// Most bytes of a form that are not its file.
const OTHER_BYTES_MAX: u64 = 1024 * 1024;

struct FormReader {
    form: Multipart<'static>,
    /// The file, while it arrives.
    file: Option<Field<'static>>,
    has_file: bool,
    /// The bytes that the parser has got, and has not returned as a part of the file. It would keep any number in memory.
    other_bytes: Arc<AtomicU64>,
}

/// Returns the pieces of the file. They end with the form, so a second file or a missing end is an error before the blob is stored.
pub(super) fn file_of(
    headers: &HeaderMap,
    body: Body,
) -> Result<impl Stream<Item = Result<Bytes, ApiError>> + Send + use<>, ApiError> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let boundary = multer::parse_boundary(kind)
        .map_err(|_| refused("its Content-Type has no boundary; let the HTTP library set that header"))?;
    let other_bytes = Arc::<AtomicU64>::default();
    let counted = stream::try_unfold(
        (body.into_data_stream(), Arc::clone(&other_bytes)),
        |(mut body, count)| async move {
            // The parser reads all that is ready before it returns anything.
            tokio::task::yield_now().await;
            if count.load(Ordering::Relaxed) > OTHER_BYTES_MAX {
                return Err(format!("it has more than {OTHER_BYTES_MAX} bytes in addition to its file"));
            }
            let Some(piece) = body.next().await else { return Ok(None) };
            let piece = piece.map_err(|error| error.to_string())?;
            count.fetch_add(piece.len() as u64, Ordering::Relaxed);
            Ok(Some((piece, (body, count))))
        },
    );
    let reader =
        FormReader { form: Multipart::new(counted, boundary), file: None, has_file: false, other_bytes };
    Ok(stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|piece| (piece, reader)))
    }))
}

impl FormReader {
    async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            if let Some(file) = &mut self.file
                && let Some(piece) = file.chunk().await.map_err(unreadable)?
            {
                self.other_bytes.fetch_sub(piece.len() as u64, Ordering::Relaxed);
                return Ok(Some(piece));
            }
            self.file = None;
            let Some(field) = self.form.next_field().await.map_err(unreadable)? else {
                return if self.has_file {
                    Ok(None)
                } else {
                    Err(refused("it has no file; with curl, use -F file=@PATH"))
                };
            };
            // Browsers send an empty name for an input in which no file is selected.
            if field.file_name().is_none_or(str::is_empty) {
                if let Some(name) = PART_COUNTS.into_iter().find(|name| field.name() == Some(name)) {
                    check_count(name, &field.text().await.map_err(unreadable)?)?;
                }
                continue;
            }
            if std::mem::replace(&mut self.has_file, true) {
                return Err(refused("it has several files; send each one in a request of its own"));
            }
            let encoding = field
                .headers()
                .get("content-transfer-encoding")
                .map(|value| value.as_bytes().to_ascii_lowercase());
            if !matches!(encoding.as_deref(), None | Some(b"binary" | b"8bit" | b"7bit")) {
                return Err(refused("its file has a Content-Transfer-Encoding; send the bytes as they are"));
            }
            self.file = Some(field);
        }
    }
}

fn refused(reason: &str) -> ApiError {
    ApiError::Malformed(format!("cannot store the form: {reason}"))
}

fn unreadable(error: multer::Error) -> ApiError {
    match error {
        multer::Error::StreamReadFailed(cause) => refused(&cause.to_string()),
        error => refused(&error.to_string()),
    }
}
