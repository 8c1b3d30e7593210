//! Sockets of HTTP clients: the write timeout, and the close without data loss.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::CancellationToken;

/// How long data of the client is discarded before the socket is closed, in milliseconds.
pub(crate) const LINGER_MS_MAX: u64 = 2_000;
/// Maximum number of bytes that are discarded before the socket is closed.
const LINGER_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Bytes that are discarded with one read.
const PIECE_BYTES: usize = 16 * 1024;

/// A stream that reads and discards the rest of a request before it is closed.
///
/// A client can still be sending a body when it is refused. Closing a socket with unread data resets the connection, and the
/// client loses the response. So the sending side is closed first, and the receiving side later (RFC 9112, section 9.6).
#[derive(Debug)]
pub(crate) struct LingeringClose<T> {
    inner: T,
    /// Canceled when the node begins to stop. Then the socket is closed without delay.
    stopping: CancellationToken,
    deadline: Option<Pin<Box<Sleep>>>,
    dropped_bytes: usize,
}

impl<T> LingeringClose<T> {
    pub(crate) fn new(inner: T, stopping: CancellationToken) -> Self {
        Self { inner, stopping, deadline: None, dropped_bytes: 0 }
    }
}

impl<T: AsyncRead + Unpin> LingeringClose<T> {
    fn poll_drop(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limit = Duration::from_millis(LINGER_MS_MAX);
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(limit)));
        let mut bytes = [0; PIECE_BYTES];
        while self.dropped_bytes < LINGER_BYTES_MAX && !self.stopping.is_cancelled() {
            if deadline.as_mut().poll(cx).is_ready() {
                break;
            }
            let mut buffer = ReadBuf::new(&mut bytes);
            match ready!(Pin::new(&mut self.inner).poll_read(cx, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => self.dropped_bytes += buffer.filled().len(),
                _ => break,
            }
        }
        Poll::Ready(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for LingeringClose<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringClose<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_shutdown(cx))?;
        ready!(self.poll_drop(cx));
        Poll::Ready(Ok(()))
    }
}

/// A stream whose writes fail after a time without progress. Otherwise, a client that does not read its response could keep
/// the connection and its buffers forever.
#[derive(Debug)]
pub(crate) struct WriteTimeout<T> {
    inner: T,
    limit: Duration,
    /// When the waiting write fails.
    deadline: Pin<Box<Sleep>>,
    is_waiting: bool,
}

impl<T> WriteTimeout<T> {
    pub(crate) fn new(inner: T, limit: Duration) -> Self {
        Self { inner, limit, deadline: Box::pin(sleep(limit)), is_waiting: false }
    }

    fn judge<R>(&mut self, cx: &mut Context<'_>, write: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if write.is_ready() {
            self.is_waiting = false;
            return write;
        }
        if !self.is_waiting {
            self.is_waiting = true;
            self.deadline.as_mut().reset(Instant::now() + self.limit);
        }
        match self.deadline.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteTimeout<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let write = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.judge(cx, write)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let write = Pin::new(&mut self.inner).poll_write_vectored(cx, pieces);
        self.judge(cx, write)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// A stream whose first bytes were read already.
#[derive(Debug)]
pub(crate) struct Begun<T> {
    start: Bytes,
    inner: T,
}

impl<T> Begun<T> {
    pub(crate) fn new(start: &[u8], inner: T) -> Self {
        Self { start: Bytes::copy_from_slice(start), inner }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Begun<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.start.is_empty() {
            return Pin::new(&mut self.inner).poll_read(cx, buffer);
        }
        let count = self.start.len().min(buffer.remaining());
        buffer.put_slice(&self.start.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Begun<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn client_that_is_still_sending_can_read_the_response() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut server = LingeringClose::new(server, CancellationToken::new());
        let close = async {
            server.write_all(b"no").await.unwrap();
            server.shutdown().await.unwrap();
        };
        let talk = async {
            client.write_all(&[0; 10_000]).await.unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.unwrap();
            drop(client);
            answer
        };
        let (answer, ()) = tokio::join!(talk, close);
        assert_eq!(answer, "no");
    }

    #[tokio::test(start_paused = true)]
    async fn silent_client_delays_the_close_for_a_limited_time() {
        let (_client, server) = tokio::io::duplex(64);
        let started = Instant::now();
        LingeringClose::new(server, CancellationToken::new()).shutdown().await.unwrap();
        assert_eq!(started.elapsed().as_millis() as u64, LINGER_MS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_node_closes_sockets_without_delay() {
        let (_client, server) = tokio::io::duplex(64);
        let stopping = CancellationToken::new();
        stopping.cancel();
        let started = Instant::now();
        LingeringClose::new(server, stopping).shutdown().await.unwrap();
        assert!(started.elapsed().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn write_fails_if_the_client_does_not_read() {
        let (_reader, writer) = tokio::io::duplex(8);
        let mut patient = WriteTimeout::new(writer, Duration::from_secs(30));
        let started = Instant::now();
        let error = patient.write_all(&[0; 64]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed().as_secs(), 30);
    }

    #[tokio::test(start_paused = true)]
    async fn write_to_a_slow_client_succeeds() {
        let (mut reader, writer) = tokio::io::duplex(8);
        let mut patient = WriteTimeout::new(writer, Duration::from_secs(30));
        let mut every = tokio::time::interval(Duration::from_secs(20));
        let slow_reads = async {
            let mut bytes = [0; 8];
            for _ in 0..8 {
                every.tick().await;
                reader.read_exact(&mut bytes).await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(patient.write_all(&[0; 64]), slow_reads);
        written.unwrap();
    }
}
