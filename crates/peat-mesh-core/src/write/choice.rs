//! An admin's choice between two histories of a document that contradict each other.
//!
//! The choice is a setting, so it also reaches nodes that are away. It has the heads of the chosen node, and no content. A node
//! drops changes only when they contradict the history that has these heads.

use data_encoding::HEXLOWER;
use serde_json::{Map, Value};

use super::batch::CommitDraft;
use super::{Source, WriteError, WriteOp, WriteRequest};
use crate::document::ChosenHistory;
use crate::heads::Heads;
use crate::id::{DocId, NameError, NodeName};
use crate::index::fingerprints::IdHash;
use crate::settings::SettingKind;

/// The collection with the choices. An id is the hash of a document's address, which nodes with limited rights must not learn.
const CHOICES: &str = SettingKind::Repair.collection();
/// The only member of a choice, so that concurrent choices do not mix: the name of the node, a space, and its heads.
const MEMBER: &str = "chosen";

fn choice_id(doc: &DocId) -> Result<DocId, NameError> {
    DocId::new(CHOICES, &format!("{:032x}", IdHash::of(doc).0))
}

/// Returns the document that a choice is about; `None` if `choice` is another kind of document.
pub(crate) fn chosen_document(choice: &DocId) -> Option<IdHash> {
    (choice.collection() == CHOICES).then(|| u128::from_str_radix(choice.key(), 16).ok().map(IdHash))?
}

/// Returns the write that makes all nodes take the history that `node` has of a document.
///
/// # Errors
/// When the address of the choice is not valid.
pub fn choose_history(doc: &DocId, node: &NodeName, heads: &Heads) -> Result<WriteRequest, NameError> {
    let chosen = format!("{node} {}", HEXLOWER.encode(&heads.to_bytes()));
    let work = WriteOp::Put(Map::from_iter([(MEMBER.to_owned(), chosen.into())]));
    Ok(WriteRequest::of_client(choice_id(doc)?, work))
}

fn parse(json: &str) -> Option<(NodeName, Heads)> {
    let choice: Value = serde_json::from_str(json).ok()?;
    let (node, heads) = choice[MEMBER].as_str()?.split_once(' ')?;
    Some((NodeName::new(node).ok()?, Heads::from_bytes(&HEXLOWER.decode(heads.as_bytes()).ok()?)?))
}

impl CommitDraft<'_> {
    /// Returns the history that an admin has chosen for the document of a request.
    pub(super) fn chosen_history(&self, request: &WriteRequest) -> Result<Option<ChosenHistory>, WriteError> {
        let Ok(id) = choice_id(&request.doc) else { return Ok(None) };
        Ok(self.json(&id)?.as_deref().and_then(parse).map(|(node, heads)| {
            let is_of_sender = matches!(&request.source, Source::Peer { name, .. } if *name == node);
            ChosenHistory { heads, is_of_sender }
        }))
    }
}
