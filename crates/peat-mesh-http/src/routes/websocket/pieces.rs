//! Cuts the data frames of a client into small pieces, each of which the socket returns as a binary message.
//!
//! Otherwise, the socket would collect a message where nothing counts it, and keep the buffer for its largest frame until it ends.
//! A read returns bytes of one piece only, so [`PieceStream::last_piece`] describes the message that the socket has just returned.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

/// Largest piece, in bytes. It is a multiple of 4, so the mask of a frame fits each of its pieces.
pub(super) const PIECE_BYTES_MAX: usize = 16 * 1024;

/// The place of a piece in its message.
#[derive(Debug, Clone, Copy)]
pub(super) struct PiecePlace {
    /// `Continue` for all pieces but the first.
    pub(super) kind: Data,
    pub(super) is_last: bool,
}

pub(super) struct PieceStream<S> {
    stream: BufReader<S>,
    /// What has arrived of the next header.
    arrived_header: Vec<u8>,
    /// What the socket has not read of the header of the current piece, and how many bytes of its payload.
    unread: (Vec<u8>, usize),
    /// The header and the length of the rest of the current frame.
    rest: Option<(FrameHeader, u64)>,
    place: PiecePlace,
}

impl<S: AsyncRead> PieceStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream: BufReader::with_capacity(PIECE_BYTES_MAX, stream),
            arrived_header: Vec::new(),
            unread: (Vec::new(), 0),
            rest: None,
            place: PiecePlace { kind: Data::Continue, is_last: false },
        }
    }

    pub(super) fn last_piece(&self) -> PiecePlace {
        self.place
    }

    fn begin_piece(&mut self, mut header: FrameHeader, mut length: u64) -> io::Result<()> {
        // The socket refuses a control frame that is too long.
        if let OpCode::Data(kind) = header.opcode {
            let left = length.saturating_sub(PIECE_BYTES_MAX as u64);
            self.place = PiecePlace { kind, is_last: header.is_final && left == 0 };
            let continued = FrameHeader { opcode: OpCode::Data(Data::Continue), ..header.clone() };
            self.rest = (left > 0).then_some((continued, left));
            (header.opcode, header.is_final, length) = (OpCode::Data(Data::Binary), true, length - left);
        }
        self.unread.1 = usize::try_from(length).unwrap_or(usize::MAX);
        header.format(length, &mut self.unread.0).map_err(io::Error::other)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PieceStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.0.is_empty() && this.unread.1 == 0 {
            if let Some((header, length)) = this.rest.take() {
                this.begin_piece(header, length)?;
                break;
            }
            let Some(&byte) = ready!(Pin::new(&mut this.stream).poll_fill_buf(cx))?.first() else {
                return Poll::Ready(Ok(()));
            };
            Pin::new(&mut this.stream).consume(1);
            this.arrived_header.push(byte);
            this.rest =
                FrameHeader::parse(&mut Cursor::new(&this.arrived_header)).map_err(io::Error::other)?;
            if this.rest.is_some() {
                this.arrived_header.clear();
            }
        }
        let (header, payload_bytes) = &mut this.unread;
        if header.is_empty() {
            let arrived = ready!(Pin::new(&mut this.stream).poll_fill_buf(cx))?;
            let bytes = arrived.len().min(*payload_bytes).min(buf.remaining());
            buf.put_slice(&arrived[..bytes]);
            Pin::new(&mut this.stream).consume(bytes);
            *payload_bytes -= bytes;
        } else {
            buf.put_slice(header.drain(..header.len().min(buf.remaining())).as_slice());
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for PieceStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
