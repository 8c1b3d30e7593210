//! Builds the JSON of a document from its objects in the order of their creation.
//!
//! The text of each object is one piece. It has a hole for each object inside, and the hole with number n is for the object with
//! number n. So the pieces need no tree, and [`Pieces::join`] copies them once.

use automerge::ObjType;

use crate::limits;

/// Stands for an object in a piece. JSON text never has this character.
const HOLE: char = '\0';

pub(super) struct Pieces {
    /// All pieces, without separators.
    pub(super) text: String,
    /// The root, and an object for each hole.
    objects: Vec<PieceObject>,
    /// The number of pieces that have begun.
    begun_count: usize,
}

struct PieceObject {
    /// The number of the operation that created it.
    operation: u32,
    kind: ObjType,
    /// Where its piece begins.
    start: u32,
    /// The number of the first hole in its piece.
    first_hole: u32,
}

impl Pieces {
    pub(super) fn new() -> Self {
        let root = PieceObject { operation: 0, kind: ObjType::Map, start: 0, first_hole: 1 };
        Self { text: String::new(), objects: vec![root], begun_count: 0 }
    }

    /// Begins the piece of an object, which the caller must write completely. Objects before it have no content. Returns `None`
    /// if the object does not exist, or comes too late.
    pub(super) fn begin(&mut self, operation: u64) -> Option<ObjType> {
        loop {
            let kind = self.begin_next()?;
            if u64::from(self.objects[self.begun_count - 1].operation) == operation {
                return Some(kind);
            }
            self.put_empty(kind);
        }
    }

    fn begin_next(&mut self) -> Option<ObjType> {
        let first_hole = u32::try_from(self.objects.len()).ok()?;
        let object = self.objects.get_mut(self.begun_count)?;
        (object.start, object.first_hole) = (u32::try_from(self.text.len()).ok()?, first_hole);
        self.begun_count += 1;
        Some(object.kind)
    }

    fn put_empty(&mut self, kind: ObjType) {
        self.text.push_str(match kind {
            ObjType::Map | ObjType::Table => "{}",
            ObjType::List => "[]",
            ObjType::Text => "{\"$text\":\"\"}",
        });
    }

    /// Adds a hole for the object that this operation creates.
    pub(super) fn put_hole(&mut self, operation: u64, kind: ObjType) -> Option<()> {
        self.objects.push(PieceObject {
            operation: u32::try_from(operation).ok()?,
            kind,
            start: 0,
            first_hole: 0,
        });
        self.text.push(HOLE);
        Some(())
    }

    /// Returns the whole text. Returns `None` if objects are nested too deep.
    pub(super) fn join(mut self) -> Option<String> {
        while let Some(kind) = self.begin_next() {
            self.put_empty(kind);
        }
        let mut text = String::with_capacity(self.text.len());
        self.put(0, 1, &mut text)?;
        Some(text)
    }

    fn put(&self, object: usize, level: usize, text: &mut String) -> Option<()> {
        let PieceObject { kind, start, first_hole, .. } = self.objects[object];
        if level > limits::DOCUMENT_DEPTH_LEVELS_MAX && kind != ObjType::Text {
            return None;
        }
        let end = self.objects.get(object + 1).map_or(self.text.len(), |next| next.start as usize);
        let mut parts = self.text[start as usize..end].split(HOLE);
        text.push_str(parts.next()?);
        for (inside, part) in (first_hole as usize..).zip(parts) {
            self.put(inside, level + 1, text)?;
            text.push_str(part);
        }
        Some(())
    }
}
