//! Request bodies as people's tools send them: compressed with gzip, in UTF-16, or with a byte order mark.
//!
//! The first bytes decide, because a file is often sent without headers. A body is converted piece by piece while its reader
//! asks for more, so the limits of the reader hold for the result.

use std::borrow::Cow;
use std::io::{self, Write as _};

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::{HeaderMap, header};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE};
use flate2::write::MultiGzDecoder;
use futures_util::{StreamExt, stream};
use peat_mesh_runtime::decode_text;

use crate::error::ApiError;

/// The first bytes of gzip. No text begins with them.
pub(crate) const GZIP_START: &[u8] = &[0x1f, 0x8b];
/// Input that is converted at a time, in bytes. gzip expands it to at most about 1 MiB.
const STEP_BYTES: usize = 1024;
/// Output after which other requests get their turn, in bytes.
const PIECE_BYTES_TARGET: usize = 64 * 1024;
/// Longest start of a body that is kept back until its form is known, in bytes.
const START_BYTES_MAX: usize = 4096;

/// Converts a stream of bytes.
pub(crate) trait Recoder: Send {
    fn push(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<()>;
    /// Checks that the input was complete.
    fn finish(&mut self, output: &mut Vec<u8>) -> io::Result<()>;
}

/// What happens to a body.
pub(crate) enum Recoding {
    /// More of its start is needed.
    Undecided,
    Unchanged,
    With(Box<dyn Recoder>),
}

struct RecodedBody {
    body: BodyDataStream,
    choose: fn(&[u8]) -> Recoding,
    recoding: Recoding,
    /// Bytes that have arrived and are not passed on yet.
    input: Bytes,
}

impl RecodedBody {
    /// Returns the next piece, and whether more can follow. An empty piece shows that the client has not stalled.
    async fn next(&mut self) -> io::Result<(Bytes, bool)> {
        let is_undecided = matches!(self.recoding, Recoding::Undecided);
        if self.input.is_empty() || is_undecided {
            match self.body.next().await.transpose().map_err(io::Error::other)? {
                Some(piece) if is_undecided => self.decide(&piece),
                Some(piece) => self.input = piece,
                None => {
                    let mut rest = self.input.to_vec();
                    if let Recoding::With(recoder) = &mut self.recoding {
                        recoder.finish(&mut rest)?;
                    }
                    return Ok((rest.into(), false));
                }
            }
        }
        let piece = match &mut self.recoding {
            Recoding::Undecided => Bytes::new(),
            Recoding::Unchanged => std::mem::take(&mut self.input),
            Recoding::With(recoder) => {
                tokio::task::yield_now().await;
                let mut output = Vec::new();
                while !self.input.is_empty() && output.len() < PIECE_BYTES_TARGET {
                    recoder.push(&self.input.split_to(STEP_BYTES.min(self.input.len())), &mut output)?;
                }
                output.into()
            }
        };
        Ok((piece, true))
    }

    fn decide(&mut self, piece: &[u8]) {
        let mut start = Bytes::from([&self.input[..], piece].concat());
        // The command `import` sends spaces while it waits for a pipe. Before a zero, a space is half of a UTF-16 character.
        let spaces = start.windows(2).take_while(|pair| pair[0] == b' ' && pair[1] != 0).count();
        self.input = start.split_off(spaces);
        self.recoding = match (self.choose)(&self.input) {
            Recoding::Undecided if self.input.len() > START_BYTES_MAX => Recoding::Unchanged,
            recoding => recoding,
        };
    }
}

/// Converts a body in the way that `choose` returns for its start.
pub(crate) fn recoded(body: Body, choose: fn(&[u8]) -> Recoding) -> Body {
    let body = RecodedBody {
        body: body.into_data_stream(),
        choose,
        recoding: Recoding::Undecided,
        input: Bytes::new(),
    };
    Body::from_stream(stream::try_unfold(Some(body), async |body| {
        let Some(mut body) = body else { return io::Result::Ok(None) };
        let (piece, has_more) = body.next().await?;
        Ok(Some((piece, has_more.then_some(body))))
    }))
}

/// Decompresses a body if it is gzip.
pub(crate) fn unpacked(body: Body) -> Body {
    recoded(body, |start| match start.get(..GZIP_START.len()) {
        None => Recoding::Undecided,
        Some(GZIP_START) => Recoding::With(Box::new(MultiGzDecoder::new(Vec::new()))),
        Some(_) => Recoding::Unchanged,
    })
}

impl Recoder for MultiGzDecoder<Vec<u8>> {
    fn push(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<()> {
        self.write_all(input).and_then(|()| self.flush()).map_err(corrupt_gzip)?;
        output.append(self.get_mut());
        Ok(())
    }

    fn finish(&mut self, output: &mut Vec<u8>) -> io::Result<()> {
        self.try_finish().map_err(corrupt_gzip)?;
        output.append(self.get_mut());
        Ok(())
    }
}

fn corrupt_gzip(error: io::Error) -> io::Error {
    io::Error::other(format!("the gzip data is incomplete or corrupt: {error}"))
}

/// Converts a body to UTF-8 if it is UTF-16.
pub(crate) fn in_utf_8(body: Body) -> Body {
    recoded(body, |start| match start {
        [] | [_] => Recoding::Undecided,
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Recoding::With(Box::new(UTF_16LE.new_decoder())),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Recoding::With(Box::new(UTF_16BE.new_decoder())),
        _ => Recoding::Unchanged,
    })
}

impl Recoder for Decoder {
    fn push(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<()> {
        let mut text = [0; 2 * STEP_BYTES];
        let (result, _, written) =
            self.decode_to_utf8_without_replacement(input, &mut text, input.is_empty());
        output.extend_from_slice(&text[..written]);
        match result {
            DecoderResult::InputEmpty => Ok(()),
            _ => Err(io::Error::other("the text is not valid UTF-16; save it with the encoding UTF-8")),
        }
    }

    fn finish(&mut self, output: &mut Vec<u8>) -> io::Result<()> {
        self.push(&[], output)
    }
}

/// Refuses compressions other than gzip. Ignores other values of the header: some clients put a character set there.
pub(crate) fn check_compression(headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(value) = headers.get(header::CONTENT_ENCODING) else { return Ok(()) };
    let is_used = |name: &&str| value.as_bytes().eq_ignore_ascii_case(name.as_bytes());
    match ["br", "compress", "deflate", "zstd"].into_iter().find(is_used) {
        Some(name) => Err(ApiError::ContentType(format!(
            "the body is compressed with {name}; use gzip, or no compression"
        ))),
        None => Ok(()),
    }
}

/// Returns the text of a whole body. Bytes that are not Unicode need a `charset` in the content type.
pub(crate) fn body_text<'a>(bytes: &'a [u8], headers: &HeaderMap) -> Result<Cow<'a, str>, ApiError> {
    decode_text(bytes).or_else(|error| {
        let text = charset(headers)
            .and_then(|encoding| encoding.decode_without_bom_handling_and_without_replacement(bytes));
        text.ok_or_else(|| ApiError::Malformed(error.to_string()))
    })
}

/// Returns the encoding that the content type names.
pub(crate) fn charset(headers: &HeaderMap) -> Option<&'static Encoding> {
    let parameters = headers.get(header::CONTENT_TYPE)?.to_str().ok()?.split(';');
    let (_, label) = parameters
        .filter_map(|part| part.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Encoding::for_label_no_replacement(label.trim_matches([' ', '"']).as_bytes())
}
