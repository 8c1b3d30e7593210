//! Replaces a history by a marker, and writes the present content again: first the [kept parts](crate::kept), and then the rest.

use automerge::ActorId;
use bytes::Bytes;
use serde_json::{Map, Value};

use super::host::{DocumentHost, damaged, refused};
use super::purge::load;
use super::{EditableDocument, HeldForm};
use crate::format::chunks;
use crate::forms::FastPath;
use crate::forms::op_set::OpSetDocument;
use crate::id::NodeTag;
use crate::kept::{self, BlindWriter, KeptPart};
use crate::{Document, DocumentError, Intent, MarkerKind, Merged, OpSet, limits, parse_object_up_to};

/// A kept part, the key of its device, and its content.
type PartToWrite = (KeptPart, NodeTag, Map<String, Value>);

impl EditableDocument {
    /// Replaces the history by a marker, and a put of the `present` content. The result is the whole document.
    ///
    /// # Errors
    /// Like [`purge`](Self::purge) and [`put`](Self::put).
    pub fn cut<H: DocumentHost>(
        &mut self,
        host: &H,
        present: &Map<String, Value>,
        intent: &Intent,
        blind_writers: &[BlindWriter],
    ) -> Result<Merged, H::Error> {
        let parts = match blind_writers {
            [] => Vec::new(),
            _ => damaged(host, parts(&load(host, &host.chunks()?)?, present, blind_writers))?,
        };
        let markers = self.purge(host, MarkerKind::Cut)?;
        let actor = self.actor(host).into_owned();
        // The device must not learn the name of the admin. A relative write without a key gets no shared change, which has no device.
        let of_part = Intent { is_oversized: true, is_relative: true, ..Intent::at(intent.now_ms) };
        let mut base = vec![markers.new.clone()];
        for (part, tag, content) in &parts {
            let (_, new) =
                self.write_after(host, &base[..1], content, &part.actor(&actor, *tag), &of_part)?;
            base.push(new);
        }
        // Without a write after them, partial parts would look like the copy of a device.
        let is_stamped = parts.iter().any(|(part, ..)| part.is_partial);
        let (held, put) =
            self.write_after(host, &base, present, &actor, &Intent { is_stamped, ..intent.clone() })?;
        self.held = held;
        let saved = self.snapshot(host, &put)?;
        base.push(put);
        Ok(Merged { new: saved.unwrap_or_else(|| base.concat().into()), ..markers })
    }

    /// Returns the document of some chunks after a put, and the changes of that put. [`put`](Self::put) would load the history before
    /// the purge from the host.
    fn write_after<H: DocumentHost>(
        &self,
        host: &H,
        base: &[Bytes],
        content: &Map<String, Value>,
        actor: &ActorId,
        intent: &Intent,
    ) -> Result<(HeldForm, Bytes), H::Error> {
        if self.thresholds.is_large(OpSetDocument::operations_for(content))
            && let FastPath::Done(op_set) = OpSetDocument::load(base)
            && let FastPath::Done((op_set, put)) = refused(host, op_set.write(content, actor, intent))?
        {
            return Ok((HeldForm::OpSet(op_set), put));
        }
        let mut document = damaged(host, Document::load(base.iter().map(|chunk| &chunk[..]), actor))?;
        let put = refused(host, document.write(content, intent))?.unwrap_or_default();
        host.count_automerge_us(document.read_us());
        Ok((HeldForm::Automerge(Box::new(document)), put))
    }
}

/// Returns the part for each blind writer that has the document.
fn parts(
    history: &OpSet,
    present: &Map<String, Value>,
    writers: &[BlindWriter],
) -> Result<Vec<PartToWrite>, DocumentError> {
    let mut parts = Vec::new();
    for branch in history.own_branches(writers) {
        let content = match branch.changes.contains(&false) {
            true => content_of(history.staying(0..branch.changes.len(), &branch.changes))?
                .map(|own| kept::unchanged(own, present)),
            false => Some(present.clone()),
        };
        parts.extend(content.map(|it| (KeptPart::new(branch.name, it != *present), branch.tag, it)));
    }
    Ok(parts)
}

/// Returns `None` for a deleted document.
fn content_of(changes: Bytes) -> Result<Option<Map<String, Value>>, DocumentError> {
    let json = match OpSetDocument::load(std::slice::from_ref(&changes)) {
        FastPath::Done(op_set) => (!op_set.is_deleted()).then(|| op_set.to_json()),
        FastPath::Unsupported => {
            // Nothing is written to this copy, so the actor is never used.
            let document = Document::load([&changes[..]], &ActorId::from([0; 16]))?;
            (!document.is_deleted()).then(|| document.to_json())
        }
    };
    let parse = |json: String| {
        parse_object_up_to(json.as_bytes(), limits::OVERSIZED_ELEMENTS_COUNT_MAX)
            .map_err(|_| chunks::bad("the writes of a device are no document"))
    };
    json.transpose()?.map(parse).transpose()
}
