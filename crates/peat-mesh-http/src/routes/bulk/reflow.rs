//! Puts each record of an import on one line, if the body is a JSON array or pretty-printed.
//!
//! A record keeps the number of the line on which it begins. Records that share a line are counted as one line each.

use std::io;

use axum::body::Body;
use peat_mesh_core::limits;

use crate::request::decoding::{Recoder, Recoding, in_utf_8, recoded, unpacked};

/// The byte order mark of UTF-8.
pub(super) const MARK: &[u8] = "\u{feff}".as_bytes();

/// Returns a body as NDJSON in UTF-8. A body that has this form passes unchanged, so each of its lines fails alone.
pub(super) fn as_lines(body: Body) -> Body {
    recoded(in_utf_8(unpacked(body)), |start| {
        let text = start.strip_prefix(MARK).unwrap_or(start).trim_ascii_start();
        let (line, rest) =
            text.split_at(text.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(text.len()));
        match (line.trim_ascii_end(), rest) {
            ([b'[', ..], _) => Recoding::With(Box::<Reflow>::default()),
            (_, [] | [b'\r']) => Recoding::Undecided,
            (line, [b'\n', ..] | [b'\r', b'\n', ..]) if line != b"{" => Recoding::Unchanged,
            _ => Recoding::With(Box::<Reflow>::default()),
        }
    })
}

#[derive(Default)]
struct Reflow {
    /// Open brackets of the current record.
    depth: usize,
    is_in_array: bool,
    is_in_string: bool,
    is_escaped: bool,
    /// Line ends within the current record, which are written after it.
    line_ends: usize,
    /// Whether the next line end was written already.
    is_ahead: bool,
}

impl Recoder for Reflow {
    fn push(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<()> {
        for &byte in input {
            match byte {
                _ if self.is_in_string => {
                    self.is_in_string = self.is_escaped || byte != b'"';
                    self.is_escaped = !self.is_escaped && byte == b'\\';
                    output.push(byte);
                }
                b'\n' if self.depth > 0 => {
                    self.line_ends = (self.line_ends + 1).min(limits::DOCUMENT_JSON_BYTES_MAX);
                    output.push(b' ');
                }
                b'\n' if self.is_ahead => self.is_ahead = false,
                // Indentation does not count towards the size of a document.
                b' ' | b'\t' if output.last() == Some(&b' ') => {}
                b'[' | b']' if self.depth == 0 => self.is_in_array = byte == b'[',
                b',' if self.depth == 0 => {}
                b'{' | b'[' => {
                    self.depth += 1;
                    output.push(byte);
                }
                b'}' | b']' if self.depth > 0 => {
                    self.depth -= 1;
                    output.push(byte);
                    if self.depth == 0 {
                        output.extend(std::iter::repeat_n(b'\n', std::mem::take(&mut self.line_ends) + 1));
                        self.is_ahead = true;
                    }
                }
                _ => {
                    self.is_in_string = byte == b'"';
                    output.push(byte);
                }
            }
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Vec<u8>) -> io::Result<()> {
        if self.is_in_array { Err(io::Error::other("the array has no closing ]")) } else { Ok(()) }
    }
}
