//! What hubs know about the copies on the disk of each leaf, so that an erasure can name the devices that it does not reach.
//!
//! The note of a leaf has what it read at its last contact, and the collections of its [withdrawn](crate::withdrawn) documents. So the
//! note stays true if the leaf loses a right while it is off, by whichever edit or move.

use super::MemberList;
use crate::id::EndpointId;
use crate::limits;
use crate::membership::group_note::COPIES_NOTE;
use crate::membership::{GroupFact, GroupNote, GroupRecord, MemberRecord};
use crate::scope::Collections;

impl MemberList {
    /// Returns what a leaf can have on its disk. Without a note, that is what its invitation in this list has allowed.
    #[must_use]
    pub fn copies(&self, key: EndpointId) -> Collections {
        if let Some(noted) = self.noted_copies(key) {
            return noted.clone();
        }
        // The list shows the rights of the group in the place of the signed ones.
        let signed = self.invitation(key).and_then(|record| MemberRecord::decode(record.bytes()));
        signed.map_or_else(Collections::none, |it| it.rights().read.or(&it.rights().write))
    }

    /// Returns the note about a leaf; `None` if no hub has made one.
    #[must_use]
    pub fn noted_copies(&self, key: EndpointId) -> Option<&Collections> {
        if let GroupNote::Copies(_, copies) = self.note((COPIES_NOTE, key.0))? { Some(copies) } else { None }
    }

    /// Signs what the leaf that shows a record can have, unless the list says that already and `may_repeat` is false.
    /// `withdrawn` is `None` for a leaf that cannot tell, whose note therefore only grows.
    pub(crate) fn note_copies(
        &self,
        shown: &MemberRecord,
        withdrawn: Option<&Collections>,
        may_repeat: bool,
        now_ms: u64,
    ) -> Option<GroupRecord> {
        let (key, rights) = (shown.key(), shown.rights());
        let known = self.copies(key);
        let copies = match withdrawn {
            Some(withdrawn) => rights.read.or(&self.present_writes(shown)).or(withdrawn),
            None => rights.read.or(&rights.write).or(&known),
        };
        // Only in a group do the rights of a key change.
        let needs_note = may_repeat || self.noted_copies(key).is_none() && self.place(key).is_some();
        // The set of all stands for one that does not fit into a record.
        let sets = [copies, Collections::All].into_iter().take_while(|copies| needs_note || *copies != known);
        sets.filter(|copies| copies.entries().count() <= limits::SCOPE_COLLECTIONS_COUNT_MAX)
            .find_map(|copies| self.sign_edit(GroupFact::Note(GroupNote::Copies(key, copies)), now_ms).ok())
    }
}
