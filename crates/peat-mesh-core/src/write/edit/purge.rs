//! The request of an admin, or of retention, that replaces the history of a document by a marker.

use super::{ClientEdit, Loaded, WriteError};
use crate::document::{Intent, MarkerKind, Merged};

impl ClientEdit<'_> {
    /// Returns the whole document afterwards, or nothing if it stays as it is.
    pub(in crate::write) fn purge(
        &self,
        loaded: &mut Loaded,
        kind: MarkerKind,
    ) -> Result<Merged, WriteError> {
        if loaded.heads.is_empty() {
            return Err(self.not_found());
        }
        let version = loaded.heads.version();
        if self.condition.is_some_and(|condition| !condition.holds(Some(&version), true)) {
            let current = (!loaded.deleted).then_some(version);
            return Err(WriteError::Unexpected { doc: self.request.doc.clone(), current });
        }
        let host = self.draft.host(self.request);
        match kind {
            MarkerKind::Soft if !loaded.deleted => Ok(Merged::default()),
            MarkerKind::Soft | MarkerKind::Erase => loaded.document.purge(&host, kind),
            MarkerKind::Cut => {
                let present = self.parse(self.present(loaded)?.ok_or_else(|| self.not_found())?)?;
                let intent = Intent { is_oversized: true, ..self.intent.clone() };
                loaded.document.cut(&host, &present, &intent, &self.request.options().blind_writers)
            }
        }
    }
}
