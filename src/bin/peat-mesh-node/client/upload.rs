//! Streams a file to a node as the body of a request.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt};
use peat_mesh::tasks::spawn_blocking;
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Body, Method};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{block_in_place, yield_now};
use tokio_stream::wrappers::ReceiverStream;

use super::api::Client;
use super::error::ClientError;
use super::response::NodeResponse;

/// Size of one read, in bytes.
const READ_BYTES: usize = 256 * 1024;
/// Most pieces that wait to be sent.
const PIECES_COUNT_MAX: usize = 4;

/// The content of a file, in pieces.
pub(crate) type UploadPieces = ReceiverStream<io::Result<Bytes>>;

/// A file to send.
#[derive(Debug)]
pub(crate) struct UploadFile {
    file: File,
    path: PathBuf,
    /// Size in bytes; `None` for a pipe, whose content can be read only once.
    pub(crate) size: Option<u64>,
}

impl UploadFile {
    /// Opens a file. `-` is standard input.
    pub(crate) async fn open(path: &Path) -> Result<Self, ClientError> {
        if path == Path::new("-") {
            let path = PathBuf::from("standard input");
            let file = io::stdin().as_fd().try_clone_to_owned();
            let file = file.map_err(|error| ClientError::file(&path, error))?.into();
            return Ok(Self { file, path, size: None });
        }
        let named = path.to_owned();
        // Opening a pipe waits for a writer.
        let opened = spawn_blocking(move || {
            let file = File::open(&named)?;
            let found = file.metadata()?;
            if found.is_dir() {
                return Err(io::Error::other("this is a folder; name the files in it"));
            }
            Ok(Self { file, path: named, size: found.is_file().then_some(found.len()) })
        });
        let opened = opened.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        opened.map_err(|error| ClientError::file(path, error))
    }

    /// Takes a part of an open file, and moves the position of that file. `path` is for messages.
    pub(crate) fn part(file: &File, path: &Path, position: u64, size: u64) -> Result<Self, ClientError> {
        let opened = block_in_place(|| {
            let mut file = file.try_clone()?;
            file.seek(SeekFrom::Start(position))?;
            io::Result::Ok(file)
        });
        let file = opened.map_err(|error| ClientError::file(path, error))?;
        Ok(Self { file, path: path.to_owned(), size: Some(size) })
    }
}

/// Posts a file to a path under `/api/v1`. `body` can count or change the pieces, but not the size of a regular file. The
/// response must begin within `secs` seconds after the whole body was sent.
pub(crate) async fn upload<S: Stream<Item = io::Result<Bytes>> + Send + 'static>(
    client: &Client,
    route: &str,
    source: UploadFile,
    secs: u64,
    body: impl FnOnce(UploadPieces) -> S,
) -> Result<NodeResponse, ClientError> {
    let (size, path) = (source.size, source.path.clone());
    let (pieces, content) = mpsc::channel(PIECES_COUNT_MAX);
    let failed = Arc::new(OnceLock::new());
    let telling = Arc::clone(&failed);
    // Ends at the end of the file, or with the next piece after the request has ended.
    let _reader = spawn_blocking(move || {
        if let Err(error) = read(source, &pieces) {
            let _ = telling.set(error.to_string());
            let _ = pieces.blocking_send(Err(error));
        }
    });
    // Dropped together with the body, once all of it was sent.
    let (sending, sent) = oneshot::channel::<()>();
    let body = body(ReceiverStream::new(content)).inspect(move |_| {
        let _sending = &sending;
    });
    // The HTTP client looks for a response only while it has nothing to send. Without a pause, it would miss an early refusal,
    // and report the broken pipe that follows.
    let body = body.then(|piece| yield_now().map(move |()| piece));
    let length = size.map(|size| (CONTENT_LENGTH, size.to_string()));
    let sent = async { _ = sent.await };
    let answer = client.send(Method::POST, route, length.as_slice(), Body::wrap_stream(body));
    let answer = client.within(secs, sent, answer).await;
    // If the file could not be read, that is the cause of any later error.
    if let Some(error) = failed.get() {
        return Err(ClientError::file(path, error));
    }
    answer
}

/// Reads a file up to the size that it had when it was opened, or a pipe to its end.
fn read(source: UploadFile, pieces: &mpsc::Sender<io::Result<Bytes>>) -> io::Result<()> {
    let UploadFile { mut file, size, .. } = source;
    let mut left = size.unwrap_or(u64::MAX);
    while left > 0 {
        let length = usize::try_from(left).map_or(READ_BYTES, |left| left.min(READ_BYTES));
        let mut piece = vec![0; length];
        let read = file.read(&mut piece)?;
        if read == 0 && size.is_some() {
            return Err(io::Error::other("the file became shorter during the upload"));
        }
        if read == 0 {
            break;
        }
        piece.truncate(read);
        left -= read as u64;
        if pieces.blocking_send(Ok(piece.into())).is_err() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_upload_without_response_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client =
            Client::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap(), None).unwrap();
        let node = tokio::spawn(async move {
            let (mut first, _) = listener.accept().await.unwrap();
            first.readable().await.unwrap();
            let version = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n{\"version\":\"0.7.0\"}";
            first.write_all(version.as_bytes()).await.unwrap();
            first.shutdown().await.unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut read = Vec::new();
            // Ends when the client closes the connection.
            let _ = stream.read_to_end(&mut read).await;
            read.len()
        });
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        std::fs::write(&path, vec![7; 3_000_000]).unwrap();
        let source = UploadFile::open(&path).await.unwrap();
        let sent = upload(&client, "/blobs", source, 1, |pieces| pieces);
        let sent = tokio::time::timeout(Duration::from_secs(30), sent).await.unwrap();
        assert!(matches!(sent, Err(ClientError::Silent { secs: 1, .. })), "{sent:?}");
        assert!(node.await.unwrap() > 3_000_000);
    }
}
