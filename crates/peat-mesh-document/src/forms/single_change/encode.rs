//! Writes the operations that create the wanted content, in the order of Automerge: object by object.

use std::collections::{BTreeMap, VecDeque};

use automerge::ActorId;

use super::SingleChange;
use super::operations::FirstOperations;
use crate::forms::seconds;
use crate::json::value::WantedContent;

/// Returns a document with this content and one change, which is the change that
/// Automerge makes of an empty document. Returns `None` if nodes would refuse this change, because it is too large.
pub(crate) fn encode(
    want: &BTreeMap<String, WantedContent>,
    actor: &ActorId,
    now_ms: u64,
    note: Option<String>,
) -> Option<SingleChange> {
    let mut operations = FirstOperations::default();
    let mut objects = VecDeque::new();
    fields(0, want, &mut operations, &mut objects);
    while let Some((object, content)) = objects.pop_front() {
        match content {
            WantedContent::Map(want) => fields(object, want, &mut operations, &mut objects),
            WantedContent::List(items) => {
                operations.begin_list(object, items.len() as u64);
                items.iter().for_each(|item| value(item, &mut operations, &mut objects));
            }
            WantedContent::Text(text) => operations.text(object, text),
            WantedContent::Scalar(_) => {}
        }
    }
    SingleChange::new(operations.finish(), actor, seconds(now_ms), note)
}

/// Objects whose content is not written yet, and their numbers.
type Objects<'a> = VecDeque<(u64, &'a WantedContent)>;

fn fields<'a>(
    object: u64,
    want: &'a BTreeMap<String, WantedContent>,
    operations: &mut FirstOperations<'a>,
    objects: &mut Objects<'a>,
) {
    operations.begin_map(object, want.len() as u64);
    for (key, content) in want {
        operations.key(key);
        value(content, operations, objects);
    }
}

fn value<'a>(content: &'a WantedContent, operations: &mut FirstOperations<'a>, objects: &mut Objects<'a>) {
    match content {
        WantedContent::Scalar(scalar) => operations.scalar(scalar),
        _ => objects.push_back((operations.make(content.kind()), content)),
    }
}
