//! Turns frames into pieces, in the order of their priority, and pieces into frames again.
//!
//! Each lane is a stream of frames. The stream is compressed in blocks, and a block is split into pieces. Another lane can pass after
//! each piece. Within a lane, collections take turns, so that a busy one does not delay the others.
//!
//! The last bytes of a lane are the dictionary for its next block. A small change then costs what differs from
//! the one before, and an id that has just crossed costs three bytes. A connection keeps only these bytes, and no compressor.

use std::collections::{HashMap, VecDeque};

use bytes::{Bytes, BytesMut};

use super::compression::{deflate, inflate};
use super::window::FlightWindow;
use crate::limits;
use crate::wire::{Decoder, Frame, Lane, LanePiece};

/// The lanes that share the link, and how much one of their bytes counts. While all are busy, new changes get half of the link, and
/// each other lane a sixth. Settings pass all of them, and history gets what they leave.
const SHARES: [(Lane, u64); 4] = [(Lane::Fresh, 1), (Lane::Compare, 3), (Lane::Backlog, 3), (Lane::Large, 3)];
/// Smaller blocks are not compressed, in bytes.
const DEFLATED_BYTES_MIN: usize = 32;
/// Size of the dictionary of a lane, in bytes. Both ends must have the same one.
const DICTIONARY_BYTES: usize = 1024;
/// On a faster link, compression takes more time than it saves, in bytes per second.
const DEFLATED_BYTES_PER_S_MAX: u64 = 8_000_000;
/// Memory of a waiting frame in addition to its length, in bytes.
const WAITING_FRAME_BYTES: usize = 64;

/// Frames of one lane that stay in order, and take turns with the others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Flow {
    /// Frames without documents, by kind.
    Kind(u8),
    /// Changes of one collection.
    Collection(Box<str>),
    /// What a reconciliation has found missing.
    Repairs,
}

#[derive(Debug, Default)]
pub(super) struct LaneWriter {
    lanes: [LaneQueue; Lane::ALL.len()],
    /// The `turn` of the lane that was served last.
    turn: u64,
    /// Size of the last blocks before and after compression.
    recent_bytes: [u64; 2],
}

/// The last bytes of a lane.
#[derive(Debug, Default)]
struct Dictionary(Vec<u8>);

impl Dictionary {
    fn add(&mut self, block: &[u8]) {
        let new = &block[block.len().saturating_sub(DICTIONARY_BYTES)..];
        self.0.drain(..(self.0.len() + new.len()).saturating_sub(DICTIONARY_BYTES));
        self.0.reserve_exact(new.len());
        self.0.extend_from_slice(new);
    }
}

#[derive(Debug, Default)]
struct LaneQueue {
    /// The frames of each flow, and their memory in bytes.
    flows: HashMap<Flow, (VecDeque<Bytes>, usize)>,
    order: VecDeque<Flow>,
    /// Memory of all flows.
    bytes: usize,
    /// The end of a frame that did not fit into the last block.
    begun: Bytes,
    /// The unsent end of the last block.
    block: Bytes,
    is_deflated: bool,
    dictionary: Dictionary,
    /// Weighted count of sent bytes. The lane with the smallest one is next.
    turn: u64,
}

impl LaneWriter {
    pub(super) fn push(&mut self, lane: Lane, flow: Flow, frame: Bytes) {
        let queue = &mut self.lanes[lane as usize];
        // A lane saves no turns while it is empty.
        queue.turn = queue.turn.max(self.turn);
        let (frames, bytes) = queue.flows.entry(flow).or_insert_with_key(|flow| {
            queue.order.push_back(flow.clone());
            Default::default()
        });
        *bytes += frame.len() + WAITING_FRAME_BYTES;
        queue.bytes += frame.len() + WAITING_FRAME_BYTES;
        frames.push_back(frame);
    }

    /// Drops the documents of a lane of which nothing was sent. Other frames remain, because no reconciliation would repeat them.
    pub(super) fn drop_documents(&mut self, lane: Lane) {
        let queue = &mut self.lanes[lane as usize];
        queue.flows.retain(|flow, _| matches!(flow, Flow::Kind(_)));
        queue.order.retain(|flow| matches!(flow, Flow::Kind(_)));
        queue.bytes = queue.flows.values().map(|(_, bytes)| bytes).sum();
    }

    /// Returns the size of what waits in these lanes.
    pub(super) fn bytes(&self, lanes: &[Lane]) -> usize {
        let queues = lanes.iter().map(|lane| &self.lanes[*lane as usize]);
        queues.map(|queue| queue.bytes + queue.begun.len() + queue.block.len()).sum()
    }

    pub(super) fn flow_bytes(&self, lane: Lane, flow: &Flow) -> usize {
        self.lanes[lane as usize].flows.get(flow).map_or(0, |(_, bytes)| *bytes)
    }

    /// Returns the size of data that compresses like the last blocks.
    pub(super) fn compressed_bytes(&self, bytes: u64) -> u64 {
        let [before, after] = self.recent_bytes;
        bytes.saturating_mul(after).checked_div(before).unwrap_or(bytes)
    }

    /// Returns about the size that the last pieces and the rest of their blocks had before the compression.
    pub(super) fn plain_bytes(&self, pieces_bytes: u64) -> usize {
        let [before, after] = self.recent_bytes;
        let bytes = pieces_bytes + self.lanes.iter().map(|queue| queue.block.len() as u64).sum::<u64>();
        bytes.saturating_mul(before).checked_div(after).unwrap_or(bytes) as usize
    }

    /// Returns the next piece, and records it in the window. `None` if no frame waits.
    pub(super) fn next(&mut self, now_ms: u64, window: &mut FlightWindow) -> Option<LanePiece> {
        let is_waiting = |(lane, _): &(Lane, u64)| self.bytes(&[*lane]) > 0;
        let shared =
            SHARES.into_iter().filter(is_waiting).min_by_key(|(lane, _)| self.lanes[*lane as usize].turn);
        let (lane, weight) = [Some((Lane::Settings, 0)), shared, Some((Lane::History, 0))]
            .into_iter()
            .flatten()
            .find(is_waiting)?;
        let queue = &mut self.lanes[lane as usize];
        if queue.block.is_empty() {
            // The peer can use only whole blocks, but large ones compress better.
            let pieces_count = if lane == Lane::Fresh { 2 } else { 24 };
            let block = queue.take((pieces_count * window.piece_bytes()).min(limits::BLOCK_BYTES_MAX));
            let is_slow = window.bytes_per_s().is_none_or(|speed| speed <= DEFLATED_BYTES_PER_S_MAX);
            let deflated = (is_slow && block.len() >= DEFLATED_BYTES_MIN)
                .then(|| deflate(&block, &queue.dictionary.0))
                .flatten();
            queue.dictionary.add(&block);
            let sizes = [block.len(), deflated.as_ref().unwrap_or(&block).len()];
            self.recent_bytes = [0, 1].map(|index| self.recent_bytes[index] * 15 / 16 + sizes[index] as u64);
            (queue.is_deflated, queue.block) = (deflated.is_some(), deflated.unwrap_or(block).into());
        }
        let bytes = queue.block.split_to(queue.block.len().min(window.piece_bytes()));
        if weight > 0 {
            self.turn = queue.turn;
            queue.turn += weight * bytes.len() as u64;
        }
        let wants_receipt = window.sent(now_ms, bytes.len());
        Some(LanePiece {
            lane,
            ends_block: queue.block.is_empty(),
            is_deflated: queue.is_deflated,
            wants_receipt,
            bytes,
        })
    }
}

impl LaneQueue {
    /// Removes the next bytes of the stream.
    fn take(&mut self, bytes_max: usize) -> Vec<u8> {
        let mut block = Vec::new();
        while block.len() < bytes_max {
            if self.begun.is_empty() {
                let Some(frame) = self.pop() else { break };
                self.begun = frame;
            }
            block.extend_from_slice(&self.begun.split_to(self.begun.len().min(bytes_max - block.len())));
        }
        block
    }

    fn pop(&mut self) -> Option<Bytes> {
        let flow = self.order.pop_front()?;
        let (frames, bytes) = self.flows.get_mut(&flow)?;
        let frame = frames.pop_front()?;
        *bytes -= frame.len() + WAITING_FRAME_BYTES;
        self.bytes -= frame.len() + WAITING_FRAME_BYTES;
        if frames.is_empty() {
            self.flows.remove(&flow);
        } else {
            self.order.push_back(flow);
        }
        Some(frame)
    }
}

/// Turns the pieces of one direction of a far connection into frames.
#[derive(Debug, Default)]
pub struct LaneReader {
    /// For each lane: the incomplete block, the incomplete frame, and the dictionary.
    lanes: [(Vec<u8>, BytesMut, Dictionary); Lane::ALL.len()],
}

impl LaneReader {
    /// Returns the frames that a piece completes.
    ///
    /// # Errors
    /// The reason, if the piece violates the protocol.
    pub fn read(&mut self, piece: &LanePiece) -> Result<Vec<Frame>, String> {
        let (block, stream, dictionary) = &mut self.lanes[piece.lane as usize];
        let invalid = || format!("a block is corrupt, or larger than {} bytes", limits::BLOCK_BYTES_MAX);
        if block.len() + piece.bytes.len() > limits::BLOCK_BYTES_MAX {
            return Err(invalid());
        }
        block.extend_from_slice(&piece.bytes);
        if piece.ends_block {
            let block = std::mem::take(block);
            let block =
                if piece.is_deflated { inflate(&block, &dictionary.0).ok_or_else(invalid)? } else { block };
            dictionary.add(&block);
            stream.extend_from_slice(&block);
        }
        let frames = std::iter::from_fn(|| Decoder::default().take(stream).transpose());
        let frames = frames.collect::<Result<_, _>>().map_err(|error| error.to_string());
        if stream.is_empty() {
            // A hub has thousands of connections, whose buffers would stay as large as their largest frame.
            *stream = BytesMut::new();
        }
        frames
    }
}
