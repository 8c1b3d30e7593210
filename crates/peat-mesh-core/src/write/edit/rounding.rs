//! Keeps the numbers that a client cannot reproduce, if it has said that it reads them as 64-bit floats.

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::{ClientEdit, WriteError, is_creation, value};
use crate::document;

impl ClientEdit<'_> {
    /// Returns content from the client with the exact numbers of the JSON text that `stored` returns.
    pub(super) fn unrounded<'c>(
        &self,
        sent: Cow<'c, Map<String, Value>>,
        stored: impl FnOnce() -> Result<Option<String>, WriteError>,
    ) -> Result<Cow<'c, Map<String, Value>>, WriteError> {
        if !self.request.options().has_rounded_numbers {
            return Ok(sent);
        }
        // The last digits of a number must not leave a document that the client cannot read.
        let is_shown =
            |json: &String| self.guard.is_none_or(|guard| guard.shows(self.request.doc.key(), &value(json)));
        let Some(stored) = stored()?.filter(is_shown) else { return Ok(sent) };
        let exact = self.checked(document::with_exact_numbers(&sent, &self.parse(stored)?))?;
        Ok(exact.map_or(sent, Cow::Owned))
    }

    /// Parses the base that the client has sent as JSON text. It gets the exact numbers that `present` still has.
    pub(super) fn sent_base(
        &self,
        text: &[u8],
        present: impl FnOnce() -> Result<Option<String>, WriteError>,
    ) -> Result<Map<String, Value>, WriteError> {
        Ok(self.unrounded(Cow::Owned(self.parse(text)?), present)?.into_owned())
    }

    /// Returns whether the client has named the content that it has edited. Otherwise, its numbers can only be those of the present
    /// content.
    pub(super) fn has_read_base(&self) -> bool {
        self.base.is_some_and(|base| !is_creation(base))
    }
}
